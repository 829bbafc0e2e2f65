// Node 0 recovers epoch 1 while members are slow, lose data or follow a later recovery.

import { expect, spyOn, test } from "bun:test";
import { packEpochs } from "../../contracts/log/epochs.ts";
import { EpochRecovery } from "./epoch_recovery.ts";
import { nodeId, offset, type Slot, slot as slotOf } from "../../base/ids.ts";
import { Random } from "../../base/random.ts";
import { copysetAt } from "../../contracts/log/copyset.ts";
import { batchAt, digestOf, e1, e2, e3, epochsOf, Fixture, placementOf, slot } from "./fixture.ts";
import { replicationLimits } from "./settings.ts";

const recovering = epochsOf({ recoveredBy: 0 });
const response = { slot, by: e2, target: e1, incarnation: 1 };
const stored = { ...response, kind: "recovery-stored", base: offset(0) } as const;
const batchResponse = {
  kind: "batch-response",
  slot,
  epoch: e1,
  base: offset(0),
  by: e2,
  replica: batchAt(0),
} as const;

function sealed(...bases: number[]) {
  const digest = digestOf(...bases);
  return {
    ...response,
    kind: "sealed",
    highWatermark: offset(0),
    limbo: false,
    isProven: true,
    digest,
  } as const;
}

/** Only node 2 has offset 0, and the recovery has requested it from there. */
function repairing(): Fixture {
  const node = new Fixture(recovering);
  node.receive(0, sealed());
  node.receive(2, sealed(0));
  expect(node.takeSent("batch-request")).toMatchObject([{ node: 2, base: 0 }]);
  return node;
}

test("recovery: a batch that arrives late is kept and replicated once", () => {
  const node = repairing();
  const transferTicks = 8;
  const sentAfter = (ticks: number) => {
    for (let tick = 0; tick < ticks; tick += 1) node.tick();
    return node.takeSent().flatMap((message) => (message.node === 0 ? [message.kind] : []));
  };
  // Recovery seals node 2 again. That response is queued after the batch.
  expect(sentAfter(transferTicks)).toEqual([]);
  const arrive = node.inTransit();
  node.receive(2, batchResponse);
  node.receive(2, sealed(0));
  node.receive(2, batchResponse);
  expect(sentAfter(transferTicks)).toEqual(["recovery-store"]);
  arrive();
  expect(sentAfter(1)).toEqual(["recovery-store"]);
});

test("recovery: only the copyset's current processes count toward the tail's write quorum", () => {
  const node = repairing();
  node.receive(2, batchResponse);
  node.register(1, 2);
  node.receive(1, stored);
  node.receive(5, stored);
  node.receive(0, { ...stored, by: e3 });
  expect(node.proposals).toEqual([]);
  node.receive(0, stored);
  expect(node.proposals).toMatchObject([{ kind: "commit-seal", end: 1, lossPossible: false }]);
});

test("recovery: an acknowledgment of a batch outside the tail does not count", () => {
  const node = repairing();
  node.receive(2, batchResponse);
  node.receive(0, { ...stored, base: offset(1) });
  expect(node.proposals).toEqual([]);
  node.receive(0, stored);
  expect(node.proposals).toMatchObject([{ kind: "commit-seal", end: 1 }]);
});

test("recovery: a spare replaces an offline member", () => {
  const placement = placementOf([
    [0, 1],
    [2, 3],
  ]);
  const node = new Fixture(epochsOf({ recoveredBy: 0, placement }));
  node.register(1, 1, "fenced");
  node.receive(0, sealed(0));
  node.receive(2, sealed());
  node.receive(0, batchResponse);
  expect<number[]>(node.takeSent("recovery-store").map((each) => each.node)).toEqual([1, 2]);
});

