// Reads the records of the jobs that one lookup names. They can be anywhere in the log, so a read takes little
// more than one batch, and several reads are in flight.

import { all, type Steps } from "../../../base/steps.ts";
import { RecordPage } from "../select/record_page.ts";
import type { JobsError, OpenedQueue } from "./job_requests.ts";

export type JobRecord = Pick<RecordPage, "digest" | "timestamp" | "key" | "headers" | "payload">;

const readsInFlightMax = 8;
const readsMax = 256;
const runGapMax = 64;
const readBytes = 16 * 1024;

/**
 * Returns the record at each offset, or null where the group has none. It takes the offsets in their order
 * until the records have `bytesMax`, so later ones may be missing.
 */
export function* readJobRecords(
  { reader, tracked, supplies, loaded }: OpenedQueue,
  offsets: readonly number[],
  bytesMax: number,
): Steps<Map<number, JobRecord | null> | JobsError> {
  const records = new Map<number, JobRecord | null>();
  const wanted = new Set(offsets);
  const runs = runsOf(wanted);
  const unread = runs.values();
  const ascending = [...wanted].sort((a, b) => a - b);
  const errors: JobsError[] = [];
  let readCount = 0;
  let bytes = 0;

  /** The page starts at the offset that it was read for. */
  function takeFrom(page: RecordPage): void {
    for (const offset of ascending.slice(ascending.indexOf(page.from))) {
      if (offset >= page.to || (offset > page.from && bytes >= bytesMax)) break;
      if (records.has(offset)) continue;
      while (page.offset < offset) page.next();
      const isFound = page.offset === offset;
      records.set(offset, isFound ? copyOf(page) : null);
      if (isFound) bytes += page.payload().length;
    }
    page.free();
  }

  function* readRun(run: readonly number[]): Steps {
    for (const offset of run) {
      if (readCount >= readsMax || bytes >= bytesMax || errors.length > 0) return;
      if (records.has(offset)) continue;
      readCount += 1;
      const steps = reader.read(offset, readBytes, offset < (tracked?.scanOffset ?? 0));
      if (steps === null) return;
      const page = "code" in steps ? steps : yield* steps;
      if (page instanceof RecordPage) takeFrom(page);
      else if (offset >= supplies.host.partitions.logStartOf(loaded.slot))
        errors.push({ errorCode: page.code, errorMessage: page.message });
    }
  }

  function* readInTurn(): Steps {
    for (const run of unread) yield* readRun(run);
  }

  yield* all(Array.from({ length: Math.min(readsInFlightMax, runs.length) }, readInTurn));
  return errors[0] ?? records;
}

/** Offsets that closely follow each other are likely to share a read, so they are read one after another. */
function runsOf(offsets: Iterable<number>): number[][] {
  const runs: number[][] = [];
  let last = Infinity;
  for (const offset of offsets) {
    if (offset < last || offset > last + runGapMax) runs.push([]);
    runs.at(-1)?.push(offset);
    last = offset;
  }
  return runs;
}

function copyOf(page: RecordPage): JobRecord {
  const { digest, timestamp } = page;
  const key = page.key()?.slice() ?? null;
  const payload = page.payload().slice();
  const headers = payload.subarray(payload.length - page.headers().length);
  return { digest, timestamp, key: () => key, headers: () => headers, payload: () => payload };
}
