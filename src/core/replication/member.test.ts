// A member's responses when the metadata, the fence or the disk changes during a request.

import { expect, test } from "bun:test";
import { offset, type Slot, slot as slotOf } from "../../base/ids.ts";
import { diskRequestsQueuedMax, peerRequestMsMax } from "../../limits/limits.ts";
import { largestBatchOf, planMemory } from "../../limits/memory_plan.ts";
import { batchAt, digestOf, e1, e2, e3, epochsOf, Fixture, placementOf, slot } from "./fixture.ts";
import { replicationLimitsOf } from "./settings.ts";

const store = { kind: "store", slot, epoch: e1, highWatermark: offset(0), ...batchAt(0) } as const;
const seal = { kind: "seal", slot, by: e2, target: e1 } as const;
const recoveryStore = { ...seal, kind: "recovery-store", ...batchAt(0) } as const;
const batchRequest = {
  kind: "batch-request",
  bytesMax: 0,
  slot,
  epoch: e1,
  base: offset(0),
  end: offset(1),
  by: e2,
} as const;
const read = {
  kind: "read",
  slot,
  request: 1,
  offset: offset(2),
  bytesMax: 1,
  highWatermarkEpoch: e1,
  highWatermark: offset(5),
} as const;

test("replication: early messages are buffered per partition, up to a count and byte limit", () => {
  const node = new Fixture(null, { earlyMessagesMax: 3, earlyBytesMax: 100 });
  const send = (to: Slot, base: number, bytes: number) =>
    node.receive(1, { ...store, slot: to, ...batchAt(base, bytes) });
  const one = slotOf(1);
  const two = slotOf(2);
  const three = slotOf(3);
  send(one, 10, 60);
  send(two, 20, 60); // exceeds the byte limit
  send(two, 21, 40);
  node.apply(epochsOf(), two);
  expect(node.appended).toEqual([21]);
  send(one, 11, 10);
  send(one, 12, 10);
  send(one, 13, 10); // exceeds the count limit
  node.apply(epochsOf(), one);
  expect(node.appended).toEqual([21, 10, 11, 12]);
  send(three, 30, 100);
  node.replicator.remove(three);
  node.apply(epochsOf(), three);
  expect(node.appended).toHaveLength(4);
});

test.each([512e6, 2 ** 30])(
  "replication: a small node buffers one largest early batch (limit %d)",
  (limit) => {
    const memory = planMemory(limit);
    const node = new Fixture(null, replicationLimitsOf(memory));
    for (const base of [10, 11])
      node.receive(1, { ...store, ...batchAt(base, largestBatchOf(memory)) });
    node.apply(epochsOf());
    expect(node.appended).toEqual([10]);
  },
);

test("replication: removing a partition cancels its pending seal", () => {
  const node = new Fixture(null);
  for (const each of [slot, slotOf(1)]) {
    node.apply(epochsOf(), each);
    node.receive(1, { ...seal, slot: each });
  }
  node.replicator.remove(slot);
  node.sync();
  expect(node.takeSent("sealed")).toMatchObject([{ slot: 1 }]);
});

test("member: removing an unknown partition creates no replica", () => {
  const { member } = new Fixture(null).replicator;
  member.remove(slot);
  expect(member.replicas).toEqual([]);
});

test("member: below the fence, only a committed batch is stored, as a backfill", () => {
  const node = new Fixture(epochsOf({ ends: [1] }));
  node.receive(1, { ...store, ...batchAt(1) });
  node.receive(1, { ...store, highWatermark: offset(1) });
  node.sync();
  expect(node.appended).toEqual([0]);
  expect(node.takeSent()).toMatchObject([{ kind: "fenced-off" }, { kind: "backfilled", base: 0 }]);
});

test("member: a batch that its seal has overtaken is stored, as a backfill", () => {
  const node = new Fixture(epochsOf({ ends: [1] }));
  node.receive(1, store);
  node.sync();
  expect(node.takeSent()).toMatchObject([{ kind: "backfilled", base: 0 }]);
});

test("member: an epoch in limbo gets no more acknowledgments", () => {
  const node = new Fixture(epochsOf());
  node.replicator.member.enterLimbo(slot, e1);
  node.receive(1, store);
  node.sync();
  expect(node.takeSent()).toMatchObject([{ kind: "in-limbo", epoch: 1 }]);
});