test("recovery: the proposed end is repeated unchanged until the metadata has it", () => {
  const node = new Fixture(recovering);
  for (const member of [0, 2]) node.receive(member, sealed());
  node.receive(1, sealed(0));
  node.receive(1, stored);
  node.register(2, 2);
  node.tick();
  expect(node.proposals).toMatchObject(Array(2).fill({ kind: "commit-seal", end: 0 }));
  expect(node.replicator.recoveryOf(slot)?.epoch).toBe(2);
  node.apply(epochsOf({ leader: 0, ends: [0] }));
  expect(node.replicator.recoveryOf(slot)).toBeUndefined();
});

test.each<[string, (node: Fixture) => void]>([
  ["cannot read the batch", (node) => node.receive(2, { ...batchResponse, replica: null })],
  ["restarts", (node) => node.register(2, 2)],
])("recovery: a member that %s is sealed again", (_, lose) => {
  const node = repairing();
  lose(node);
  expect(node.takeSent("seal")).toMatchObject([{ node: 1 }, { node: 2 }]);
  expect(node.proposals).toEqual([]);
  node.receive(1, sealed());
  expect(node.proposals).toMatchObject([{ kind: "commit-seal", end: 0, lossPossible: false }]);
});

test("recovery: an uncommitted batch is truncated if its only replica becomes unreachable", () => {
  const node = repairing();
  node.receive(1, sealed());
  for (let retry = 0; retry < 4; retry += 1) node.tick();
  expect(node.proposals).toEqual([]);
  node.tick();
  expect(node.proposals[0]).toMatchObject({ kind: "commit-seal", end: 0, lossPossible: false });
});

/** Returns the time until `isDone`, while a silence counts only once it has lasted `graceMs`. */
function timeWithGrace(node: Fixture, graceMs: number, begin: () => void, isDone: () => boolean) {
  let now = 0;
  node.effects.watch = () => {
    const sentAt = now;
    return { idleMs: () => (now - sentAt < graceMs ? 0 : now - sentAt), delayMs: () => 0 };
  };
  begin();
  while (!isDone() && now < 10_000) {
    now += 10;
    node.tick(10);
  }
  return now;
}

test.each([
  ["a rack", 0, 500],
  ["zones", 102, 550],
  ["65 ms", 165, 510],
  ["150 ms", 250, 500],
  ["65 ms, after a loss", 380, 760],
])("recovery: a silent node is given up by time, not by retries (%s)", (_, graceMs, ms) => {
  const placement = placementOf([
    [0, 1],
    [2, 3],
  ]);
  const storing = new Fixture(epochsOf({ recoveredBy: 0, placement }));
  const store = (): void => {
    storing.receive(0, sealed(0));
    storing.receive(2, sealed());
    storing.receive(0, batchResponse);
  };
  const hasSpare = () => storing.takeSent("recovery-store").some(({ node }) => node > 1);
  expect(timeWithGrace(storing, graceMs, store, hasSpare)).toBe(ms);

  const reading = new Fixture(recovering);
  const read = (): void => {
    reading.receive(0, sealed());
    reading.receive(2, sealed(0));
    reading.receive(1, sealed());
  };
  expect(timeWithGrace(reading, graceMs, read, () => reading.proposals.length > 0)).toBe(ms);
});

test.each([
  ["the start of the epoch", epochsOf({ ends: [3], recoveredBy: 0 }), e2, e3],
  ["the log start offset", epochsOf({ logStart: 3, recoveredBy: 0 }), e1, e2],
])("recovery: without a high watermark, the tail begins at %s", (_, epochs, target, by) => {
  const node = new Fixture(epochs);
  for (const member of [0, 2]) node.receive(member, { ...sealed(3), target, by });
  expect(node.proposals).toMatchObject([{ kind: "commit-seal", end: 4 }]);
});

test.each([
  ["os", [{ kind: "commit-seal", end: 0, lossPossible: true }]],
  ["fsync", []],
] as const)(
  "recovery: only unsynced batches are abandoned, after all responses (%s)",
  (durability, proposals) => {
    const node = new Fixture({ ...recovering, durability });
    for (const member of [0, 1, 2]) {
      expect(node.proposals).toEqual([]);
      node.receive(member, { ...sealed(), limbo: true });
    }
    expect(node.proposals).toMatchObject(proposals);
  },
);

