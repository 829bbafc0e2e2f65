// Node 0 repairs sealed epoch 1, which nodes 1 and 2 also store.

import { expect, test } from "bun:test";
import { leaderEpoch, nodeId, offset, slot as slotOf } from "../../base/ids.ts";
import { isAssignedTo, type PartitionEpochs } from "../../contracts/log/epochs.ts";
import { batchAt, digestOf, e1, epochsOf, Fixture, placementOf, slot } from "./fixture.ts";
import type { ReplicationLimits } from "./settings.ts";

function digestResponse(to: number, digest: Float64Array, limbo = false) {
  const window = { from: offset(0), to: offset(to) };
  return {
    kind: "digest-response",
    slot,
    epoch: e1,
    ...window,
    placementHash: 0,
    limbo,
    isProven: true,
    hasReadError: false,
    digest,
  } as const;
}

function batchResponse(base: number) {
  const replica = batchAt(base);
  return {
    kind: "batch-response",
    slot,
    epoch: e1,
    base: replica.base,
    by: leaderEpoch(0),
    replica,
  } as const;
}

/** Node 0 has found that it lacks the whole epoch, and has requested the others' digests. */
function comparing(end: number): Fixture {
  const node = new Fixture(epochsOf({ ends: [end] }));
  node.tick();
  node.finishDigest(digestOf());
  expect(node.takeSent()).toMatchObject(
    [1, 2].map((peer) => ({ node: peer, kind: "digest-request", from: 0, to: end })),
  );
  return node;
}

test("replication: repair stops requesting batches once they are trimmed", () => {
  const node = comparing(3);
  for (const peer of [1, 2]) node.receive(peer, digestResponse(3, digestOf(0, 1, 2)));
  expect(node.takeSent()).toMatchObject([{ kind: "batch-request", base: 0, end: 3 }]);
  node.apply(epochsOf({ ends: [3], logStart: 2 }));
  node.tick(1);
  node.finishDigest(digestOf());
  node.receive(1, { ...digestResponse(3, digestOf(2)), from: offset(2) });
  expect(node.takeSent("batch-request")).toMatchObject([
    { kind: "batch-request", base: 2, end: 3 },
  ]);
  node.apply(epochsOf({ ends: [3], logStart: 3 }));
  node.tick();
  expect(node.takeSent()).toEqual([]);
  expect(node.pendingCount).toBe(0);
});

test("repair: a partition leaves the backlog when it is trimmed, although a pull is in flight", () => {
  const node = comparing(3);
  node.receive(1, digestResponse(3, digestOf(0, 1, 2)));
  expect(node.pendingCount).toBe(1);
  node.apply(epochsOf({ ends: [3], logStart: 3 }));
  expect(node.pendingCount).toBe(0);
});

test("repair: a gap that starts below the log start is compared from the log start", () => {
  const node = new Fixture(epochsOf({ ends: [4] }));
  node.apply(epochsOf({ ends: [4], logStart: 3 }));
  node.tick();
  expect(node.reads).toMatchObject([{ from: 3, to: 4 }]);
  node.finishDigest(digestOf(3));
  expect(node.pendingCount).toBe(0);
});

test("repair: a complete replica queries no peer, even if a batch spans windows", () => {
  const node = new Fixture(epochsOf({ ends: [6] }), { repairOffsetsMax: 2 });
  node.tick();
  for (const [from, to, digest] of [
    [0, 2, Float64Array.of(0, 5, 7)],
    [5, 6, digestOf(5)],
  ] as const) {
    expect(node.reads).toMatchObject([{ from, to }]);
    node.finishDigest(digest);
  }
  expect(node.takeSent()).toEqual([]);
  expect(node.pendingCount).toBe(0);
});

test("repair: the local digest is not read until the epoch's staged batches are synced", () => {
  const node = new Fixture(epochsOf());
  node.receive(1, { kind: "store", slot, epoch: e1, highWatermark: offset(0), ...batchAt(0) });
  node.apply(epochsOf({ ends: [1] }));
  node.tick();
  expect(node.reads).toEqual([]);
  node.sync();
  node.tick();
  expect(node.reads).toMatchObject([{ from: 0, to: 1 }]);
});