/** A member whose store has batches up to `end`, of which none is known to be committed. */
function restored(end: number): Fixture {
  const node = new Fixture(null);
  node.replicator.member.restore({ slot, fence: 0, epoch: 1, highWatermark: 0, end });
  node.apply(epochsOf());
  return node;
}

test.each<[string, number, number, (node: Fixture) => void]>([
  ["nothing", 0, 0, () => {}],
  ["an earlier process's batch", 1, 1, () => {}],
  ["a stream that may have lost frames", 1, Infinity, () => {}],
  ["a leader's batch", 1, 0, (node) => node.receive(1, store)],
  ["a recovery's batch", 1, 0, (node) => node.receive(1, recoveryStore)],
  ["corruption", 1, 0, (node) => node.replicator.onCorruption(slot)],
  ["a committed batch", 0, 0, (node) => node.receive(1, { ...store, highWatermark: offset(1) })],
])(
  "member: after %s, a seal takes %d reads once its fence is durable",
  (_, count, end, prepare) => {
    const node = restored(end);
    prepare(node);
    node.receive(1, seal);
    expect([node.reads, node.takeSent("sealed")]).toEqual([[], []]);
    node.sync();
    expect([node.reads.length, node.takeSent("sealed").length]).toEqual([count, 1 - count]);
  },
);

test("member: the digest of an epoch in limbo is uncertain, even if it lists batches", () => {
  const node = restored(1);
  node.replicator.member.enterLimbo(slot, e1);
  node.receive(1, seal);
  node.sync();
  node.finishDigest(digestOf(0));
  expect(node.takeSent("sealed")).toMatchObject([{ limbo: true, digest: digestOf(0) }]);
});

test.each([
  [store.kind, "fenced-off", store],
  [recoveryStore.kind, "preempted", recoveryStore],
])("member: a %s that is fenced before its sync gets %s", (_, kind, message) => {
  const node = new Fixture(epochsOf());
  node.receive(1, message);
  node.receive(2, { ...seal, by: e3 });
  node.sync();
  expect(node.takeSent()).toMatchObject([{ node: 1, kind, fence: 3 }]);
});

test("member: a later seal preempts every request of an earlier recovery", () => {
  const node = restored(1);
  node.receive(1, seal);
  node.sync();
  node.receive(2, { ...seal, by: e3 });
  node.finishDigest(digestOf());
  for (const message of [seal, recoveryStore, batchRequest]) node.receive(1, message);
  expect(node.takeSent()).toMatchObject(Array(4).fill({ node: 1, kind: "preempted", fence: 3 }));
  expect([node.appended, node.reads]).toEqual([[], []]);
});

test("member: a recovery's batch is not stored after the epoch is sealed", () => {
  const node = new Fixture(epochsOf({ ends: [0] }));
  node.receive(1, recoveryStore);
  expect(node.appended).toEqual([]);
});

test("member: recovery gets no response until the disk has space for the fence", () => {
  const node = new Fixture(epochsOf());
  const request = () => {
    for (const message of [seal, recoveryStore]) node.receive(1, message);
    node.sync();
  };
  node.isDiskFull = true;
  request();
  expect([node.takeSent(), node.reads]).toEqual([[], []]);
  node.isDiskFull = false;
  request();
  node.finishDigest(digestOf(0));
  expect(node.takeSent()).toMatchObject([{ kind: "recovery-stored" }, { kind: "sealed" }]);
});

test("member: repeated seals share one digest, which is read again only if it failed", () => {
  const node = restored(1);
  node.receive(1, seal);
  node.receive(1, seal);
  node.sync();
  node.receive(1, seal);
  expect(node.reads).toHaveLength(1);
  node.finishDigest(null);
  expect(node.takeSent()).toEqual([]);
  node.receive(1, seal);
  node.finishDigest(digestOf(0));
  expect(node.takeSent()).toMatchObject([{ kind: "sealed", limbo: false, digest: digestOf(0) }]);
});

test("recovery: a member ignores retries while it reads and sends the batch", () => {
  const node = new Fixture(null);
  const transferMs = 800;
  const readsAfter = (ms: number): number => {
    node.tick(ms);
    node.receive(1, batchRequest);
    return node.reads.length;
  };
  expect([readsAfter(0), readsAfter(transferMs)]).toEqual([1, 1]);
  const arrive = node.inTransit();
  node.finishBatch({ kind: "ok", replica: batchAt(0) });
  expect(readsAfter(transferMs)).toBe(0);
  arrive();
  expect([readsAfter(99), readsAfter(1)]).toEqual([0, 1]);
});