test("recovery: after an unclean election, a tail that cannot be replicated is kept as it is", () => {
  const node = repairing();
  node.receive(2, batchResponse);
  const epochs = recovering.unsealed.map((epoch) => ({ ...epoch, abandoned: [nodeId(1)] }));
  node.apply({ ...recovering, ...packEpochs(epochs) });
  for (let retry = 0; retry < 4; retry += 1) node.tick();
  expect(node.proposals).toEqual([]);
  node.tick();
  expect(node.proposals[0]).toMatchObject({ kind: "commit-seal", end: 1, lossPossible: true });
});

test("recovery: a preempted recovery stops sealing and repeats its resignation", () => {
  const node = new Fixture(recovering);
  node.takeSent();
  node.receive(1, { kind: "preempted", slot, by: e2, fence: e3 });
  node.tick();
  expect(node.proposals).toMatchObject(Array(2).fill({ kind: "resign", epoch: 2 }));
  expect(node.takeSent()).toEqual([]);
});

test("recovery: a long tail is requested a few batches at a time", () => {
  const node = new Fixture(recovering, { repairsInFlightMax: 2 });
  node.receive(0, sealed());
  node.receive(2, sealed(0, 1, 2, 3));
  node.receive(1, sealed());
  expect(node.takeSent("batch-request")).toMatchObject([{ base: 0 }, { base: 1 }]);
  node.receive(2, batchResponse);
  node.receive(0, stored);
  expect(node.takeSent("batch-request").at(-1)).toMatchObject({ base: 2 });
});

test("recovery: a tick retries 256 partitions, and the next starts with the others", () => {
  const node = new Fixture(null);
  for (let index = 0; index < 300; index += 1) node.apply(recovering, slotOf(index));
  const retried = (): number[] => {
    node.takeSent();
    node.tick();
    return [...new Set(node.takeSent("seal").map((message) => message.slot))];
  };
  expect(retried()).toHaveLength(256);
  expect(retried()[0]).toBe(256);
});

function heldBatches(node: Fixture): number | undefined {
  return node.replicator.recoveryOf(slot)?.["tail"].filter(({ replica }) => replica).length;
}

test("recovery: a batch is not kept once it has enough replicas", () => {
  const node = repairing();
  node.receive(2, batchResponse);
  expect(heldBatches(node)).toBe(1);
  node.receive(0, stored);
  node.receive(2, batchResponse);
  expect(heldBatches(node)).toBe(0);
});

test("recovery: a batch is not kept or requested while no node is online to store it", () => {
  const node = new Fixture(epochsOf({ recoveredBy: 0, placement: placementOf([[0, 1]]) }));
  node.register(1, 1, "fenced");
  node.receive(0, sealed(0));
  node.receive(0, batchResponse);
  expect(heldBatches(node)).toBe(1);
  for (let retry = 0; retry < 20; retry += 1) node.tick();
  expect([heldBatches(node), node.takeSent("batch-request").length]).toEqual([0, 1]);
  node.register(1, 1);
  node.tick();
  expect(node.takeSent()).toMatchObject([{ node: 0, kind: "batch-request" }]);
  node.receive(0, batchResponse);
  node.receive(1, stored);
  expect(node.proposals).toMatchObject([{ kind: "commit-seal", end: 1, lossPossible: false }]);
});

/** The base offsets of as many batches as a leader can have in flight. */
const longTail = Array.from({ length: replicationLimits.batchesInFlightMax }, (_, base) => base);