test("repair: the digest of another window is ignored, and an uncertain one is not enough", () => {
  const node = comparing(2);
  node.receive(1, digestResponse(1, digestOf(0)));
  node.receive(1, digestResponse(2, digestOf(0), true));
  expect(node.takeSent()).toEqual([]);
  node.receive(2, digestResponse(2, digestOf(0, 1)));
  expect(node.takeSent()).toMatchObject([
    { base: 0, end: 1 },
    { node: 2, base: 1, end: 2 },
  ]);
});

test("repair: a batch that its source has lost is pulled from another replica", () => {
  const node = comparing(1);
  node.receive(1, digestResponse(1, digestOf(0)));
  node.receive(1, { ...batchResponse(0), replica: null });
  node.tick();
  node.finishDigest(digestOf());
  expect(node.takeSent("digest-request")).toMatchObject([{ node: 1 }, { node: 2 }]);
  node.receive(2, digestResponse(1, digestOf(0)));
  expect(node.takeSent()).toMatchObject([{ node: 2, kind: "batch-request", base: 0 }]);
});

test.each([
  ["exceeds its range", 2, false],
  ["does not fit on the disk", 1, true],
])("repair: a batch that %s is requested again after the timeout", (_, count, isDiskFull) => {
  const node = comparing(1);
  node.receive(1, digestResponse(1, digestOf(0)));
  node.takeSent();
  node.isDiskFull = isDiskFull;
  node.receive(1, { ...batchResponse(0), replica: { ...batchAt(0), count } });
  expect([node.appended, node.takeSent()]).toEqual([[], []]);
  node.isDiskFull = false;
  node.tick();
  expect(node.takeSent()).toMatchObject([{ kind: "batch-request", base: 0 }]);
  node.receive(1, batchResponse(0));
  node.receive(1, batchResponse(0));
  expect(node.appended).toEqual([0]);
});

test("repair: a partition that waits for a sync does not delay the next one", () => {
  const node = new Fixture(null);
  const slots = [0, 1, 2].map(slotOf);
  for (const each of slots) node.apply({ ...epochsOf({ ends: [1] }), durability: "os" }, each);
  node.tick();
  for (const each of slots) {
    node.finishDigest(digestOf());
    node.receive(1, { ...digestResponse(1, digestOf(0)), slot: each });
    node.receive(1, { ...batchResponse(0), slot: each });
  }
  expect(node.pendingCount).toBe(3);
  node.sync();
  node.tick();
  expect(node.pendingCount).toBe(0);
});

test.each([1, 2])("repair: a removed replica does not replace a digest (node %d)", (removed) => {
  const node = new Fixture(epochsOf({ ends: [1] }));
  node.replicator.removeNode(nodeId(removed));
  node.tick();
  node.finishDigest(digestOf());
  expect(node.takeSent()).toMatchObject([{ node: 3 - removed, kind: "digest-request" }]);
});

test("repair: a reassignment away from a removed node compares both remaining replicas", () => {
  const node = new Fixture({
    ...epochsOf({ ends: [2], placement: placementOf([[1, 2, 3]]) }),
    placement: placementOf([[0, 1, 2]]),
    reassignment: { since: 1, caughtUp: [] },
  });
  node.replicator.removeNode(nodeId(3));
  node.tick();
  node.finishDigest(digestOf());
  node.receive(1, digestResponse(2, digestOf(0)));
  node.receive(2, digestResponse(2, digestOf(1)));
  node.receive(1, batchResponse(0));
  expect(node.takeSent("batch-request")).toMatchObject([
    { node: 1, base: 0 },
    { node: 2, base: 1 },
  ]);
});