test("replication: a read stops at the requester's high watermark", () => {
  const node = new Fixture(epochsOf());
  node.receive(1, {
    kind: "release",
    storedTo: offset(0),
    incarnation: 0,
    slot,
    epoch: e1,
    highWatermark: offset(9),
  });
  node.receive(1, read);
  expect(node.reads).toMatchObject([{ from: 2, to: 5 }]);
});

test.each([
  ["an unknown partition", null, read, { kind: "behind" }],
  ["an uncommitted offset", epochsOf(), { ...read, offset: offset(5) }, { kind: "behind" }],
  ["an unknown epoch", epochsOf(), { ...read, highWatermarkEpoch: e2 }, { kind: "behind" }],
  ["a trimmed offset", epochsOf({ logStart: 3 }), read, { kind: "trimmed", logStart: 3 }],
])("member: a read of %s does not reach the disk", (_, epochs, message, result) => {
  const node = new Fixture(epochs);
  node.receive(1, message);
  expect(node.takeSent()).toMatchObject([{ result }]);
  expect(node.reads).toEqual([]);
});

test.each<[string, string, (node: Fixture) => void]>([
  ["absent", "nothing changed", () => {}],
  ["unknown", "the replica was removed", (node) => node.replicator.remove(slot)],
  ["unknown", "it may be lost", (node) => node.replicator.member.enterLimbo(slot, e1)],
  [
    "trimmed",
    "the log start passed it",
    (node) => node.apply(epochsOf({ ends: [5], logStart: 3 })),
  ],
  [
    "elsewhere",
    "it was reassigned",
    (node) => node.apply(epochsOf({ ends: [5], placement: placementOf([[1, 2, 3]]) })),
  ],
])("member: a batch that a read does not find is %s if %s", (kind, _, change) => {
  const node = new Fixture(epochsOf({ ends: [5] }));
  node.receive(1, read);
  change(node);
  node.finishBatch({ kind: "absent" });
  expect(node.takeSent()).toMatchObject([{ result: { kind } }]);
});

test("member: a deposed leader cannot store or commit beyond the end of an unclean epoch", () => {
  const fixture = new Fixture({ ...epochsOf({ ends: [2] }), divergedTo: 0 });
  const highWatermark = offset(5);
  fixture.receive(1, { kind: "store", slot, epoch: e1, highWatermark, ...batchAt(3) });
  fixture.receive(1, {
    kind: "release",
    storedTo: offset(0),
    incarnation: 0,
    slot,
    epoch: e1,
    highWatermark,
  });
  expect(fixture.appended).toEqual([]);
  expect(fixture.replicator.member.highWatermarkOf(slot)).toBe(offset(2));
});

test.each([
  { ...store, epoch: e2, ...batchAt(2) },
  { ...recoveryStore, by: e3, target: e2, ...batchAt(2) },
])("member: a $kind waits until the metadata has its truncated high watermark", (message) => {
  const node = new Fixture(epochsOf());
  node.receive(1, {
    kind: "release",
    storedTo: offset(0),
    incarnation: 0,
    slot,
    epoch: e1,
    highWatermark: offset(5),
  });
  for (const divergedTo of [0, 5]) {
    expect(node.appended).toEqual([]);
    node.apply({ ...epochsOf({ ends: [2] }), divergedTo });
    node.receive(1, message);
  }
  expect(node.appended).toEqual([2]);
});

test("member: reports no high watermark for an epoch that it does not know", () => {
  const fixture = new Fixture(epochsOf());
  fixture.receive(1, {
    kind: "release",
    storedTo: offset(0),
    incarnation: 0,
    slot,
    epoch: e1,
    highWatermark: offset(5),
  });
  fixture.receive(2, { kind: "seal", slot, by: e3, target: e2 });
  fixture.sync();
  expect(fixture.takeSent("sealed")).toMatchObject([{ highWatermark: 0 }]);
});

test("member: a spare stores nothing before it knows the recovering epoch", () => {
  const fixture = new Fixture(epochsOf({ placement: placementOf([[1, 2]]) }));
  fixture.receive(1, { kind: "recovery-store", slot, by: e2, target: e1, ...batchAt(0) });
  expect(fixture.appended).toEqual([]);
});