test("recovery: each batch of a long tail is requested once, and sent once to each member", () => {
  const node = new Fixture(recovering);
  node.receive(0, sealed());
  node.receive(2, sealed(...longTail));
  let count = 0;
  for (let sent = node.takeSent(); sent.length > 0; sent = node.takeSent())
    for (const message of sent) {
      if (message.kind === "seal" || !("base" in message)) continue;
      if (++count > 3 * longTail.length) throw new Error("recovery has repeated a message");
      const { base } = message;
      if (message.kind === "recovery-store") node.receive(message.node, { ...stored, base });
      else node.receive(message.node, { ...batchResponse, base, replica: batchAt(base) });
    }
  expect(node.proposals).toMatchObject([{ kind: "commit-seal", end: longTail.length }]);
});

test("recovery: finding the end of a long tail does not scan the digests for each batch", () => {
  let reads = 0;
  const digest = new Proxy(digestOf(...longTail), {
    get: (target, key): unknown => {
      reads += 1;
      return Reflect.get(target, key);
    },
  });
  const node = new Fixture(recovering);
  for (const member of [0, 2]) node.receive(member, { ...sealed(), digest });
  expect(node.proposals).toMatchObject([{ kind: "commit-seal", end: longTail.length }]);
  expect(reads).toBeLessThan(200 * longTail.length);
});

test("recovery: it keeps only under-replicated batches, and no digest once it has proposed", () => {
  const node = new Fixture(recovering);
  node.receive(0, sealed(...longTail.slice(2)));
  node.receive(2, sealed(...longTail));
  const recovery = node.replicator.recoveryOf(slot);
  expect(recovery?.["tail"]).toHaveLength(2);
  expect(new Set(recovery?.["tail"].map(({ storedOn }) => storedOn)).size).toBe(1);
  node.receive(0, stored);
  expect(node.proposals).toEqual([]);
  node.receive(0, { ...stored, base: offset(1) });
  expect(node.proposals).toMatchObject([{ kind: "commit-seal", end: longTail.length }]);
  expect([recovery?.["tail"].length, recovery?.["responses"].size]).toEqual([0, 0]);
});

test("recovery: a retry visits only the start of a tail that waits for an offline node", () => {
  const node = new Fixture(epochsOf({ recoveredBy: 0, placement: placementOf([[0, 1]]) }));
  node.register(1, 1, "fenced");
  node.receive(0, sealed(...longTail));
  for (let retry = 0; retry < 20; retry += 1) {
    for (const base of longTail.slice(0, replicationLimits.repairsInFlightMax))
      node.receive(0, { ...batchResponse, base: offset(base), replica: batchAt(base) });
    node.tick();
  }
  const visits = spyOn(EpochRecovery.prototype as unknown as { isBlocked(): boolean }, "isBlocked");
  node.tick();
  const visitCount = visits.mock.calls.length;
  visits.mockRestore();
  expect(visitCount).toBeWithin(1, 100);
  expect(heldBatches(node)).toBe(0);
});

test("recovery: partitions share the memory for batches, and continue without it", () => {
  const node = new Fixture(null, { recoveryBytesMax: 20 });
  const memory = node.replicator["recoveryMemory"];
  const start = (each: Slot) => {
    node.apply(recovering, each);
    node.receive(0, { ...sealed(), slot: each });
    node.receive(2, { ...sealed(0, 1, 2), slot: each });
    return node.takeSent("batch-request");
  };
  const respond = (each: Slot, base: number) =>
    node.receive(2, { ...batchResponse, slot: each, base: offset(base), replica: batchAt(base) });
  expect(start(slot)).toHaveLength(3);
  for (const base of [0, 1, 2]) respond(slot, base);
  expect([heldBatches(node), memory.bytes]).toEqual([2, 20]);

  const other = slotOf(1);
  expect(start(other)).toMatchObject([{ base: 0 }]);
  for (const base of [0, 1, 2]) {
    respond(other, base);
    expect(node.takeSent("recovery-store")).toMatchObject([{ base }, { base }]);
    node.receive(0, { ...stored, slot: other, base: offset(base) });
  }
  expect(node.proposals).toMatchObject([{ kind: "commit-seal", slot: other, end: 3 }]);

  node.tick();
  expect(memory.bytes).toBe(10);
  node.replicator.remove(slot);
  expect(memory.bytes).toBe(0);
});

