// Exports records as NDJSON that an import turns into the same bytes. What the table shows cannot do
// that: a decoded value has lost its encoding, and embedded JSON its line breaks.

import { formatRanges, type OffsetRange } from "../../contracts/operations/search.ts";
import { httpRecordsMax } from "../../limits/limits.ts";
import type { LogRecord, Payload } from "./record.ts";
import { searchPage } from "./scan.ts";

const idOf = ({ partition, offset }: LogRecord) => `${partition}:${offset}`;

/** The runs of consecutive offsets, in lists that have at most one of each partition. */
function rangeListsOf(records: readonly LogRecord[]): OffsetRange[][] {
  const lists: OffsetRange[][] = [];
  for (const [partition, all] of Map.groupBy(records, (each) => each.partition)) {
    const runs: { partition: number; start: number; end: number }[] = [];
    for (const { offset } of all.toSorted((a, b) => a.offset - b.offset)) {
      const last = runs.at(-1);
      if (last?.end === offset) last.end += 1;
      else runs.push({ partition, start: offset, end: offset + 1 });
    }
    for (const [i, run] of runs.entries()) (lists[i] ??= []).push(run);
  }
  return lists;
}

/** Whether what is shown is the stored text. */
function isVerbatim(shown: Payload, stored: Payload): boolean {
  return (
    shown.schemaId === undefined && shown.schemaError === undefined && shown.text === stored.text
  );
}

/** Reads the records again, without decoding. Omits those that have been deleted meanwhile. */
export async function exportLines(topic: string, records: readonly LogRecord[]): Promise<string[]> {
  const stored = new Map<string, LogRecord>();
  const formatOf = (part: "key" | "value") =>
    records.some((each) => each[part].schemaId !== undefined) ? "base64" : "text";
  const formats = { keyFormat: formatOf("key"), valueFormat: formatOf("value") } as const;
  for (const list of rangeListsOf(records))
    for (let ranges: string | null = formatRanges(list); ranges !== null;) {
      const body = {
        ...formats,
        ranges,
        limit: httpRecordsMax,
        isolation: "read_uncommitted" as const,
      };
      const { page, records: found } = await searchPage(topic, body, null);
      for (const record of found) stored.set(idOf(record), record);
      ranges = page.next;
    }
  return records.flatMap((shown) => {
    const exact = stored.get(idOf(shown));
    if (exact === undefined) return [];
    // Embedded JSON is easier to read than the same text in a string.
    const isSame =
      shown.value.kind === "json" &&
      isVerbatim(shown.key, exact.key) &&
      isVerbatim(shown.value, exact.value);
    return `${(isSame ? shown : exact).line}\n`;
  });
}
