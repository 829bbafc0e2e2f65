import { expect, test } from "bun:test";
import { noKeyBoundaries, parseKeyBoundaries } from "./key_boundaries.ts";
import { keyPathOf, mergeKeyRecords, needsOldest } from "./key_history.ts";

/** The topic has had these partition counts, and has grown at the times 100, 200 and so on. */
function pathOf(hash: number, counts: readonly number[], topic = {}) {
  const growths = counts.slice(0, -1).map((fromCount, i) => ({ fromCount, wall: 100 * (i + 1) }));
  const grown = { isKeyed: true, boundaries: noKeyBoundaries, growths, ...topic };
  return keyPathOf(grown, counts.at(-1) ?? 1, (count) => hash % count);
}

/** `stamps` has the timestamps by partition. Returns them merged, with "?" if the order is unknown. */
function merge(
  path: ReturnType<typeof pathOf>,
  stamps: Record<number, number[]>,
  more: number[] = [],
) {
  const lists = Object.entries(stamps).map(
    ([partition, list]) =>
      [Number(partition), list.map((timestamp, offset) => ({ timestamp, offset }))] as const,
  );
  const { records, isUnordered } = mergeKeyRecords(new Map(lists), path, (p) => more.includes(p));
  return records.map(({ timestamp }) => timestamp).join() + (isUnordered ? "?" : "");
}

const toNewPartition = pathOf(4, [3, 6]);

test("key history: a key's former partition comes first, whatever the later timestamps are", () => {
  expect(merge(toNewPartition, { 4: [5, 150], 1: [90, 20] })).toBe("90,20,5,150");
  expect(merge(pathOf(5, [2, 3, 6]), { 5: [1], 2: [2], 1: [3] }, [])).toBe("3,2,1");
});

test("key history: a partition that existed before the move does not outweigh timestamps", () => {
  expect(merge(pathOf(3, [2, 3]), { 0: [150], 1: [90] })).toBe("90,150");
  expect(merge(pathOf(3, [2, 3]), { 0: [5], 1: [90] })).toBe("5,90?");
});

/** The key has moved from partition 1 to 0. */
const bounded = (text: string) => pathOf(3, [2, 3], { boundaries: parseKeyBoundaries(text) });

test("key history: boundaries order partitions, unless two have the key in one period", () => {
  expect(merge(bounded("2;0,1;0,1,0"), { 0: [5], 1: [900] })).toBe("900,5");
  expect(merge(bounded("1;0,0,1"), { 0: [5], 2: [90] })).toBe("90,5");
  expect(merge(bounded("2;0,1;1,2,0"), { 0: [150], 1: [10, 20] })).toBe("10,20,150?");
  expect(merge(bounded("2;1,0;1,1,0"), { 0: [5], 1: [90] })).toBe("5,90?");
  expect(merge(bounded("1"), { 0: [150], 1: [90] })).toBe("90,150?");
});

test("key history: the last record is partial if a newer one may have been misplaced and lost", () => {
  const at = (offset: number) => [{ partition: 0, offset }];
  expect(needsOldest(2, bounded("1;5,0,1"), 1, at(4))).toBe(true);
  expect(needsOldest(2, bounded("1;5,0,1"), 1, at(5))).toBe(false);
  expect(needsOldest(1, bounded("2;5,7;5,7,0"), 1, at(4))).toBe(false);
});

test("key history: the order is unknown after a late write, a misplaced key or a return", () => {
  expect(merge(toNewPartition, { 1: [90, 120], 4: [110] })).toBe("90,110,120?");
  expect(merge(toNewPartition, { 2: [10], 4: [110] })).toBe("10,110?");
  expect(merge(pathOf(9, [2, 3, 4]), { 1: [10, 210], 0: [110] })).toBe("10,110,210?");
  expect(merge(pathOf(9, [2, 3, 4]), { 1: [210, 10], 0: [] })).toBe("210,10");
});

test("key history: a topic that is not keyed merges by timestamp, and its key's partition loses a tie", () => {
  const path = pathOf(4, [3, 6], { isKeyed: false });
  expect(merge(path, { 1: [90], 4: [5] })).toBe("5,90");
  expect(merge(path, { 4: [7, 1], 5: [7, 2] })).toBe("7,2,7,1");
});

test("key history: no record is returned while an unread one could precede it", () => {
  expect(merge(toNewPartition, { 1: [90], 4: [5] }, [1])).toBe("90");
  expect(merge(toNewPartition, { 1: [90], 4: [5] }, [4])).toBe("90,5");
  expect(merge(toNewPartition, { 1: [], 4: [5] }, [1])).toBe("");
});

test("key history: the last records are partial if another partition may have lost a newer one", () => {
  const found = (...partitions: number[]) =>
    partitions.map((partition) => ({ partition, offset: 0 }));
  expect(needsOldest(4, toNewPartition, 2, found(4))).toBe(true);
  expect(needsOldest(4, toNewPartition, 1, found(4))).toBe(false);
  expect(needsOldest(1, toNewPartition, 1, found(4))).toBe(false);
  expect(needsOldest(4, toNewPartition, 1, found(1))).toBe(true);
  expect(needsOldest(0, pathOf(9, [2, 3, 4]), 2, found(1, 1))).toBe(true);
});

test("key history: the markers of an erasure come first, and leave the order known", () => {
  const marker = { offset: 0, timestamp: 500, erased: true };
  const lists = new Map([
    [0, [marker]],
    [4, [marker, { offset: 1, timestamp: 7, erased: false }]],
  ]);
  const { records, isUnordered } = mergeKeyRecords(lists, toNewPartition);
  expect([records.map(({ timestamp }) => timestamp), isUnordered]).toEqual([[500, 500, 7], false]);
  expect(mergeKeyRecords(lists, toNewPartition, (each) => each === 0).records).toHaveLength(2);
});
