// Orders the records that several partitions have of one key, which happens once a topic has grown.

import { elementAt } from "../../base/arrays.ts";
import { homeLast, mergeByTime } from "../../contracts/operations/keys.ts";
import { forEachRecord, Page } from "../../record_codec/record_codec.ts";

/**
 * `found` has each partition's next records. Returns those that no unread record can precede, oldest
 * first, and the offset of each partition's first record that is left out.
 */
export function orderByTime(
  found: Page,
  partitions: Iterable<number>,
  home: number,
  hasMore: (partition: number) => boolean,
  countMax: number,
): { readonly page: Page; readonly rest: ReadonlyMap<number, number> } {
  // Each part of the copy is one record.
  const { parts } = found.filter(() => true);
  const records: (Parameters<Page["add"]>[1] &
    Record<"partition" | "offset" | "timestamp", number>)[] = [];
  forEachRecord(parts, ({ offset, timestamp, headerCount }, part) =>
    records.push({ ...part, offset, timestamp, headerCount }),
  );
  const byPartition = Map.groupBy(records, ({ partition }) => partition);
  const sorted = homeLast(partitions, home);
  const lists = sorted.map((partition) => byPartition.get(partition) ?? []);
  const taken = new Set(
    mergeByTime(lists, (i) => hasMore(elementAt(sorted, i))).slice(0, countMax),
  );
  const page = new Page();
  for (const record of taken) page.add(record.partition, record);
  const left = records.filter((record) => !taken.has(record)).reverse();
  return { page, rest: new Map(left.map(({ partition, offset }) => [partition, offset])) };
}
