import { expect, spyOn, test } from "bun:test";
import { nodeId, offset, slot as slotOf } from "../../base/ids.ts";
import type { PartitionEpochs } from "../../contracts/log/epochs.ts";
import { digestOf, e1, e2, epochsOf, Fixture, placementOf, slot } from "./fixture.ts";
import { placementsHash } from "./verified_offsets.ts";

const release = {
  kind: "release",
  slot,
  epoch: e1,
  highWatermark: offset(9),
  storedTo: offset(7),
  incarnation: 1,
} as const;
const moved = placementOf([
  [0, 1, 3],
  [0, 1, 4],
]);
const withSpare = { ...epochsOf().placement, spares: { nodes: [nodeId(0)], from: 5 } };

function comparedFrom(node: Fixture, epochs: PartitionEpochs): number | undefined {
  node.apply(epochs);
  node.tick();
  return node.reads[0]?.from;
}

test.each([
  ["the rest", release, {}, 7],
  ["nothing if it has acknowledged all", { ...release, storedTo: offset(9) }, {}, undefined],
  ["what it stores as a spare", release, { placement: withSpare }, 5],
  ["all that its last process acknowledged", { ...release, incarnation: 0 }, {}, 0],
  ["all after a report for another epoch", { ...release, epoch: e2 }, {}, 0],
  ["all if the epoch has also moved", release, { placement: moved }, 0],
])("verified offsets: after a seal, a replica compares %s", (_, message, options, from) => {
  const node = new Fixture(epochsOf());
  node.receive(1, message);
  expect(comparedFrom(node, epochsOf({ ends: [9], ...options }))).toBe(from);
});

test("verified offsets: corruption voids the acknowledgments of the open epoch", () => {
  const node = new Fixture(epochsOf());
  node.receive(1, release);
  node.tick();
  expect(node.verified.offset).toBe(7);
  node.replicator.onCorruption(slot);
  node.receive(1, release);
  node.tick(1000);
  expect([node.verified.offset, comparedFrom(node, epochsOf({ ends: [9] }))]).toEqual([0, 0]);
});

test.each([
  ["the stored offset", { ends: [4, 9] }, 0, 7],
  ["the start in limbo", { ends: [4, 9] }, 2, 0],
  ["the start after a reassignment", { ends: [4, 9], placement: moved }, 0, 0],
  ["the start if the epoch has ended before that offset", { ends: [4, 6, 9] }, 0, 0],
])("verified offsets: a restarted replica compares from %s", (_, options, limboEpoch, from) => {
  const node = new Fixture(null);
  const hash = placementsHash(epochsOf({ ends: [4] }), 7);
  node.replicator.repair.verified.restore(slot, { offset: 7, hash });
  node.replicator.applyGap(slot, { node: nodeId(0), from: 0, epoch: 0, limboEpoch });
  expect(comparedFrom(node, epochsOf(options))).toBe(from);
});

test("verified offsets: a leader reports nothing past a missed batch, or after a restart", () => {
  const node = new Fixture(epochsOf({ leader: 0 }), {
    bumpRequestIntervalMs: 60_000,
    gapRecoveredMs: 60_000,
  });
  const commit = (base: number, members: readonly number[]) => {
    node.replicator.produce(slot, 1, 7, new Uint8Array(10), null, node.effects);
    const range = { base: offset(base), lastBase: offset(0) };
    for (const member of members)
      node.receive(member, { kind: "stored", slot, epoch: e1, ...range, incarnation: 1 });
  };
  const reports = () => {
    node.tick(1000);
    return node
      .takeSent()
      .flatMap((each) => (each.kind === "release" ? [Number(each.storedTo)] : []));
  };
  commit(0, [0, 1, 2]);
  commit(1, [0, 1]);
  expect(reports()).toEqual([2, 2, 1]);
  commit(2, [0, 1, 2]);
  expect(reports()).toEqual([3, 3, 1]);
  commit(3, [0, 1, 2]);
  const restarted = { node: nodeId(1), incarnation: 2, bootCount: 2, isLimbo: false };
  node.replicator.applyNode({ ...restarted, state: "active" }, node.effects);
  expect(reports()).toEqual([4, 0, 1]);
});

test("verified offsets: a replica reads every batch before the replication factor is lowered", () => {
  const node = new Fixture(epochsOf());
  node.receive(1, release);
  const reassignment = { since: 1, caughtUp: [] };
  comparedFrom(node, {
    ...epochsOf({ ends: [9] }),
    placement: placementOf([[0]], 1),
    reassignment,
  });
  node.finishDigest(digestOf(7, 8));
  expect(node.reads).toMatchObject([{ from: 0, to: 9, shift: 0 }]);
});

test("verified offsets: nothing is saved for a partition that is deleted during a round", () => {
  const node = new Fixture(epochsOf());
  node.receive(1, release);
  for (let index = 1; index <= 256; index += 1) node.apply(epochsOf(), slotOf(index));
  node.tick();
  node.replicator.remove(slot);
  const save = spyOn(node.effects, "setVerified");
  node.tick();
  expect(save).not.toHaveBeenCalled();
});
