import { expect, test } from "bun:test";
import { nodeId, offset } from "../../base/ids.ts";
import { mergeGaps } from "../../contracts/log/epochs.ts";
import { digestOf, e1, e2, epochsOf, Fixture, slot } from "./fixture.ts";

const round = { slot, epoch: e1, version: 5, incarnation: 1 };
const gap = { ...mergeGaps({ node: nodeId(0), from: 0, epoch: 1 }), version: 5 };

function response(target: number) {
  return { kind: "catch-up-response", ...round, target: offset(target) } as const;
}

function withGap(limits = {}): Fixture {
  const node = new Fixture(epochsOf(), limits);
  node.replicator.catchUp.applyGap(slot, gap);
  node.tick();
  expect(node.takeSent()).toMatchObject([{ node: 1, kind: "catch-up-request", plannedTo: 0 }]);
  return node;
}

test("catch-up: a follower closes only the version of its gap that the leader has confirmed", () => {
  const node = withGap();
  const hasClosed = (version: number) =>
    node.replicator.catchUp.hasClosed(slot, { ...gap, version });
  node.receive(1, response(2));
  node.tick();
  expect(node.takeSent()).toEqual([]);
  node.finishDigest(digestOf(0, 1));
  node.tick();
  expect(node.takeSent()).toMatchObject([{ plannedTo: 2, version: 5 }]);
  for (const stale of [{ version: 4 }, { incarnation: 0 }, { epoch: e2 }])
    node.receive(1, { ...response(0), ...stale });
  expect(hasClosed(5)).toBe(false);
  node.receive(1, response(0));
  expect([hasClosed(5), hasClosed(6)]).toEqual([true, false]);
});

test("catch-up: a seal below the target ends the repair there", () => {
  const node = withGap();
  node.receive(1, response(9));
  node.tick();
  node.apply(epochsOf({ ends: [2] }));
  node.finishDigest(digestOf());
  expect(node.reads).toMatchObject([{ from: 0, to: 2 }]);
  node.finishDigest(digestOf(0, 1));
  node.tick(1000);
  expect([node.pendingCount, node.verified.offset]).toEqual([0, 2]);
});

test("catch-up: a window below such a seal does not defer the offsets above it", () => {
  const node = withGap({ repairOffsetsMax: 2 });
  node.receive(1, response(9));
  node.tick();
  node.finishDigest(digestOf());
  node.apply(epochsOf({ ends: [4] }));
  node.tick(1000);
  expect(node.replicator.repair.backlog().offsets).toBe(4);
});

test("catch-up: in the open epoch, the verified offset moves only to the end of a target", () => {
  const node = withGap({ repairOffsetsMax: 1 });
  node.receive(1, response(2));
  node.tick();
  const offsets = [0, 1].map((base) => {
    node.finishDigest(digestOf(base));
    node.tick(1000);
    return node.verified.offset;
  });
  expect(offsets).toEqual([0, 2]);
});

test("catch-up: a leader's target follows the misses, and a miss after its confirmation is reported", () => {
  const node = new Fixture(epochsOf({ leader: 0 }));
  const commit = (base: number, members: readonly number[]): void => {
    node.replicator.produce(slot, 1, 7, new Uint8Array(10), null, node.effects);
    const range = { base: offset(base), lastBase: offset(0) };
    for (const member of members) node.receive(member, { kind: "stored", ...round, ...range });
    node.tick(1000);
  };
  const targetAfter = (plannedTo: number, stale = {}) => {
    node.receive(2, { kind: "catch-up-request", ...round, plannedTo: offset(plannedTo), ...stale });
    const sent = node.takeSent();
    for (const each of sent)
      if (each.kind === "window-probe") node.receive(each.node, { ...each, kind: "window-update" });
    return sent.flatMap((each) => (each.kind === "catch-up-response" ? Number(each.target) : []));
  };
  commit(0, [0, 1]);
  // The batch may still be in flight to the follower's disk.
  expect(targetAfter(0)).toEqual([]);
  commit(1, [2, 0, 1]);
  expect([targetAfter(1, { epoch: e2 }), targetAfter(1, { incarnation: 2 })]).toEqual([[], []]);
  expect([targetAfter(0), targetAfter(1)]).toEqual([[1], [0]]);
  commit(2, [0, 1]);
  expect([node.gaps.map(({ from }) => from), node.proposals]).toEqual([[0, 2], []]);
});
