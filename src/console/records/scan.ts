// Searches a topic for the first or last matching records. Partitions are read separately and merged
// by timestamp. Without a filter, a live tail skips records that would scroll by unseen, so its cost
// does not depend on the produce rate.

import { httpRecordsMax } from "../../base/limits.ts";
import { ApiError, rawRequest, request } from "../api/request.ts";
import { sum } from "../ui/format.ts";
import { compileFilter } from "./filter.ts";
import { type LogRecord, parseRecord } from "./record.ts";
import { initialProgress, type ScanProgress, type ScanRequest } from "./scan_contract.ts";

/** Total length of the retained records, in characters. */
const retainedLengthMax = 32 * 1024 * 1024;
const refreshMs = 400;
const searchPageSize = httpRecordsMax / 5;
/** Offsets that a filtered tail reads before it checks the end of the log again. */
const roundSize = 20_000;
/** Leaves some of the browser's six connections to the rest of the page. */
const concurrency = 3;

/** By partition. */
type Offsets = Map<number, number>;

export class Scan {
  readonly #request: ScanRequest;
  readonly #report: (progress: ScanProgress) => void;
  readonly #progress = initialProgress();
  readonly #isNewestFirst: boolean;
  #matches: (record: LogRecord) => boolean = () => true;
  #reportedAt = performance.now();

  constructor(scanRequest: ScanRequest, report: (progress: ScanProgress) => void) {
    this.#request = scanRequest;
    this.#report = report;
    this.#isNewestFirst = scanRequest.from === "newest" || scanRequest.from === "live";
  }

  /** Reports errors in the progress. A live tail runs until its worker is terminated. */
  async run(): Promise<void> {
    const { from, at, filter, isExpression } = this.#request;
    try {
      this.#matches = compileFilter(filter, isExpression);
      const [starts, ends] = await Promise.all([
        this.#resolve(from === "time" ? `time:${at}` : "earliest"),
        this.#resolve("latest"),
      ]);
      await forEachPartition(ends, async (partition, end) => {
        const start = Math.max(starts.get(partition) ?? 0, from === "offset" ? Number(at) || 0 : 0);
        const { limit } = this.#request;
        if (from === "live") await this.#read(partition, Math.max(start, end - limit), end);
        else if (from === "newest") await this.#readBackward(partition, start, end);
        else await this.#read(partition, start, end);
      });
      if (from === "live") await this.#tail(ends);
    } catch (error) {
      this.#setError(error);
    }
    this.#report({ ...this.#progress, isDone: true });
  }

