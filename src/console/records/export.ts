// Exports records as the lines of `pyralog export`. What the table shows is not enough for them: a decoded
// value has lost its encoding, and embedded JSON its line breaks.

import { formatRanges, type OffsetRange } from "../../contracts/operations/search.ts";
import { httpRecordsMax } from "../../limits/limits.ts";
import { formatExportLine } from "../../text/export_line.ts";
import { bytesOf, type LogRecord, type Payload } from "./record.ts";
import { searchPage } from "./scan.ts";
import { hasStatus, request } from "../api/request.ts";
import { ExportedSchemas, type RegisteredSchema } from "../../contracts/log/exported_schemas.ts";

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

/** Reads the records again, without decoding. Omits those that have been deleted meanwhile. */
export async function exportLines(
  topic: string,
  partitionCount: number,
  records: readonly LogRecord[],
): Promise<string[]> {
  const lines = new Map<string, string>();
  const schemas = new ExportedSchemas(topic);
  for (const list of rangeListsOf(records))
    for (let ranges: string | null = formatRanges(list); ranges !== null;) {
      const body = {
        keyFormat: "base64",
        valueFormat: "base64",
        ranges,
        limit: httpRecordsMax,
        isolation: "read_uncommitted",
      } as const;
      const { page, records: found } = await searchPage(topic, body, null);
      for (const id of schemas.newIdsOf(found.map(contentsOf)))
        schemas.set(id, await findSchema(id));
      for (const record of found)
        lines.set(idOf(record), lineOf(topic, partitionCount, record, schemas));
      ranges = page.next;
    }
  return records.flatMap((shown) => lines.get(idOf(shown)) ?? []);
}

/** A user may be allowed to read a record, but not its schema. */
async function findSchema(id: number): Promise<RegisteredSchema | null> {
  const params = { id: `${id}` };
  try {
    const { guid } = await request("GET /registry/schemas/ids/:id", { params });
    const query = { deleted: "true" };
    const subjects = await request("GET /registry/schemas/ids/:id/subjects", { params, query });
    return { guid, subjects };
  } catch (error) {
    if (hasStatus(error, 404) || hasStatus(error, 403)) return null;
    throw error;
  }
}

function contentsOf(record: LogRecord) {
  const stored = (payload: Payload) => (payload.kind === "null" ? null : bytesOf(payload));
  return {
    key: stored(record.key),
    value: stored(record.value),
    headers: record.headers.map(({ key, value }) => ({ key, value: stored(value) })),
    erased: record.erased,
  };
}

function lineOf(
  topic: string,
  partitionCount: number,
  record: LogRecord,
  schemas: ExportedSchemas,
): string {
  const { partition, offset } = record;
  const timestamp = record.timestamp === null ? -1 : Date.parse(record.timestamp);
  const contents = contentsOf(record);
  const head = { topic, partition, partitionCount, offset, timestamp };
  return `${formatExportLine({ ...head, ...schemas.fieldsOf(contents) }, contents)}\n`;
}