test("recovery: one that cannot finish sealing releases the memory that a late batch needs", () => {
  const node = new Fixture(null, { recoveryBytesMax: 10 });
  const stuck = slot;
  const slow = slotOf(1);
  const tick = (count: number) => {
    for (let i = 0; i < count; i += 1) node.tick();
  };
  for (const each of [stuck, slow]) {
    node.apply(recovering, each);
    node.receive(0, { ...sealed(), slot: each });
    node.receive(2, { ...sealed(0), slot: each });
  }
  tick(8);
  node.receive(2, { ...batchResponse, slot: stuck });
  // Each transfer takes so long that recovery has returned to sealing.
  for (let round = 0; round < 10; round += 1) {
    tick(8);
    node.receive(2, { ...batchResponse, slot: slow });
    tick(1);
    node.receive(2, { ...sealed(0), slot: slow });
    for (const { kind } of node.takeSent())
      if (kind === "recovery-store") node.receive(0, { ...stored, slot: slow });
  }
  expect(node.proposals[0]).toMatchObject({ kind: "commit-seal", slot: slow, end: 1 });
});

test("recovery: partitions without a quorum keep bounded digests, and need no second request", () => {
  const recoveryOffsetBytesMax = 2 ** 18;
  const node = new Fixture(null, { recoveryOffsetBytesMax });
  const slots = Array.from({ length: 40 }, (_, index) => slotOf(index));
  for (const each of slots) {
    node.apply(recovering, each);
    node.receive(0, { ...sealed(...longTail), slot: each });
  }
  const bytes = slots
    .flatMap((each) => [...(node.replicator.recoveryOf(each)?.["responses"].values() ?? [])])
    .reduce((sum, { digest }) => sum + digest.byteLength, 0);
  expect(bytes).toBeLessThan(recoveryOffsetBytesMax + 1024 * slots.length);
  node.takeSent();
  for (const each of slots) node.receive(2, { ...sealed(...longTail), slot: each });
  expect(node.proposals).toMatchObject(slots.map(() => ({ end: longTail.length })));
  expect(node.takeSent()).toEqual([]);
  expect(node.replicator["recoveryMemory"]).toMatchObject({ offsetBytes: 0, holders: new Set() });
});

/**
 * Acts as the nodes in `disks`, which lists the base offsets of their batches, until recovery is idle
 * or `stopsAt` a base offset. Returns the number of digests.
 */
function serve(node: Fixture, disks: Map<number, Set<number>>, stopsAt = -1): number {
  let digests = 0;
  for (let sent = node.takeSent(); sent.length > 0; sent = node.takeSent())
    for (const message of sent) {
      const { node: from, slot: each } = message;
      const disk = disks.get(from);
      if (disk === undefined) continue;
      if (message.kind === "seal") {
        if (++digests > 1000) throw new Error("recovery makes no progress");
        node.receive(from, { ...sealed(...[...disk].toSorted((a, b) => a - b)), slot: each });
      }
      if (message.kind !== "batch-request" && message.kind !== "recovery-store") continue;
      const { base } = message;
      if (base === stopsAt) return digests;
      if (message.kind === "batch-request") {
        const replica = disk.has(base) ? batchAt(base) : null;
        node.receive(from, { ...batchResponse, slot: each, base, replica });
      } else {
        disk.add(base);
        node.receive(from, { ...stored, slot: each, base });
      }
    }
  return digests;
}

function disksOf(bases: Record<number, readonly number[]>): Map<number, Set<number>> {
  return new Map(Object.entries(bases).map(([node, each]) => [Number(node), new Set(each)]));
}