test("member: stores no recovered batch before it knows where its epoch starts", () => {
  const node = new Fixture(epochsOf({ recoveredBy: 2 }));
  node.receive(1, { ...recoveryStore, by: e3, target: e2 });
  expect(node.appended).toEqual([]);
});

test("member: consecutive batches share an acknowledgment", () => {
  const node = new Fixture(epochsOf());
  for (const base of [0, 1, 2, 4, 5]) node.receive(1, { ...store, ...batchAt(base) });
  node.sync();
  const acks = node.takeSent().filter((message) => message.kind === "stored");
  expect<number[]>(acks.flatMap(({ base, lastBase }) => [base, lastBase])).toEqual([0, 2, 4, 5]);
});

test("member: a probe is returned after the acknowledgments before it, once however often it came", () => {
  const node = new Fixture(epochsOf());
  const probe = { kind: "window-probe", slot, mark: 10, incarnation: 1 } as const;
  node.receive(1, store);
  for (let i = 0; i < 3; i += 1) node.receive(1, probe);
  expect(node.takeSent()).toEqual([]);
  node.sync();
  expect(node.takeSent()).toMatchObject([{ kind: "stored" }, { kind: "window-update", mark: 10 }]);
});

/** A member of two partitions whose first `count` reads have found no room in the send buffer. */
function withWaitingReads(count: number, bytes: number): Fixture {
  const node = new Fixture(epochsOf());
  node.apply(epochsOf(), slotOf(1));
  node.sendBufferRoom = 0;
  for (let request = 1; request <= count; request += 1) node.receive(1, { ...read, request });
  const replica = batchAt(2, bytes);
  while (node.reads.length > 0) node.finishBatch({ kind: "ok", replica });
  return node;
}

test("member: reads wait for room in the send buffer, and partitions take turns", () => {
  const bytes = 10_000_000;
  const node = withWaitingReads(3, bytes);
  node.receive(1, { ...read, slot: slotOf(1), request: 4 });
  node.tick();
  expect([node.takeSent("read-response"), node.reads]).toEqual([[], []]);
  node.sendBufferRoom = Infinity;
  node.tick();
  expect(node.reads).toHaveLength(1);
  while (node.reads.length > 0) node.finishBatch({ kind: "ok", replica: batchAt(2, bytes) });
  expect(node.takeSent("read-response")).toMatchObject(
    [1, 4, 2, 3].map((request) => ({ request, result: { kind: "present" } })),
  );
  expect(node.replicator.member.oldestId).toBe(0);
});

test("member: a waiting read keeps its slot in use until the reader has given up", () => {
  const node = withWaitingReads(1, 10);
  expect(node.replicator.member.oldestId).not.toBe(0);
  node.tick(peerRequestMsMax);
  expect([node.replicator.member.oldestId, node.reads]).toEqual([0, []]);
});

test("member: a read is dropped if too many reads of its node are waiting", () => {
  const node = withWaitingReads(1, 10);
  const { member } = node.replicator;
  for (let count = 1; count < diskRequestsQueuedMax; count += 1) node.receive(1, read);
  const { lastId, oldestId } = member;
  expect(lastId - oldestId + 1).toBe(diskRequestsQueuedMax);
  node.receive(1, read);
  expect([member.lastId, node.reads]).toEqual([lastId, []]);
});

test("member: a waiting read of a removed replica does not reach the disk", () => {
  const node = withWaitingReads(1, 10);
  node.replicator.remove(slot);
  node.sendBufferRoom = Infinity;
  node.tick();
  expect(node.takeSent("read-response")).toMatchObject([{ result: { kind: "behind" } }]);
});

test("member: repair of the open epoch waits until the metadata has its truncated high watermark", () => {
  const node = new Fixture(epochsOf());
  const release = { kind: "release", storedTo: offset(0), incarnation: 0, slot } as const;
  node.receive(1, { ...release, epoch: e1, highWatermark: offset(5) });
  for (const divergedTo of [0, 5]) {
    node.apply({ ...epochsOf({ ends: [2] }), divergedTo });
    node.receive(1, { ...release, epoch: e2, highWatermark: offset(3) });
    node.replicator.member.storeCommitted(slot, batchAt(2), node.effects);
    expect(node.appended).toEqual(divergedTo === 0 ? [] : [2]);
  }
});