test("repair: an epoch that is reassigned before it was compared is compared with its new replicas", () => {
  const placement = placementOf([[0, 3, 4]]);
  const reassignment = { since: 1, caughtUp: [] };
  const node = new Fixture({
    ...epochsOf({ ends: [1], placement: placementOf([[1, 2, 3]]) }),
    placement,
    reassignment,
  });
  node.apply(epochsOf({ ends: [1], placement }));
  expect(node.pendingCount).toBe(1);
  node.tick();
  node.finishDigest(digestOf());
  expect(node.takeSent()).toMatchObject([{ node: 3, kind: "digest-request" }, { node: 4 }]);
});

test("repair: a reassignment target has not caught up while it has a gap of lost batches", () => {
  const reassignment = { since: 1, caughtUp: [] };
  const node = new Fixture(null);
  node.replicator.applyGap(slot, { node: nodeId(0), from: 0, epoch: 1, limboEpoch: 1 });
  node.apply({ ...epochsOf(), reassignment });
  node.tick();
  expect(node.proposals).toEqual([]);
  node.apply({ ...epochsOf({ ends: [0] }), reassignment });
  node.tick();
  expect(node.proposals).toMatchObject([{ kind: "caught-up", since: 1 }]);
});

test.each([
  ["corrupt", digestOf(0), 1],
  ["unreadable", null, 0],
])(
  "repair: a verified epoch that turns out %s is pulled from the first complete replica",
  (_, digest, base) => {
    const node = new Fixture(epochsOf({ ends: [2] }));
    node.tick();
    node.finishDigest(digestOf(0, 1));
    node.replicator.onCorruption(slotOf(1));
    expect(node.pendingCount).toBe(0);
    node.replicator.onCorruption(slot);
    node.tick();
    expect(node.reads).toMatchObject([{ from: 0, to: 2 }]);
    node.finishDigest(digest, false);
    expect(node.takeSent("digest-request")).toMatchObject([{ node: 1 }, { node: 2 }]);
    node.receive(2, digestResponse(2, digestOf(0, 1)));
    expect(node.takeSent()).toMatchObject([{ node: 2, kind: "batch-request", base, end: 2 }]);
  },
);

test("repair: after corruption, a striped replica waits for its whole copyset and pulls its share", () => {
  const placement = placementOf(
    [
      [0, 1, 2],
      [1, 2, 3],
    ],
    3,
  );
  const node = new Fixture(epochsOf({ ends: [2], placement }));
  node.register(2, 1, "fenced");
  node.tick();
  node.finishDigest(digestOf(), false);
  for (const peer of [1, 3]) node.receive(peer, digestResponse(2, digestOf(1)));
  expect(node.pendingCount).toBe(1);
  node.register(2, 1);
  node.tick();
  node.finishDigest(digestOf(), false);
  node.receive(2, digestResponse(2, digestOf(0, 1)));
  expect(node.takeSent("batch-request")).toMatchObject([{ node: 2, base: 0, end: 1 }]);
});

test("repair: a pulled batch that extends into the next window is no hole in it", () => {
  const node = new Fixture(epochsOf({ ends: [4] }), { repairOffsetsMax: 2 });
  node.tick();
  node.finishDigest(digestOf());
  node.receive(1, digestResponse(2, Float64Array.of(0, 3, 7)));
  node.receive(1, { ...batchResponse(0), replica: { ...batchAt(0), count: 3 } });
  node.finishDigest(digestOf(3));
  node.sync();
  node.tick();
  expect(node.takeSent("digest-request")).toMatchObject([{ from: 0 }, { from: 0 }]);
  expect(node.pendingCount).toBe(0);
});

test("repair: one peer can serve several copysets, but only with batches that are placed on it", () => {
  const placement = placementOf([
    [0, 1, 2],
    [0, 1, 3],
    [0, 4, 5],
    [3, 4, 5],
  ]);
  const node = new Fixture(epochsOf({ ends: [4], placement }));
  node.tick();
  node.finishDigest(digestOf(0, 1));
  expect(node.takeSent()).toHaveLength(5);
  node.receive(1, digestResponse(4, digestOf(0, 1, 2)));
  node.receive(5, digestResponse(4, digestOf(2, 3)));
  expect(node.takeSent()).toMatchObject([{ node: 5, kind: "batch-request", base: 2, end: 3 }]);
});

