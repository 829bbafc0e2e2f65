import { expect, test } from "bun:test";
import { nodeId, offset, type Slot } from "../../../base/ids.ts";
import { portionSizes } from "../../../limits/portions.ts";
import { mergeGaps } from "../../../contracts/log/epochs.ts";
import { MetadataFixture } from "../fixture.ts";
import { ReplicaStates } from "../image/replica_states.ts";
import { fence, incarnation, replicated, slotsOf, unfence } from "./fixture.ts";

const node = nodeId(1);
const topics = ["a", "b", "c"];

/** Node 1 is fenced, and its partitions are sealed at `end`. No new leader has reported a gap. */
function failOver(movedCount: number, end = 5) {
  const fixture = new MetadataFixture(replicated, 3);
  const { image } = fixture;
  for (const name of topics) fixture.create(name, movedCount);
  const slots = topics.flatMap((name) => slotsOf(fixture, name));
  const nameOf = (slot: Slot) => ({
    topic: image.slotTopic(slot)?.id ?? expect.unreachable(),
    partition: image.slotPartition(slot),
  });
  const moved = slots.filter((slot) => image.leaderOf(slot) === node);
  const seal = (): void => {
    const seals = moved.map((slot) => ({
      ...nameOf(slot),
      target: image.targetOf(slot),
      epoch: image.epochOf(slot),
      end: offset(end),
      lossPossible: false,
      spares: [],
      sparesFrom: offset(0),
      writeQuorum: 0,
    }));
    fixture.run({ kind: "commit-seals", seals });
  };
  expect(moved).toHaveLength(movedCount);
  fence(fixture, node);
  seal();
  const outOfSync = (): Slot[] => {
    const replicas = new ReplicaStates(image);
    return slots.filter((slot) => !replicas.of(slot).isrNodes.includes(node));
  };
  return { fixture, image, moved, nameOf, seal, outOfSync };
}

test("unfence: a node stays outside the ISR where a new leader has yet to report its gap", () => {
  const { fixture, moved, outOfSync } = failOver(3);
  unfence(fixture, node);
  expect(outOfSync()).toEqual(moved);
});

test("unfence: the gap of a new leader that has restarted before its report is recorded too", () => {
  const { fixture, image, moved, seal } = failOver(3);
  for (const slot of moved) fixture.start(image.leaderOf(slot));
  seal();
  unfence(fixture, node);
  for (const slot of moved)
    expect(image.gaps.find(slot, node)).toMatchObject({ from: 0, epoch: 1 });
});

test("unfence: an empty epoch needs no gap, and neither does one that the node has repaired", () => {
  const empty = failOver(3, 0);
  unfence(empty.fixture, node);
  expect(empty.outOfSync()).toEqual([]);

  const { fixture, image, moved, nameOf, outOfSync } = failOver(3);
  const command = { kind: "alter-isr", node, incarnation: incarnation(fixture, node) } as const;
  const gaps = moved.map((slot) => ({
    ...nameOf(slot),
    ...mergeGaps({ node, from: 0, epoch: 1 }),
  }));
  fixture.run({ ...command, gaps, closed: [] });
  const closed = moved.map((slot) => ({ ...nameOf(slot), version: image.index }));
  fixture.run({ ...command, gaps: [], closed });
  unfence(fixture, node);
  expect(outOfSync()).toEqual([]);
});

test("unfence: a node stays fenced while its gaps fill an entry", () => {
  const { fixture, image, moved, outOfSync } = failOver(
    3 * Math.ceil((portionSizes.gapsPerUnfence + 1) / 3),
  );
  unfence(fixture, node);
  expect(image.nodeOf(node)?.state).toBe("fenced");
  unfence(fixture, node);
  expect(outOfSync()).toEqual(moved);
});
