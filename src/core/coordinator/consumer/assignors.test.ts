import { expect, test } from "bun:test";
import * as fc from "fast-check";
import type { TopicId } from "../../../base/ids.ts";
import { Assignment } from "./assignment.ts";
import * as assignors from "./assignors.ts";
import type { Subscriber } from "./assignors.ts";

const toCompletion =
  (assign: typeof assignors.assignRanges) =>
  (...args: Parameters<typeof assign>) => {
    for (const job = assign(...args); ;) {
      const step = job.next();
      if (step.done) return step.value;
    }
  };
const assignRanges = toCompletion(assignors.assignRanges);
const assignUniformly = toCompletion(assignors.assignUniformly);

const topics = ["a", "b", "c"] as TopicId[];
const sizes = fc.array(fc.integer({ min: 1, max: 20 }), { minLength: 3, maxLength: 3 });
const countsOf = (counts: number[]) => new Map(topics.map((id, at) => [id, counts[at] ?? 0]));

function subscriber(id: number, subscribed = topics, previous = new Assignment()): Subscriber {
  return { id: String(id), instanceId: null, topics: new Set(subscribed), previous };
}

test.each([
  ["range", assignRanges],
  ["uniform", assignUniformly],
])(
  "assignors: every partition goes to one subscriber, whatever the previous target (%s)",
  async (_, assign) => {
    const previous = fc.array(
      fc.record({ topicId: fc.constantFrom(...topics), partitions: fc.array(fc.nat(25)) }),
    );
    await fc.assert(
      fc.property(sizes, fc.array(fc.tuple(fc.subarray(topics), previous)), (counts, others) => {
        const members = [
          subscriber(-1),
          ...others.map(([names, owned], id) => subscriber(id, names, new Assignment(owned))),
        ];
        const result = assign(members, countsOf(counts));
        const assigned: string[] = [];
        for (const member of members)
          result
            .get(member.id)
            ?.forEach((topic, partition) =>
              assigned.push(member.topics.has(topic) ? topic + partition : "unsubscribed"),
            );
        const all = [...countsOf(counts)].flatMap(([topic, length]) =>
          Array.from({ length }, (__, partition) => topic + partition),
        );
        expect(assigned.sort()).toEqual(all.sort());
      }),
      { seed: 1 },
    );
  },
);

test("assignors: uniform stays balanced and moves the fewest partitions as the group resizes", async () => {
  await fc.assert(
    fc.property(sizes, fc.array(fc.integer({ min: 1, max: 12 })), (counts, groupSizes) => {
      const total = counts.reduce((a, b) => a + b);
      let result = new Map<string, Assignment>();
      for (const length of groupSizes) {
        const members = Array.from({ length }, (_, id) =>
          subscriber(id, topics, result.get(String(id))),
        );
        result = assignUniformly(members, countsOf(counts));
        const quota = Math.floor(total / length);
        let unnecessaryMoves = 0;
        for (const [rank, { id, previous }] of members
          .sort((a, b) => b.previous.size - a.previous.size)
          .entries()) {
          const next = result.get(id) ?? new Assignment();
          expect([quota, quota + 1]).toContain(next.size);
          unnecessaryMoves +=
            previous.difference(next).size -
            Math.max(0, previous.size - quota - Number(rank < total % length));
        }
        expect(unnecessaryMoves).toBe(0);
      }
    }),
    { seed: 1 },
  );
});

test("assignors: uniform balances different subscriptions", () => {
  const members = [3, 2, 1].map((count) => subscriber(count, topics.slice(0, count)));
  expect(
    [...assignUniformly(members, countsOf([8, 2, 2])).values()].map(({ size }) => size),
  ).toEqual([4, 4, 4]);
});

test("assignors: range co-partitions topics and orders static members by instance id", () => {
  const members = [
    { ...subscriber(0), instanceId: "y" },
    { ...subscriber(1), instanceId: "x" },
  ];
  expect(
    assignRanges(members, countsOf([3, 3, 3]))
      .get("1")
      ?.list(),
  ).toEqual(topics.map((topicId) => ({ topicId, partitions: [0, 1] })));
});

test.each([
  ["range", assignors.assignRanges],
  ["uniform", assignors.assignUniformly],
])(
  "assignors: %s reports the cost of every subscription check, in small steps",
  (_name, assign) => {
    const counts = new Map(Array.from({ length: 200 }, (_, i) => [`${i}` as TopicId, 1 + (i % 9)]));
    let lookups = 0;
    const members = [...counts.keys()].map((own, id) => {
      const has = (topic: TopicId): boolean => {
        lookups += 1;
        return topic === own;
      };
      return { ...subscriber(id), topics: { has } };
    });
    const costs = [...assign(members, counts)];
    expect(costs.reduce((a, b) => a + b)).toBeGreaterThanOrEqual(assignors.lookupCost * lookups);
    expect(costs.filter((cost) => cost > 1000)).toEqual([]);
  },
);