test("recovery: stuck recoveries give up their long tails to one that can finish", () => {
  const node = new Fixture(null, { recoveryOffsetBytesMax: 2 ** 18 });
  const stuck = epochsOf({ recoveredBy: 0, placement: placementOf([[0, 1]]) });
  const slots = [1, 2, 3, 4].map(slotOf);
  for (const each of slots) {
    node.apply(stuck, each);
    node.receive(0, { ...sealed(...longTail), slot: each });
  }
  node.takeSent();
  node.apply(recovering);
  expect(serve(node, disksOf({ 0: longTail, 2: [] }))).toBe(2);
  expect(node.proposals).toMatchObject([{ slot, end: longTail.length }]);
  for (const each of slots)
    expect(node.replicator.recoveryOf(each)?.["tail"]).toHaveLength(
      replicationLimits.repairsInFlightMax,
    );
});

const noMemory = { recoveryOffsetBytesMax: 0, repairsInFlightMax: 2 };

test.each([
  ["one copyset", placementOf([[0, 1, 2]])],
  [
    "striped",
    {
      ...placementOf([
        [0, 1, 2],
        [1, 2, 3],
        [3, 4, 0],
      ]),
      shift: 2,
    },
  ],
])("recovery: without memory, it finds the same end despite holes (%s)", (_, placement) => {
  const end = 40;
  const bases = longTail.slice(0, 50);
  for (let seed = 1; seed <= 100; seed += 1) {
    const random = new Random([seed, 1, 2, 3], 0);
    const disks = disksOf({ 0: [], 1: [], 2: [], 3: [], 4: [] });
    // Any quorum of responses includes one of a committed batch's two replicas.
    for (const base of bases.filter((each) => each !== end)) {
      const skipped = random.below(2 + (seed % 20));
      for (const [position, member] of copysetAt(placement, base).entries())
        if (position !== skipped) disks.get(member)?.add(base);
    }
    const node = new Fixture(epochsOf({ recoveredBy: 0, placement }), noMemory);
    for (let retry = 0; retry < 50 && node.proposals.length === 0; retry += 1) {
      serve(node, disks);
      node.tick();
    }
    expect(node.proposals[0]).toMatchObject({ kind: "commit-seal", end, lossPossible: false });
  }
});

test("recovery: the seal records a spare that only an earlier round used", () => {
  const placement = placementOf([
    [0, 1],
    [2, 3],
  ]);
  const node = new Fixture(epochsOf({ recoveredBy: 0, placement }), noMemory);
  node.register(1, 1, "fenced");
  const even = [0, 2, 4, 6];
  const odd = [1, 3, 5, 7, 9, 11, 13, 15, 17];
  const disks = disksOf({ 0: even, 2: odd, 3: odd });
  for (let retry = 0; retry < 4 && node.proposals.length === 0; retry += 1) {
    serve(node, disks);
    node.tick();
  }
  expect(node.proposals[0]).toMatchObject({ end: 8, spares: [2], sparesFrom: 0 });
});

const abandoning = {
  ...recovering,
  ...packEpochs(
    recovering.unsealed.map((epoch) => ({ ...epoch, abandoned: [nodeId(0), nodeId(2)] })),
  ),
};

test.each<[string, (node: Fixture) => void]>([
  ["a replica restarts", (node) => node.register(2, 2)],
  ["an unclean election", (node) => node.apply(abandoning)],
])("recovery: earlier rounds are repeated after %s", (_, lose) => {
  const node = new Fixture(recovering, noMemory);
  serve(node, disksOf({ 0: longTail.slice(0, 10), 2: [] }), 6);
  lose(node);
  node.receive(1, sealed());
  node.receive(0, sealed());
  expect(node.proposals).toMatchObject([{ kind: "commit-seal", end: 0 }]);
});

test("recovery: a duplicate of a batch that has reached its write quorum is not replicated again", () => {
  const node = new Fixture(recovering);
  node.receive(0, sealed());
  node.receive(2, sealed(0, 1));
  node.receive(2, batchResponse);
  node.receive(0, stored);
  expect(node.takeSent("recovery-store")).not.toEqual([]);
  node.receive(2, batchResponse);
  expect(node.takeSent()).toEqual([]);
});