test("repair: the target of a move reports even if retention has deleted that epoch", () => {
  const moves = [{ from: placementOf([[0, 3]]), to: placementOf([[0, 4]]) }];
  const reassignment = { since: 7, caughtUp: [], moves };
  const epochs = { ...epochsOf({ placement: placementOf([[1, 2]]) }), reassignment };
  expect(isAssignedTo(epochs, nodeId(0))).toBe(true);
  const node = new Fixture(epochs);
  node.tick();
  expect(node.proposals).toMatchObject([{ kind: "caught-up", since: 7 }]);
});

/** Makes the sealed epoch of two blocks move to these copysets. */
function moveTo(
  epochs: PartitionEpochs,
  copysets: readonly (readonly number[])[],
): PartitionEpochs {
  const moves = [{ from: epochs.placement, to: placementOf(copysets) }];
  return { ...epochs, reassignment: { since: 1, caughtUp: [], moves } };
}

test("repair: a move of striped batches costs a node reads only for the blocks that it gains", () => {
  const blocks = (first: number[], second: number[]) => [first, second];
  const epochs = epochsOf({ ends: [2], placement: placementOf(blocks([0, 1, 2], [3, 4, 5])) });
  const node = new Fixture(epochs);
  const queried = (): number[] => node.takeSent("digest-request").map((each) => each.node);
  // It has not compared the epoch yet, but needs only the digests of its own copyset.
  node.apply(moveTo(epochs, blocks([0, 1, 2], [3, 4, 1])));
  node.tick();
  node.finishDigest(digestOf(0));
  expect(queried()).toEqual([1, 2]);
  for (const peer of [1, 2]) node.receive(peer, digestResponse(2, digestOf(0)));
  expect(node.pendingCount).toBe(0);

  node.apply(moveTo(epochs, blocks([0, 1, 3], [3, 4, 2])));
  expect(node.pendingCount).toBe(0);

  node.apply(moveTo(epochs, blocks([0, 1, 2], [3, 4, 0])));
  node.tick();
  node.finishDigest(digestOf(0));
  expect(queried()).toEqual([1, 2, 3, 4, 5]);
});

test("repair: a node verifies its stripes before the replication factor is lowered", () => {
  const epochs = epochsOf({
    ends: [2],
    placement: placementOf([
      [0, 1, 2],
      [3, 4, 5],
    ]),
  });
  const node = new Fixture(epochs);
  node.apply(
    moveTo(epochs, [
      [0, 1, 2],
      [3, 4, 1],
    ]),
  );
  node.tick();
  node.finishDigest(digestOf(0));
  for (const peer of [1, 2]) node.receive(peer, digestResponse(2, digestOf(0)));
  expect(node.pendingCount).toBe(0);
  node.apply(
    moveTo(epochs, [
      [0, 1],
      [3, 4],
    ]),
  );
  node.tick();
  expect(node.reads).toHaveLength(1);
});

/** Node 0 lacks the second batch of each partition, and runs two tasks at once. */
function crowded(count = 10): Fixture {
  const node = new Fixture(null, { repairTasksMax: 2 });
  const epochs = epochsOf({ ends: [2], placement: placementOf([[0, 1]]) });
  for (let index = 0; index < count; index += 1) node.apply(epochs, slotOf(index));
  return node;
}

/** Returns the number of disk reads. */
function runTicks(node: Fixture, count: number, digest: Float64Array, respond = () => {}): number {
  let reads = 0;
  for (let tick = 0; tick < count; tick += 1) {
    node.tick(1000);
    for (; node.reads.length > 0; reads += 1) node.finishDigest(digest);
    respond();
  }
  return reads;
}

