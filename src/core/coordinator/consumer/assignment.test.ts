import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { TopicId } from "../../../base/ids.ts";
import { Assignment, type TopicPartitions } from "./assignment.ts";

const ids = ["a", "b", "c"] as TopicId[];
const listed = fc.array(
  fc.record({
    topicId: fc.constantFrom(...ids),
    partitions: fc.array(fc.integer({ min: -1, max: 11 })),
    assignmentEpochs: fc.option(fc.array(fc.nat(5))),
  }),
  { maxLength: 5 },
);

const keyOf = (topicId: string, partition: number): string => `${topicId}${partition + 101}`;

function modelOf(topics: TopicPartitions): [string, number][] {
  return topics.flatMap(({ topicId, partitions, assignmentEpochs }) =>
    partitions.map((each, at): [string, number] => [
      keyOf(topicId, each),
      assignmentEpochs?.[at] ?? 9,
    ]),
  );
}

function expectEqual(actual: Assignment, entries: Iterable<[string, number]>): void {
  const model = new Map(entries);
  expect(modelOf(actual.listWithEpochs())).toEqual([...model].sort(([a], [b]) => (a < b ? -1 : 1)));
  expect(actual.list().every(({ partitions }) => partitions.length > 0)).toBe(true);
  expect(actual.size).toBe(model.size);
  for (const id of ids)
    for (const partition of [-1, 0, 5, 11])
      expect(actual.epochOf(id, partition)).toBe(model.get(keyOf(id, partition)));
}

test("assignment: the set operations agree with a map, for unsorted lists with duplicates", async () => {
  await fc.assert(
    fc.property(listed, listed, (first, second) => {
      const a = new Assignment(first, 9);
      const b = new Assignment(second, 9);
      const left = [...new Map(modelOf(first))];
      const right = new Map(modelOf(second));
      const shared = left.filter(([key]) => right.has(key));
      const own = left.filter(([key]) => !right.has(key));
      expectEqual(a, left);
      expectEqual(a.union(b), [...left, ...right]);
      expectEqual(a.intersection(b), shared);
      expectEqual(a.difference(b), own);
      expectEqual(a.difference(a.difference(b)), shared);
      expect(a.hasSamePartitions(b)).toBe(own.length === 0 && shared.length === right.size);
    }),
    { seed: 1, numRuns: 300 },
  );
});

test("assignment: a sorted list is neither copied nor sorted again", () => {
  const topics = ids.map((topicId) => ({ topicId, partitions: [0, 1, 2] }));
  const derived = new Assignment(topics)
    .difference(new Assignment(topics.slice(2)))
    .union(new Assignment(topics.slice(2)));
  for (const [at, { partitions }] of new Assignment(derived.list()).list().entries())
    expect(partitions === topics[at]?.partitions).toBe(true);
});
