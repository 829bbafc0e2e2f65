// Orders the records that several partitions have of one key, which happens once a topic has grown.

import {
  type KeyPath,
  keyPathOf,
  mergeKeyRecords,
} from "../../contracts/operations/key_history.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { forEachRecord, Page } from "../../record_codec/record_codec.ts";
import { partitionOfKey } from "../../wire/murmur2.ts";

export function pathOf(topic: Topic, key: Uint8Array): KeyPath {
  const { isKeyed, growths } = topic;
  const history = { isKeyed, growths, boundaries: topic.configs.keyBoundaries };
  return keyPathOf(history, topic.slots.length, (count) => partitionOfKey(key, count));
}

/**
 * `found` has each partition's next records. Returns those that no unread record can precede, oldest
 * first, and the offset of each partition's first record that is left out.
 */
export function orderKeyPage(
  found: Page,
  partitions: Iterable<number>,
  path: KeyPath,
  hasMore: (partition: number) => boolean,
  countMax: number,
): { readonly page: Page; readonly rest: ReadonlyMap<number, number> } {
  // Each part of the copy is one record.
  const { parts } = found.filter(() => true);
  const records: (Parameters<Page["add"]>[1] &
    Record<"partition" | "offset" | "timestamp", number> & { erased: boolean })[] = [];
  forEachRecord(parts, ({ offset, timestamp, headerCount, erases }, part) =>
    records.push({ ...part, offset, timestamp, headerCount, erased: erases }),
  );
  const byPartition = Map.groupBy(records, ({ partition }) => partition);
  const lists = new Map(Array.from(partitions, (each) => [each, byPartition.get(each) ?? []]));
  const merged = mergeKeyRecords(lists, path, hasMore);
  const taken = new Set(merged.records.slice(0, countMax));
  const page = new Page();
  page.isUnordered = merged.isUnordered;
  for (const record of taken) page.add(record.partition, record);
  const left = records.filter((record) => !taken.has(record)).reverse();
  return { page, rest: new Map(left.map(({ partition, offset }) => [partition, offset])) };
}