function respondTo(node: Fixture, requests: ReturnType<Fixture["takeSent"]>): void {
  for (const request of requests) {
    if (request.kind === "digest-request")
      node.receive(1, {
        ...digestResponse(2, digestOf(0, 1)),
        slot: request.slot,
        from: request.from,
      });
    if (request.kind === "batch-request")
      node.receive(1, { ...batchResponse(request.base), slot: request.slot });
  }
  node.sync();
}

function windowCount(node: Fixture): number {
  return [...node.replicator.repair.tasks.values()].filter(({ window }) => window !== null).length;
}

test.each<[string, (node: Fixture) => void, number]>([
  ["returns", (node) => node.register(1, 1), 10],
  ["is removed", (node) => node.replicator.removeNode(nodeId(1)), 0],
])(
  "repair: blocked tasks hold nothing and read once until the offline node %s",
  (_, unblock, pulled) => {
    const node = new Fixture(null);
    node.register(1, 1, "fenced");
    const epochs = epochsOf({ ends: [2], placement: placementOf([[0, 1]]) });
    for (let index = 0; index < 10; index += 1) node.apply(epochs, slotOf(index));
    expect(runTicks(node, 100, digestOf(0))).toBe(10);
    expect(windowCount(node)).toBe(0);
    node.takeSent();
    unblock(node);
    runTicks(node, 100, digestOf(0), () => respondTo(node, node.takeSent()));
    expect(node.appended).toEqual(Array(pulled).fill(1));
    expect(node.pendingCount).toBe(0);
  },
);

test("repair: tasks that cannot store their batches keep few windows, and lose no batch", () => {
  const node = crowded();
  const respond = () => respondTo(node, node.takeSent());
  node.isDiskFull = true;
  runTicks(node, 200, digestOf(0), () => {
    respond();
    expect(windowCount(node)).toBeLessThanOrEqual(2);
  });
  node.isDiskFull = false;
  runTicks(node, 100, digestOf(0), respond);
  expect(node.appended).toEqual(Array(10).fill(1));
  expect(node.pendingCount).toBe(0);
});

test("repair: a peer that is slower than a turn suffices, even beside stuck tasks", () => {
  const node = crowded();
  const delayed: ReturnType<Fixture["takeSent"]>[] = Array(8).fill([]);
  runTicks(node, 2000, digestOf(0), () => {
    const sent = node.takeSent();
    delayed.push(sent.filter((each) => each.kind !== "batch-request" || each.slot >= 5));
    respondTo(node, delayed.shift() ?? []);
  });
  expect(node.appended).toEqual(Array(5).fill(1));
  expect(node.pendingCount).toBe(5);
});

/**
 * Node 0 lacks all batches of one partition for each of the `ends`, and pulls one every 100 ms. Returns
 * the second in which each partition is complete, and the number of local digests.
 */
function repairAll(ends: readonly number[], limits: Partial<ReplicationLimits>) {
  const node = new Fixture(null, { repairTasksMax: 2, ...limits });
  for (const [index, end] of ends.entries())
    node.apply(epochsOf({ ends: [end], placement: placementOf([[0, 1]]) }), slotOf(index));
  const seconds = ends.map(() => 0);
  let reads = 0;
  for (let tick = 1; tick < 2000 && node.pendingCount > 0; tick += 1) {
    node.tick(100);
    for (; node.reads.length > 0; reads += 1) node.finishDigest(digestOf());
    for (const request of node.takeSent()) {
      if (request.kind === "batch-request")
        node.receive(1, { ...batchResponse(request.base), slot: request.slot });
      if (request.kind !== "digest-request") continue;
      const bases = Array.from({ length: request.to - request.from }, (_, i) => request.from + i);
      const digest = digestOf(...bases);
      node.receive(1, {
        ...request,
        kind: "digest-response",
        limbo: false,
        isProven: true,
        hasReadError: false,
        digest,
      });
    }
    node.sync();
    for (const index of ends.keys())
      if (node.replicator.repair.isPending(slotOf(index))) seconds[index] = tick / 10;
  }
  expect(node.appended).toHaveLength(ends.reduce((sum, end) => sum + end));
  return { seconds, reads };
}