  async #resolve(from: string): Promise<Offsets> {
    const { topic, partition, isolation } = this.#request;
    const query = { from, isolation, skipOffline: true, ...(partition !== null && { partition }) };
    const { items } = await request("GET /v1/topics/:topic/offsets", { params: { topic }, query });
    return new Map(items.map((each) => [each.partition, each.offset]));
  }

  async #tail(positions: Offsets): Promise<never> {
    const first = new Map(positions);
    const progress = this.#progress;
    for (;;) {
      this.#flush();
      if (progress.behindCount === 0 || progress.error !== null)
        await new Promise((resolve) => setTimeout(resolve, refreshMs));
      try {
        const ends = await this.#resolve("latest");
        progress.arrivedCount = sum(distances(first, ends), Number);
        await this.#advance(positions, ends);
        progress.error = null;
      } catch (error) {
        // The tail continues after a failover.
        if (error instanceof ApiError && error.status >= 400 && error.status < 429) throw error;
        this.#setError(error);
      }
    }
  }

  /** With a filter, a round is bounded, so that all partitions advance and the lag stays current. */
  async #advance(positions: Offsets, ends: Offsets): Promise<void> {
    const isFiltered = this.#request.filter !== "";
    const step = isFiltered ? Math.max(searchPageSize, Math.ceil(roundSize / ends.size)) : Infinity;
    const lags = distances(positions, ends);
    this.#progress.behindCount = lags.some((lag) => lag > step) ? sum(lags, Number) : 0;
    if (this.#progress.behindCount > 0) this.#flush();
    await forEachPartition(ends, async (partition, logEnd) => {
      const start = positions.get(partition) ?? 0;
      const end = Math.min(logEnd, start + step);
      if (isFiltered) await this.#read(partition, start, end);
      else await this.#readBackward(partition, start, end);
      positions.set(partition, end);
    });
  }

  /** The log can only be read forward, so this reads growing windows from the end. */
  async #readBackward(partition: number, start: number, end: number): Promise<void> {
    let size = this.#request.limit;
    for (let to = end, found = 0; to > start && found < this.#request.limit; size *= 2) {
      const from = Math.max(start, to - size);
      found += await this.#read(partition, from, to);
      to = from;
    }
  }

  /** Reads [start, end) and returns the number of matches. A forward scan stops at the limit. */
  async #read(partition: number, start: number, end: number): Promise<number> {
    const { topic, format, isolation, limit, filter } = this.#request;
    let found = 0;
    for (let at = start; at < end && (this.#isNewestFirst || found < limit); ) {
      const query = {
        ...{ partition, isolation, keyFormat: format, valueFormat: format, clamp: true },
        from: `offset:${at}`,
        limit: Math.min(end - at, filter === "" ? limit : searchPageSize),
      };
      const response = await rawRequest(
        "GET /v1/topics/:topic/records",
        { params: { topic }, query },
        { headers: { accept: "application/x-ndjson" } },
      );
      const lines = (await response.text()).split("\n").slice(0, -1);
      const matches = lines
        .map(parseRecord)
        .filter((each) => each.offset < end && this.#test(each));
      found += matches.length;
      this.#retain(matches);
      const next = Number(response.headers.get("pyralog-next")?.split(":")[1]);
      if (!(next > at)) break;
      at = next;
    }
    return found;
  }

  #test(record: LogRecord): boolean {
    this.#progress.scannedCount += 1;
    try {
      return this.#matches(record);
    } catch (error) {
      this.#progress.failedCount += 1;
      this.#progress.filterError = messageOf(error).split("\n")[0] ?? "";
      return false;
    }
  }

  #retain(matches: readonly LogRecord[]): void {
    const progress = this.#progress;
    const { limit } = this.#request;
    // A line is a slice of its whole response, which cloning releases.
    const added = structuredClone(
      this.#isNewestFirst ? matches.slice(-limit) : matches.slice(0, limit),
    );
    let length = 0;
    const merged = merge([...progress.records, ...added], this.#isNewestFirst ? -1 : 1, limit);
    progress.records = merged.filter(
      ({ line }, i) => (length += line.length) <= retainedLengthMax || i === 0,
    );
    progress.isTruncated =
      progress.records.length < merged.length || (progress.isTruncated && merged.length < limit);
    if (performance.now() - this.#reportedAt > 2 * refreshMs) this.#flush();
  }

  #flush(): void {
    this.#reportedAt = performance.now();
    this.#report(this.#progress);
  }

  #setError(error: unknown): void {
    const { status, title } =
      error instanceof ApiError ? error : { status: 0, title: "The search failed" };
    this.#progress.error = { status, title, detail: messageOf(error) };
  }
}

function distances(from: Offsets, to: Offsets): number[] {
  return [...to].map(([partition, offset]) => Math.max(0, offset - (from.get(partition) ?? 0)));
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** Interleaves partitions by timestamp. Each stays in offset order, whatever its timestamps are. */
export function merge(records: readonly LogRecord[], sign: 1 | -1, limit: number): LogRecord[] {
  const keyed = [...Map.groupBy(records, ({ partition }) => partition).values()].flatMap((all) => {
    const distinct = [...new Map(all.map((record) => [record.offset, record])).values()];
    let key = Number.NEGATIVE_INFINITY;
    return distinct
      .sort((a, b) => sign * (a.offset - b.offset))
      .map((record) => {
        key = Math.max(key, sign * (Date.parse(record.timestamp ?? "") || 0));
        return { key, record };
      });
  });
  keyed.sort((a, b) => a.key - b.key || a.record.partition - b.record.partition);
  return keyed.slice(0, limit).map(({ record }) => record);
}

async function forEachPartition(
  offsets: Offsets,
  visit: (partition: number, offset: number) => Promise<void>,
): Promise<void> {
  const queue = offsets.entries();
  const lanes = Array.from({ length: concurrency }, async () => {
    for (const [partition, offset] of queue) await visit(partition, offset);
  });
  // No read may outlive a failure, because the caller starts over.
  await Promise.allSettled(lanes);
  await Promise.all(lanes);
}
