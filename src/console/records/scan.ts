// Finds the first or last matching records of a topic. The node searches, and this merges what it
// returns by timestamp. A partition is done once one of its matches no longer makes the list, so the
// cost of a live tail depends on the matches that it shows and not on the produce rate.
//
// A live tail searches in rounds, each from the end of the last one. It puts a round's matches above those
// of earlier rounds, whatever their timestamps are.

import { type KeyPath, mergeKeyRecords } from "../../contracts/operations/key_history.ts";
import {
  formatRanges,
  type OffsetRange,
  offsetCountOf,
  parseRanges,
} from "../../contracts/operations/search.ts";
import type { SearchRequest, SearchResponse } from "../../api/http/app.ts";
import { httpRecordsMax } from "../../limits/limits.ts";
import { JsonScanner } from "../../text/json_scanner.ts";
import { ApiError, rawRequest, request } from "../api/request.ts";
import { sum } from "../ui/format.ts";
import { type LogRecord, parseRecord } from "./record.ts";

export interface ScanRequest {
  readonly topic: string;
  readonly isLive: boolean;
  readonly search: SearchRequest & { readonly limit: number };
}

export interface ScanProgress {
  /** In display order: at most `limit` matches, and those that a tail has missed in a pause. */
  records: LogRecord[];
  isDone: boolean;
  /** Matches were dropped to stay within the memory limit. */
  isTruncated: boolean;
  scannedCount: number;
  /** Offsets that are yet to be searched. */
  remainingCount: number;
  /** Offsets that are not searched because they are in or after an open transaction. */
  blockedCount: number;
  /** The search is for a key, and the topic has lost records that it would have examined. */
  isPartial: boolean;
  /** The search is for a key of a keyed topic, and the order of its records is unknown. */
  isUnordered: boolean;
  /** The end offsets by partition, as of the start of the latest round. */
  ends: ReadonlyMap<number, number>;
  /** In a live tail, how far the end offsets have advanced. */
  arrivedCount: number;
  /** In a live tail, the matches that were never shown, and the offsets that were never searched. */
  skippedCount: number;
  /** Records on which the filter expression failed, and the last reason. */
  failedCount: number;
  filterError: string;
  lookup: SearchResponse["lookup"];
  error: Error | null;
}

export function initialProgress(): ScanProgress {
  const counts = {
    scannedCount: 0,
    remainingCount: 0,
    blockedCount: 0,
    isPartial: false,
    isUnordered: false,
    arrivedCount: 0,
    skippedCount: 0,
    failedCount: 0,
  };
  const flags = { isDone: false, isTruncated: false };
  return {
    records: [],
    ends: new Map(),
    filterError: "",
    lookup: undefined,
    error: null,
    ...flags,
    ...counts,
  };
}

/** Total length of the retained records, in characters. */
const retainedLengthMax = 32 * 1024 * 1024;
const refreshMs = 400;
const scanner = new JsonScanner(["records"]);
const decoder = new TextDecoder();

/** The records keep their source text, because JSON.parse rounds numbers. */
export async function searchPage(topic: string, body: SearchRequest, signal: AbortSignal | null) {
  const input = { params: { topic }, body };
  const response = await rawRequest("POST /v1/topics/:topic/search", input, { signal });
  const bytes = new Uint8Array(await response.arrayBuffer());
  const [list = bytes] = scanner.reset(bytes).readFields() ?? [];
  const lines = scanner.reset(list).readElements();
  return {
    page: JSON.parse(decoder.decode(bytes)) as SearchResponse, // proof: the route's schema
    records: lines.map((line) => parseRecord(decoder.decode(line))),
  };
}

/** One search up to the end of the log. */
interface Round {
  readonly limit: number;
  readonly signal: AbortSignal;
  readonly report: () => void;
  matches: LogRecord[];
  foundCount: number;
  /** What was left unsearched, in the partitions whose further matches would not make the list. */
  readonly abandoned: OffsetRange[];
}

export class Scan {
  readonly #request: ScanRequest;
  readonly #progress = initialProgress();
  /** The end offsets by partition, as of the start of the latest round. */
  readonly #lastEnds = new Map<number, number>();
  /** Where the last complete round has ended, and the list after it. */
  #end: string | undefined;
  #earlier: readonly LogRecord[] = [];
  #keyPath: KeyPath | undefined;