test("repair: small gaps pass large ones, of which only the interrupted one is read twice", () => {
  const { seconds, reads } = repairAll([300, 300, 2, 2], { retryIntervalMs: 1000 });
  expect(Math.max(...seconds.slice(2))).toBeLessThan(10);
  expect(reads).toBe(5);
});

test("repair: large gaps do not all stay open until the last one closes", () => {
  const { seconds } = repairAll(Array(6).fill(100), { retryIntervalMs: 1000 });
  expect(Math.min(...seconds)).toBeLessThan(0.3 * Math.max(...seconds));
});

test("repair: a window spans epochs", () => {
  const node = new Fixture(epochsOf({ ends: [1, 2, 3] }));
  node.tick();
  expect(node.reads).toMatchObject([{ to: 3 }]);
  node.finishDigest(digestOf(0, 1, 2));
  expect(node.pendingCount).toBe(0);
});

test("repair: a blocked window holds back the verified offset, but not the later windows", () => {
  const node = new Fixture(epochsOf({ ends: [2] }), { repairOffsetsMax: 1 });
  node.register(2, 1, "fenced");
  node.tick();
  node.finishDigest(digestOf());
  node.receive(1, digestResponse(1, digestOf(), true));
  node.finishDigest(digestOf());
  node.receive(1, { ...digestResponse(2, digestOf(1), true), from: offset(1) });
  node.receive(1, batchResponse(1));
  node.sync();
  node.tick(1000);
  expect([node.appended, node.pendingCount, node.verified.offset]).toEqual([[1], 1, 0]);
  expect(node.gaps).toMatchObject([{ node: 0, from: 0 }]);
});

test("repair: a gap passes endless moves, also after a timeout", () => {
  const node = new Fixture(null, { repairOffsetsMax: 1 });
  const moving = {
    ...epochsOf({ ends: [1e9], placement: placementOf([[1, 2, 3]]) }),
    placement: placementOf([[0, 1, 2]]),
    reassignment: { since: 1, caughtUp: [] },
  };
  for (let index = 1; index <= 20; index += 1) node.apply(moving, slotOf(index));
  for (let tick = 0; tick < 100; tick += 1) {
    if (tick === 20) node.apply(epochsOf({ ends: [1] }));
    node.tick();
    // The moves have passed offset 0 by the time of the gap, and find all their batches stored.
    for (const { from } of [...node.reads])
      node.finishDigest(tick >= 20 && from === 0 ? digestOf() : digestOf(from));
    for (const { kind } of node.takeSent().filter((each) => each.slot === slot && tick > 60))
      node.receive(1, kind === "batch-request" ? batchResponse(0) : digestResponse(1, digestOf(0)));
  }
  expect(node.appended).toEqual([0]);
});

test("repair: a batch from another epoch than the requested one is not stored", () => {
  const node = comparing(1);
  node.receive(1, digestResponse(1, digestOf(0)));
  node.receive(1, { ...batchResponse(0), epoch: leaderEpoch(2) });
  expect(node.appended).toEqual([]);
  node.receive(1, batchResponse(0));
  expect(node.appended).toEqual([0]);
});

test("repair: a peer that returns during a pull is queried for the offsets that no digest had", () => {
  const node = new Fixture(epochsOf({ ends: [2] }));
  node.register(2, 1, "fenced");
  node.tick();
  node.finishDigest(digestOf());
  node.receive(1, digestResponse(2, digestOf(0)));
  expect(node.takeSent("batch-request")).toMatchObject([{ node: 1, base: 0 }]);
  node.register(2, 1);
  node.receive(1, batchResponse(0));
  node.sync();
  node.tick();
  node.finishDigest(digestOf(0));
  expect(node.takeSent("digest-request")).toMatchObject([{ node: 1 }, { node: 2 }]);
});
