import { expect, test } from "bun:test";
import {
  collidingNamesMax,
  impossiblePartitionsMax,
  partitionsMax,
  topicNameMax,
} from "../../limits/limits.ts";
import { engineHashOf } from "../../collisions/collisions.ts";
import { hasCollidingKeys } from "./colliding_keys.ts";

const range = (length: number) => Array.from({ length }, (_, i) => i);

test("colliding keys: names that share a bucket are accepted, because another user may have chosen them", () => {
  const names = range(50_000).map((i) => `topic-${i}`);
  const colliding = names.filter((name) => engineHashOf(name) % 512 === 0);
  expect(colliding.length).toBeGreaterThan(collidingNamesMax);
  expect(hasCollidingKeys({ topics: colliding.map((name) => ({ name })) }, 2000)).toBe(false);
});

test("colliding keys: only partition numbers that no topic has are counted", () => {
  const large = range(impossiblePartitionsMax + 1).map((i) => partitionsMax + i);
  const check = (topic: object) => hasCollidingKeys({ topics: [topic] }, 2000);
  expect(check({ partitionIndexes: large })).toBe(true);
  expect(check({ partitions: large.map((index) => ({ index: -index })) })).toBe(true);
  expect(check({ partitionIndexes: large.slice(1) })).toBe(false);
  const fetched = large.map((fetchOffset, partition) => ({ partition, fetchOffset }));
  expect(check({ partitions: fetched })).toBe(false);
});

test("colliding keys: partitions of a name that no topic can have are counted, with repeats", () => {
  const check = (nameLength: number, count: number) => {
    const topic = { name: "a".repeat(nameLength), partitions: range(count).fill(0) };
    return hasCollidingKeys({ topics: [topic, topic] }, 2000);
  };
  expect(check(topicNameMax + 1, impossiblePartitionsMax / 2 + 1)).toBe(true);
  expect(check(topicNameMax + 1, impossiblePartitionsMax / 2)).toBe(false);
  expect(check(topicNameMax, 50_000)).toBe(false);
});
