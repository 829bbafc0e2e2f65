// Which acknowledgments a leader counts, and what it repeats.

import { expect, mock, test } from "bun:test";
import { nodeId, offset } from "../../base/ids.ts";
import { e1, e2, epochsOf, Fixture, placementOf, slot } from "./fixture.ts";
import type { ReplicationLimits } from "./settings.ts";

function leading(limits: Partial<ReplicationLimits> = {}, placement = placementOf([[0, 1, 2]])) {
  const node = new Fixture(epochsOf({ leader: 0, placement }), limits);
  const outcomes: (number | "failed")[] = [];
  const waiter = {
    committed: (_: unknown, base: number) => outcomes.push(base),
    failed: () => outcomes.push("failed"),
  };
  const produce = () =>
    node.replicator.produce(slot, 1, 7, new Uint8Array(10), waiter, node.effects);
  const acknowledge = (
    base: number,
    members: number[],
    kind: "stored" | "backfilled" = "stored",
  ) => {
    for (const from of members)
      node.receive(from, { kind, slot, epoch: e1, base: offset(base), incarnation: 1 });
  };
  return { node, outcomes, produce, acknowledge };
}

test("leader: a backfill, a duplicate and a node outside the copyset do not form a quorum", () => {
  const { outcomes, produce, acknowledge } = leading();
  produce();
  acknowledge(0, [0, 0, 5]);
  acknowledge(0, [1], "backfilled");
  expect(outcomes).toEqual([]);
  acknowledge(0, [2]);
  expect(outcomes).toEqual([0]);
});

test("leader: acknowledgments from before a member's restart do not count", () => {
  const { node, outcomes, produce, acknowledge } = leading();
  produce();
  acknowledge(0, [1]);
  node.register(1, 2);
  acknowledge(0, [1, 0]);
  expect(outcomes).toEqual([]);
  acknowledge(0, [2]);
  expect(outcomes).toEqual([0]);
});

test("leader: a committed batch is resent to a restarted member, but not to a lagging one", () => {
  const { node, produce, acknowledge } = leading({ laggingMs: 100, resendMs: 10 });
  produce();
  acknowledge(0, [0, 1]);
  node.tick(90);
  produce();
  acknowledge(1, [0, 1]);
  node.register(1, 2);
  node.receive(1, { kind: "stored", slot, epoch: e1, base: offset(0), incarnation: 2 });
  node.takeSent();
  node.tick(10);
  expect(node.takeSent("store")).toMatchObject([{ node: 1, base: 1 }]);
});

test("leader: high watermarks are sent at most once per delay", () => {
  const { node, produce, acknowledge } = leading({ highWatermarkDelayMs: 50 });
  produce();
  acknowledge(0, [0, 1, 2]);
  node.tick(49);
  expect(node.takeSent("release")).toEqual([]);
  node.tick(1);
  expect(node.takeSent("release").at(-1)).toMatchObject({ node: 2, highWatermark: 1 });
});

test("leader: a fenced leader commits nothing and repeats its bump until it is applied", () => {
  const { node, outcomes, produce, acknowledge } = leading();
  produce();
  node.receive(1, { kind: "fenced-off", slot, epoch: e1, fence: e2 });
  node.receive(2, { kind: "in-limbo", slot, epoch: e1 });
  acknowledge(0, [0, 2]);
  node.tick();
  const bump = { kind: "soft-bump", epoch: 1, end: 0 };
  expect(node.proposals).toMatchObject([bump, bump]);
  node.takeSent();
  node.apply(epochsOf({ leader: 0, ends: [0] }));
  expect(node.takeSent()).toMatchObject(
    [0, 1, 2].map((to) => ({ node: to, kind: "store", epoch: 2 })),
  );
  acknowledge(0, [0, 1, 2]);
  expect(outcomes).toEqual([]);
});

test("leader: a batch that is resent after a bump carries no high watermark of the next epoch", () => {
  const { node, produce, acknowledge } = leading({ resendMs: 10 });
  produce();
  acknowledge(0, [0, 1]);
  node.replicator.bump(slot, node.effects);
  node.apply(epochsOf({ leader: 0, ends: [1] }));
  produce();
  for (const from of [0, 1, 2])
    node.receive(from, { kind: "stored", slot, epoch: e2, base: offset(1), incarnation: 1 });
  node.takeSent();
  node.tick(20);
  expect(node.takeSent("store")).toMatchObject([{ node: 2, epoch: 1, highWatermark: 1 }]);
});

test("leader: another node's epoch is not mistaken for the proposed bump", () => {
  const { node, outcomes, produce } = leading();
  produce();
  node.replicator.bump(slot, node.effects);
  produce();
  node.apply(epochsOf({ leader: 1, ends: [0] }));
  expect(outcomes).toEqual(["failed", "failed"]);
  expect(produce()).toBe("not-leader");
});

test("leader: a reader outside the copyset gets the first high watermark that is new to it", () => {
  const placement = placementOf([
    [0, 1],
    [0, 1],
    [0, 1],
    [0, 2],
  ]);
  const { node, produce, acknowledge } = leading({}, placement);
  node.tick();
  node.takeSent();
  for (const base of [0, 1, 2]) {
    produce();
    acknowledge(base, [0, 1]);
    if (base === 0) node.replicator.leaderOf(slot)?.addReader(nodeId(2));
    node.tick();
  }
  const toReader = node.takeSent("release").filter((message) => message.node === 2);
  expect(toReader).toMatchObject([{ highWatermark: 2 }]);
});

test("leader: a batch is not resent while earlier ones can explain the delay", () => {
  const { node } = leading({ resendMs: 100, bytesInFlightMax: 1e7, blocksInFlightMax: 9 });
  for (let i = 0; i < 3; i += 1)
    node.replicator.produce(slot, 1, 7, new Uint8Array(1e6), null, node.effects);
  node.takeSent();
  node.tick(100);
  for (const base of [0, 1, 2]) {
    node.tick(20);
    expect(node.takeSent("store")).toMatchObject([{ base }, { base }, { base }]);
  }
});

test("leader: a batch's buffer is released only when no member can need it again", () => {
  const { node, acknowledge } = leading();
  const waiter = { committed: mock(), failed: mock(), replicated: mock() };
  node.replicator.produce(slot, 1, 7, new Uint8Array(10), waiter, node.effects);
  acknowledge(0, [0, 1]);
  expect(waiter.replicated).not.toHaveBeenCalled();
  acknowledge(0, [2, 2]);
  expect(waiter.replicated).toHaveBeenCalledTimes(1);
});
