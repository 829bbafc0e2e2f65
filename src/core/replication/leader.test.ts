// Which acknowledgments a leader counts, and what it repeats.

import { expect, mock, spyOn, test } from "bun:test";
import { nodeId, offset, slot as slotOf } from "../../base/ids.ts";
import { e1, e2, epochsOf, Fixture, placementOf, slot } from "./fixture.ts";
import type { ReplicationLimits } from "./settings.ts";

const stored = { kind: "stored", slot, epoch: e1, lastBase: offset(0), incarnation: 1 } as const;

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
    for (const from of members) node.receive(from, { ...stored, kind, base: offset(base) });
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
  const { node, produce, acknowledge } = leading({ laggingMs: 100, resendMs: 10, probeMs: 5 });
  produce();
  acknowledge(0, [0, 1]);
  node.tick(90);
  produce();
  acknowledge(1, [0, 1]);
  node.register(1, 2);
  node.receive(1, { ...stored, base: offset(0), incarnation: 2 });
  node.tick(5);
  node.updateWindows();
  node.tick(5);
  expect(node.takeSent("store")).toMatchObject([{ node: 1, base: 1 }]);
});

test("leader: high watermarks are sent at most once per delay", () => {
  const { node, produce, acknowledge } = leading({ highWatermarkDelayMs: 50 });
  node.tick(50);
  node.takeSent();
  node.replicator.leaderOf(slot)?.addReader(nodeId(2));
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
  const { node, produce, acknowledge } = leading({ resendMs: 10, probeMs: 5 });
  produce();
  acknowledge(0, [0, 1]);
  node.replicator.bump(slot, node.effects);
  node.apply(epochsOf({ leader: 0, ends: [1] }));
  produce();
  for (const from of [0, 1, 2]) node.receive(from, { ...stored, epoch: e2, base: offset(1) });
  node.tick(5);
  node.updateWindows();
  node.tick(15);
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

test("leader: it does not resign while a batch is in transit, and does a second after it has stopped", () => {
  const { node, produce } = leading();
  const arrive = node.inTransit();
  produce();
  for (let i = 0; i < 100; i += 1) node.tick();
  arrive();
  for (let i = 0; i < 9; i += 1) node.tick();
  expect(node.proposals).toEqual([]);
  node.tick();
  expect(node.proposals).toMatchObject([{ kind: "resign" }]);
});

test.each([
  { transitMs: 5000, inSyncMs: 5500 },
  { transitMs: Infinity, inSyncMs: 30_000 },
])(
  "leader: a member stays in the ISR while a batch is arriving (%j)",
  ({ transitMs, inSyncMs }) => {
    const { node, produce, acknowledge } = leading();
    const arrive = node.inTransit();
    produce();
    acknowledge(0, [0, 1]);
    let elapsedMs = 0;
    for (; node.gaps.length === 0; elapsedMs += 100) {
      if (elapsedMs === transitMs) arrive();
      node.tick(100);
    }
    expect(elapsedMs).toBe(inSyncMs);
  },
);

test("leader: a batch's buffer is released only when no member can need it again", () => {
  const { node, acknowledge } = leading();
  const waiter = { committed: mock(), failed: mock(), replicated: mock() };
  node.replicator.produce(slot, 1, 7, new Uint8Array(10), waiter, node.effects);
  acknowledge(0, [0, 1]);
  expect(waiter.replicated).not.toHaveBeenCalled();
  acknowledge(0, [2, 2]);
  expect(waiter.replicated).toHaveBeenCalledTimes(1);
});

test("leader: without readers, high watermarks are sent in rounds", () => {
  const { node, produce, acknowledge } = leading({ highWatermarkRoundMs: 250 });
  node.tick(10);
  node.takeSent();
  for (let base = 0; base < 24; base += 1) {
    produce();
    acknowledge(base, [0, 1, 2]);
    node.tick(10);
  }
  expect(node.takeSent("release")).toEqual([]);
  node.tick(10);
  expect(node.takeSent("release")).toMatchObject(Array(3).fill({ highWatermark: 24 }));
});

test("leader: a range acknowledges exactly its batches, also if the first has left the window", () => {
  const { node, outcomes, produce, acknowledge } = leading({ blocksInFlightMax: 9 });
  for (let i = 0; i < 4; i += 1) produce();
  acknowledge(0, [0, 1, 2]);
  node.receive(0, { ...stored, base: offset(0), lastBase: offset(3) });
  node.receive(1, { ...stored, base: offset(0), lastBase: offset(2) });
  expect(outcomes).toEqual([0, 1, 2]);
});

function storesTo(node: Fixture, to: number): number[] {
  const messages = node.takeSent();
  return messages.flatMap((each) => (each.kind === "store" && each.node === to ? each.base : []));
}

test("leader: a slow member gets one window of batches, and the rest after its update", () => {
  const { node, produce } = leading({ sendWindowBytes: 30, blocksInFlightMax: 9 });
  for (let i = 0; i < 8; i += 1) produce();
  node.tick(900);
  expect(storesTo(node, 1)).toEqual([0, 1, 2]);
  const update = { kind: "window-update", slot, mark: 20, incarnation: 1 } as const;
  node.receive(1, { ...update, incarnation: 0 });
  node.receive(1, { ...update, mark: 40 });
  expect(storesTo(node, 1)).toEqual([]);
  node.receive(1, update);
  expect(storesTo(node, 1)).toEqual([3, 4]);
  expect(node.replicator.windows.resentBytes).toBe(0);
});

test("leader: each member that misses a committed batch lags until it acknowledges one", () => {
  const { node, produce, acknowledge } = leading({ laggingMs: 100 }, placementOf([[0, 2, 1]], 1));
  const leader = node.replicator.leaderOf(slot);
  const lagging = () => [0, 1, 2].filter((member) => leader?.isLagging(nodeId(member)));
  produce();
  acknowledge(0, [0]);
  node.tick(100);
  expect(lagging()).toEqual([1, 2]);
  acknowledge(0, [2]);
  expect(lagging()).toEqual([1]);
});

test("leader: a gap in the previous epoch is reported, but does not end the current one", () => {
  const { node, produce, acknowledge } = leading({ laggingMs: 100 });
  const reportGap = spyOn(node.effects, "reportGap");
  produce();
  acknowledge(0, [0, 1]);
  node.replicator.bump(slot, node.effects);
  node.apply(epochsOf({ leader: 0, ends: [1] }));
  node.tick(100);
  expect(reportGap).toHaveBeenCalledWith(slot, { node: 2, from: 0, epoch: 1 }, "silent");
  node.tick(5000);
  expect(node.proposals).toMatchObject([{ kind: "soft-bump", epoch: 1 }]);
});

test("leader: a table that adds a node waits for every replica of the batches in flight", () => {
  const { node, produce, acknowledge } = leading();
  produce();
  const placement = placementOf([
    [0, 1, 2],
    [1, 2, 3],
  ]);
  node.apply({ ...epochsOf({ leader: 0 }), placement });
  acknowledge(0, [0, 1]);
  node.tick(1);
  expect(node.proposals).toEqual([]);
  acknowledge(0, [2]);
  expect(node.proposals).toMatchObject([{ kind: "soft-bump", end: 1 }]);
});

test.each([
  ["drops a node ends the epoch at once", [0, 1, 3], 0],
  ["keeps its nodes waits only until commits stall", [2, 1, 0], 500],
])("leader: a table that %s", (_, copyset, waitMs) => {
  const { node, produce } = leading();
  produce();
  node.apply({ ...epochsOf({ leader: 0 }), placement: placementOf([copyset]) });
  expect(node.proposals).toHaveLength(waitMs === 0 ? 1 : 0);
  node.tick(waitMs);
  expect(node.proposals).toMatchObject([{ kind: "soft-bump", end: 0 }]);
});

test("leader: a sole replica resends every batch after a dropped one at once", () => {
  const { node, produce } = leading({ resendMs: 100 }, placementOf([[0]], 1));
  produce();
  node.tick(99);
  produce();
  node.takeSent();
  node.tick(1);
  expect(storesTo(node, 0)).toEqual([0, 1]);
});

test("leader: a lost probe is repeated", () => {
  const { node, produce } = leading({ sendWindowBytes: 10 });
  produce();
  produce();
  node.takeSent();
  node.tick(50);
  expect(node.takeSent("window-probe")).toMatchObject([{ node: 1 }, { node: 2 }]);
});

test("leader: partitions take turns in a full window", () => {
  const { node } = leading({ sendWindowBytes: 10, blocksInFlightMax: 9 });
  const other = slotOf(1);
  node.apply(epochsOf({ leader: 0 }), other);
  for (const each of [slot, slot, slot, other, other])
    node.replicator.produce(each, 1, 7, new Uint8Array(10), null, node.effects);
  node.takeSent();
  const turns = [10, 20, 30, 40].flatMap((mark) => {
    node.receive(1, { kind: "window-update", slot, mark, incarnation: 1 });
    return node.takeSent("store").map((message) => message.slot);
  });
  expect(turns).toEqual([slot, other, slot, other]);
});

test("leader: owners take turns in a full window, however many partitions each has", () => {
  const { node } = leading({ sendWindowBytes: 10 });
  const batches = [...Array(5).fill(["large", 10]), ...Array(3).fill(["small", 1])];
  for (const [index, [owner, bytes]] of batches.entries()) {
    const waiter = { owner, committed: () => {}, failed: () => {} };
    node.apply(epochsOf({ leader: 0 }), slotOf(index));
    node.replicator.produce(slotOf(index), 1, 7, new Uint8Array(bytes), waiter, node.effects);
  }
  node.takeSent();
  const turns = [10, 20, 33, 43].map((mark) => {
    node.receive(1, { kind: "window-update", slot, mark, incarnation: 1 });
    return node.takeSent("store").map((message): number => message.slot);
  });
  expect(turns).toEqual([[1], [5, 6, 7, 2], [3], [4]]);
});

test("leader: a batch waits for room in the send buffer, and keeps its turn", () => {
  const { node } = leading();
  const produce = (owner: string, index: number, bytes: number) => {
    const waiter = { owner, committed: () => {}, failed: () => {} };
    node.apply(epochsOf({ leader: 0 }), slotOf(index));
    node.replicator.produce(slotOf(index), 1, 7, new Uint8Array(bytes), waiter, node.effects);
  };
  const update = (mark: number) => {
    node.takeSent();
    node.receive(1, { kind: "window-update", slot, mark, incarnation: 1 });
    return node.takeSent("store").map((message): number => message.slot);
  };
  node.sendBufferRoom = 5;
  produce("a", 0, 10);
  produce("b", 1, 10);
  produce("c", 2, 1);
  expect(storesTo(node, 1)).toHaveLength(1);
  expect(update(5)).toEqual([]);
  node.sendBufferRoom = 10;
  expect(update(6)).toEqual([1, 2]);
});

test("leader: a full send buffer does not make batches wait for the probe interval", () => {
  const { node, produce } = leading();
  node.sendBufferRoom = 0;
  for (let i = 0; i < 4; i += 1) produce();
  for (let i = 0; i < 2; i += 1) node.updateWindows();
  node.sendBufferRoom = 10;
  node.updateWindows();
  expect(storesTo(node, 1)).toHaveLength(1);
});

test("leader: no turns are kept for an offline member, whose batches are resent later", () => {
  const { node, produce } = leading({ sendWindowBytes: 10 });
  produce();
  produce();
  node.register(1, 1, "fenced");
  node.tick(1);
  node.register(1, 1);
  node.takeSent();
  node.receive(1, { ...stored, base: offset(0) });
  node.receive(1, { kind: "window-update", slot, mark: 10, incarnation: 1 });
  expect(storesTo(node, 1)).toEqual([]);
  node.tick();
  expect(storesTo(node, 1)).toEqual([1]);
});

test("leader: it does not resign while its batch waits for those of another partition", () => {
  const { node, produce, acknowledge } = leading({ sendWindowBytes: 80, blocksInFlightMax: 9 });
  const other = slotOf(1);
  node.apply(epochsOf({ leader: 0 }), other);
  for (let i = 0; i < 7; i += 1)
    node.replicator.produce(other, 1, 7, new Uint8Array(10), null, node.effects);
  produce();
  acknowledge(0, [0]);
  const hasResigned = () =>
    node.proposals.some((each) => each.kind === "resign" && each.slot === slot);
  for (const mark of [10, 20, 30, 40, 50, 60]) {
    node.receive(1, { kind: "window-update", slot: other, mark, incarnation: 1 });
    node.tick(600);
  }
  expect(hasResigned()).toBe(false);
  node.tick(600);
  expect(hasResigned()).toBe(true);
});

test("leader: it does not resign while a member returns its probes, however slow that disk is", () => {
  const { node, produce, acknowledge } = leading();
  produce();
  acknowledge(0, [0]);
  const hasResigned = () => node.proposals.some((each) => each.kind === "resign");
  for (let i = 0; i < 10; i += 1) {
    node.tick(600);
    node.receive(1, { kind: "window-receipt", slot, mark: 10, incarnation: 1, syncMs: 0 });
  }
  expect(hasResigned()).toBe(false);
  expect([...node.replicator.blockedSlots()], "health reports the stall").toEqual([slot]);
  // This one is for an earlier process of the leader.
  node.tick(600);
  node.receive(1, { kind: "window-receipt", slot, mark: 10, incarnation: 0, syncMs: 0 });
  node.tick(600);
  expect(hasResigned()).toBe(true);
});

test("leader: it resigns if the members that return its probes keep dropping its batch", () => {
  const { node, produce, acknowledge } = leading();
  produce();
  acknowledge(0, [0]);
  for (let ms = 0; ms < 1500; ms += 100) {
    node.updateWindows();
    node.tick(100);
  }
  expect(node.proposals).toContainEqual(expect.objectContaining({ kind: "resign", slot }));
});

test("leader: a partition can commit only while a write quorum of its members keeps storing", () => {
  const { node, produce } = leading();
  const other = slotOf(1);
  const unknown = slotOf(2);
  node.apply(epochsOf({ leader: 0, placement: placementOf([[0, 1, 3]]) }), other);
  const canCommit = () => [slot, other, unknown].map(node.replicator.quorumCheck());
  produce();
  expect(canCommit()).toEqual([true, true, true]);
  for (let i = 0; i < 10; i += 1) node.tick(100);
  expect(canCommit()).toEqual([false, true, true]);
});