  constructor(scan: ScanRequest) {
    this.#request = scan;
  }

  /**
   * Reports errors in the progress. A live tail runs until the signal fires. A later run continues it,
   * and makes room in the list for what has arrived meanwhile.
   */
  async run(onProgress: (progress: ScanProgress) => void, signal: AbortSignal): Promise<void> {
    const { isLive, search } = this.#request;
    const progress = this.#progress;
    const report = () => void (signal.aborted || onProgress({ ...progress }));
    progress.isDone = false;
    try {
      for (let limit = this.#end === undefined ? search.limit : httpRecordsMax; ;) {
        await this.#runRound({ limit, signal, report, matches: [], foundCount: 0, abandoned: [] });
        if (!isLive) break;
        limit = Math.max(search.limit, this.#earlier.length);
        await pause(signal);
      }
    } catch (error) {
      if (signal.aborted) return;
      progress.error = explain(error);
    }
    progress.isDone = true;
    report();
  }

  async #runRound(round: Round): Promise<void> {
    const progress = this.#progress;
    const { from = "earliest", order } = this.#request.search;
    let end: string | undefined;
    for (let ranges: OffsetRange[] | null = null; ranges?.length !== 0;) {
      const position = ranges ? { ranges: formatRanges(ranges) } : { from: this.#end ?? from };
      const page = await this.#searchOnce(round, position);
      this.#keyPath ??= page.keyPath;
      const rest = parseRanges(page.next ?? "");
      const finished = this.#retain(round);
      round.abandoned.push(...rest.filter(({ partition }) => finished.has(partition)));
      ranges = rest.filter(({ partition }) => !finished.has(partition));
      end ??= page.end;
      if (page.end !== undefined) {
        this.#countArrivals(page.end);
        progress.blockedCount = page.blocked ?? 0;
        progress.isPartial ||= page.partial === true;
      }
      // Only the node's count leaves out the gap of a failover.
      progress.remainingCount = Math.min(offsetCountOf(ranges), page.remaining);
      if (this.#request.search.partitioner !== undefined) progress.lookup = page.lookup;
      round.report();
    }
    if (this.#end !== undefined)
      progress.skippedCount +=
        round.foundCount - round.matches.length + offsetCountOf(round.abandoned);
    else if (order === "newest") await this.#searchPastLateRecords(round);
    [this.#end, this.#earlier] = [end ?? this.#end, progress.records];
    round.report();
  }

  /**
   * A partition whose last records have old timestamps looks finished, although newer ones may come
   * before them. The node's time index tells which partitions have such records.
   */
  async #searchPastLateRecords(round: Round): Promise<void> {
    const timeMs = rankByTime(round.matches).at(0)?.timeMs;
    if (round.abandoned.length === 0 || timeMs === undefined) return;
    const from = `time:${new Date(timeMs + 1).toISOString()}`;
    const input = { params: { topic: this.#request.topic }, query: { from, skipOffline: true } };
    const { items } = await request("GET /v1/topics/:topic/offsets", input, round.signal);
    const starts = new Map(items.map(({ partition, offset }) => [partition, offset]));
    for (const { partition, start: first, end: unsearchedEnd } of round.abandoned) {
      const start = Math.max(first, starts.get(partition) ?? unsearchedEnd);
      if (start >= unsearchedEnd) continue;
      const kept = round.matches.findLast((each) => each.partition === partition);
      const end = kept?.offset ?? this.#lastEnds.get(partition) ?? unsearchedEnd;
      const countMax = round.foundCount + round.limit;
      let ranges: string | null = formatRanges([{ partition, start, end }]);
      while (
        ranges !== null &&
        round.foundCount < countMax &&
        lengthOf(round.matches) < 2 * retainedLengthMax
      )
        ranges = (await this.#searchOnce(round, { ranges })).next;
      this.#retain(round);
    }
  }

  #countArrivals(end: string): void {
    for (const pair of end.replace(/@.*/, "").split(",")) {
      const [partition = 0, offset = 0] = pair.split(":").map(Number);
      this.#progress.arrivedCount += offset - (this.#lastEnds.get(partition) ?? offset);
      this.#lastEnds.set(partition, offset);
    }
    this.#progress.ends = this.#lastEnds;
  }

  /** Adds matches to the round. Waits out a quota. A live tail also continues after a failover. */
  async #searchOnce(round: Round, position: SearchRequest): Promise<SearchResponse> {
    const { topic, search, isLive } = this.#request;
    const { limit, signal } = round;
    const progress = this.#progress;
    const body = { ...search, ...position, limit, skipOffline: true, timeoutMs: refreshMs };
    for (; ; await pause(signal)) {
      try {
        const { page, records } = await searchPage(topic, body, signal);
        signal.throwIfAborted();
        round.matches = [...round.matches, ...records];
        round.foundCount += records.length;
        progress.scannedCount += page.scanned;
        progress.failedCount += page.failed?.count ?? 0;
        progress.filterError = page.failed?.reason ?? progress.filterError;
        progress.error = null;
        return page;
      } catch (error) {
        const status = error instanceof ApiError ? error.status : 0;
        if (signal.aborted) throw error;
        if (status !== 429 && (!isLive || (status >= 400 && status < 500))) throw error;
        progress.error = error instanceof Error ? error : null;
        round.report();
      }
    }
  }

  /** Returns the matches in display order. Those of one key of a keyed topic come as a read returns them. */
  #merge(matches: readonly LogRecord[]): LogRecord[] {
    const sign = this.#request.search.order === "newest" ? -1 : 1;
    if (!this.#keyPath?.moves) return merge(matches, sign);
    const stamped = merge(matches, 1).map((record) => ({
      record,
      offset: record.offset,
      erased: record.erased,
      timestamp: Date.parse(record.timestamp ?? "") || 0,
    }));
    const lists = Map.groupBy(stamped, ({ record }) => record.partition);
    const { records, isUnordered } = mergeKeyRecords(lists, this.#keyPath);
    this.#progress.isUnordered ||= isUnordered;
    const oldestFirst = records.map(({ record }) => record);
    return sign === 1 ? oldestFirst : oldestFirst.reverse();
  }

  /** Cuts the list to its limits. Returns the partitions whose further matches would not make it either. */
  #retain(round: Round): Set<number> {
    const progress = this.#progress;
    const { limit } = round;
    const merged = this.#merge(round.matches);
    const all = [...merged, ...this.#earlier];
    let length = 0;
    progress.records = all.filter(
      ({ line }, i) => i === 0 || (i < limit && (length += line.length) <= retainedLengthMax),
    );
    const keptCount = progress.records.length;
    progress.isTruncated = keptCount < limit && (progress.isTruncated || keptCount < all.length);
    round.matches = merged.slice(0, keptCount);
    const out = merged.slice(keptCount === limit ? keptCount - 1 : keptCount);
    return new Set(out.map(({ partition }) => partition));
  }
}

/** The node's text is about a position, which the user has never seen. */
function explain(error: unknown): Error {
  if (!(error instanceof ApiError))
    return error instanceof Error ? error : new Error(String(error));
  if (error.slug !== "topic-recreated") return error;
  const detail =
    "The topic has been deleted or replaced since this view started. Click Refresh to start over.";
  return new ApiError(error.status, error.title, detail, error.slug);
}

async function pause(signal: AbortSignal): Promise<void> {
  await new Promise((resolve) => setTimeout(resolve, refreshMs));
  signal.throwIfAborted();
}

function lengthOf(records: readonly LogRecord[]): number {
  return sum(records, ({ line }) => line.length);
}

/** Oldest first. A record was written after those before it, so it ranks no lower than their timestamps. */
function rankByTime(records: readonly LogRecord[]) {
  const ranked = [...Map.groupBy(records, ({ partition }) => partition).values()].flatMap((all) => {
    const distinct = [...new Map(all.map((record) => [record.offset, record])).values()];
    let timeMs = 0;
    return distinct
      .sort((a, b) => a.offset - b.offset)
      .map((record) => {
        timeMs = Math.max(timeMs, Date.parse(record.timestamp ?? "") || 0);
        return { timeMs, record };
      });
  });
  return ranked.sort((a, b) => a.timeMs - b.timeMs || a.record.partition - b.record.partition);
}

/** Interleaves partitions by timestamp. Each stays in offset order, whatever its timestamps are. */
export function merge(records: readonly LogRecord[], sign: 1 | -1): LogRecord[] {
  const oldestFirst = rankByTime(records).map(({ record }) => record);
  return sign === 1 ? oldestFirst : oldestFirst.reverse();
}
