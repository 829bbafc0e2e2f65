// One search request. It fetches batches as its caller and passes them to a worker, so ACLs and the
// consumer quota apply, and the data thread never looks at a record. The node keeps nothing between
// requests: the ranges that remain go back to the client (ADR 86).

import { viewOf } from "../../base/arrays.ts";
import type { Holding } from "../../limits/budget.ts";
import { partitionIndex } from "../../base/ids.ts";
import { decodedBytesMax } from "../../limits/limits.ts";
import type { OffsetRange, Partitioner } from "../../contracts/operations/search.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { batchBaseOffset } from "../../wire/batch.ts";
import type { Isolation } from "../../wire/markers.ts";
import { partitionOfKey } from "../../wire/murmur2.ts";
import { findLastMarker } from "../gateway/key_markers.ts";
import { type FetchedPartition, Poll, readUntilAborted } from "../gateway/poll.ts";
import type { Session } from "../gateway/session.ts";
import { reserve } from "../../server/process/reservations.ts";
import { type SchemaSelection, selectSchemas } from "../schemas/serde.ts";
import type { Formats } from "../../record_codec/record_codec.ts";
import { runScan } from "./record_workers.ts";
import { StepWindow } from "./step_window.ts";
import type { Filter, ScanResult, ScanTask } from "./scan.ts";
import { recordStats } from "../../server/observability/record_stats.ts";
import { countUsed, shiftOffset } from "../../contracts/operations/offset_gaps.ts";

export interface SearchOptions {
  readonly filter: Filter;
  readonly formats: Formats;
  readonly isolation: Isolation | undefined;
  readonly order: "any" | "oldest" | "newest";
  readonly limit: number;
}

/** Small enough that copying it does not delay other clients. */
const fetchBytes = 512 * 1024;
/** The fetched batches and their copy for the worker. */
const stepBytes = 2 * fetchBytes;
/** Only a fetch that has to wait for remote storage or a new leader takes this long. */
const fetchWaitMs = 500;
const schemasMax = 1024;

/** The partitions that producers with this partitioner choose for a key, or chose before the topic grew. */
export function partitionsFor(key: Uint8Array, name: Exclude<Partitioner, "any">, topic: Topic) {
  const counts = [topic.slots.length, ...topic.growths.map(({ fromCount }) => fromCount)];
  return [...new Set(counts.map((count) => partitionFor(key, name, count)))];
}

function partitionFor(key: Uint8Array, name: Exclude<Partitioner, "any">, count: number) {
  if (name === "murmur2") return partitionOfKey(key, count);
  if (name === "crc32") return Bun.hash.crc32(key) % count;
  const hash = key.reduce((sum, byte) => Math.imul(sum ^ byte, 0x01000193), 0x811c9dc5 | 0);
  return Math.abs(hash) % count;
}

/** The result of a local fetch already has its own buffer. */
function transferable(bytes: Uint8Array): Uint8Array {
  return bytes.length === bytes.buffer.byteLength ? bytes : new Uint8Array(bytes);
}

/** The batches at an offset of a range, or else what is left of that range. */
type Fetched =
  | ({ readonly kind: "batches" } & FetchedPartition)
  | { readonly kind: "none"; readonly rest: OffsetRange };

export class Search {
  /** What remains to be searched. The partitions are searched in round robin. */
  readonly ranges: OffsetRange[] = [];
  /** The matches as JSON, in parts that must be joined with commas. */
  readonly parts: Uint8Array<ArrayBuffer>[] = [];
  scanned = 0;
  failed = 0;
  failure = "";
  readonly #session: Session;
  readonly #topic: Topic;
  readonly #options: SearchOptions;
  /** The matches. */
  readonly #memory: Holding;
  /** By partition, the `erasedBelow` of its scans. With a schema, one key can have several stored forms. */
  readonly #erasures = new Map<number, Map<string, number>>();
  #schemas: SchemaSelection | null = null;
  #count = 0;
  #size = 0;
  readonly #window: StepWindow;

  constructor(session: Session, topic: Topic, ranges: OffsetRange[], options: SearchOptions) {
    this.#session = session;
    this.#memory = session.gateway.budgets.background.hold(session.owner);
    this.#topic = topic;
    for (const range of ranges) this.#queue(range);
    this.#options = options;
    const matchesPerStep = Math.ceil(options.limit / Math.max(1, this.ranges.length));
    this.#window = new StepWindow(matchesPerStep, options.order === "any");
  }

  /**
   * Ends when the response is full, when `signal` fires, when memory is short, or after `timeoutMs` and
   * some progress. The time that it waits for memory does not count.
   */
  async run(timeoutMs: number, signal: AbortSignal): Promise<void> {
    const { gateway, owner } = this.#session;
    const reservation = await reserve(gateway.budgets.background, owner, stepBytes, signal);
    if (!reservation.isGranted) return;
    recordStats.searches += 1;
    try {
      await this.#searchUntil(performance.now() + timeoutMs, signal);
    } finally {
      recordStats.searches -= 1;
      this.#memory.resize(0);
      reservation.release();
    }
  }

  async #searchUntil(deadline: number, signal: AbortSignal): Promise<void> {
    const { background } = this.#session.gateway.budgets;
    // Reports an invalid expression even if there are no records.
    if (this.ranges.length === 0 && this.#options.filter.expression !== undefined)
      await this.#scan({ partition: 0, start: 0, end: 0 }, new Uint8Array(0), null);
    for (let range = this.ranges[0]; range !== undefined; range = this.ranges[0]) {
      if (signal.aborted) return;
      if (this.#count >= this.#options.limit || this.#size >= decodedBytesMax) return;
      const rest = await (this.#options.order === "newest"
        ? this.#stepBackward(range, signal)
        : this.#stepForward(range, signal));
      this.ranges.shift();
      this.#queue(rest);
      const isMemoryShort = this.#size > 0 && background.roomFor(this.#session.owner) === 0;
      if (isMemoryShort || performance.now() >= deadline) return;
    }
  }

  /** Steps of a few records each would take long to cross the gap of a failover. */
  #queue({ partition, start, end }: OffsetRange): void {
    const gaps = this.#topic.offsetGapsOf(partition);
    if (countUsed(gaps, start, end) === 0) return;
    this.ranges.push({
      partition,
      start: shiftOffset(gaps, start, 1) - 1,
      end: shiftOffset(gaps, end, -1) + 1,
    });
  }

  /** Searches the start of the range, and returns what remains of it. */
  async #stepForward(range: OffsetRange, signal: AbortSignal): Promise<OffsetRange> {
    const window = { ...range, end: Math.min(range.end, range.start + this.#window.size) };
    while (!signal.aborted) {
      const fetched = await this.#fetch(range, range.start, signal);
      if (fetched.kind === "none") return fetched.rest;
      const result = await this.#scan(window, fetched.records, fetched.aborted);
      if (await this.#hasErased(range, result)) continue;
      this.#accept(result);
      const hasOnlyLoadedSchemas = result.end === range.start && result.missing.length > 0;
      if (!hasOnlyLoadedSchemas) return { ...range, start: result.end };
    }
    return range;
  }

  /**
   * Searches the end of the range, and returns what remains of it. A log can only be read forward, so a
   * window counts only if one fetch and one task cover all of it. Otherwise a shorter one is tried.
   */
  async #stepBackward(range: OffsetRange, signal: AbortSignal): Promise<OffsetRange> {
    let start = Math.max(range.start, range.end - this.#window.size);
    for (let isFirst = true; !signal.aborted; isFirst = false) {
      const fetched = await this.#fetch(range, start, signal);
      if (fetched.kind === "none") return fetched.rest;
      // The first batch is decompressed in any case, so the next step should not need it again.
      if (isFirst && this.#window.isSparse) {
        const batchStart = batchBaseOffset(viewOf(fetched.records), 0);
        start = Math.max(range.start, Math.min(start, batchStart));
      }
      const result = await this.#scan({ ...range, start }, fetched.records, fetched.aborted);
      if (await this.#hasErased(range, result)) continue;
      if (result.end >= range.end) {
        this.#accept(result);
        return { ...range, end: result.start };
      }
      if (fetched.end < range.end) return { ...range, end: fetched.end };
      if (isFirst && result.missing.length > 0) continue;
      this.#window.shrink(result.end - start);
      start = Math.max(result.end, range.end - this.#window.size);
    }
    return range;
  }

  async #fetch(range: OffsetRange, start: number, signal: AbortSignal): Promise<Fetched> {
    const partition = partitionIndex(range.partition);
    const positions = new Map([[partition, start]]);
    const { isolation, filter } = this.#options;
    // Without an index, the leader would examine every record on its data thread.
    const isIndexed =
      filter.decodedKeys === undefined && this.#session.gateway.hasKeyRuns(this.#topic, partition);
    const key = isIndexed ? filter.key : undefined;
    const poll = new Poll(this.#session, this.#topic, positions, fetchBytes, true, isolation, key);
    const [fetched] = await readUntilAborted(poll, signal, () => poll.fetch(fetchWaitMs));
    const clamped = positions.get(partition) ?? start;
    // Retention has deleted the start, or it is beyond the end of the log.
    if (clamped > start) return { kind: "none", rest: { ...range, start: clamped } };
    if (clamped < start) return { kind: "none", rest: { ...range, end: clamped } };
    if (fetched === undefined) return { kind: "none", rest: range };
    if (fetched.records.length === 0)
      return { kind: "none", rest: { ...range, end: Math.min(range.end, fetched.end) } };
    recordStats.bytes += fetched.records.length;
    return { ...fetched, kind: "batches", records: transferable(fetched.records) };
  }

  async #scan(window: OffsetRange, batches: Uint8Array, aborted: ScanTask["aborted"]) {
    const { filter, formats, limit, order } = this.#options;
    const hidesErased = filter.key !== undefined && this.#topic.configs.isErasable;
    const result = await runScan(this.#session, {
      kind: "scan",
      ...window,
      batches,
      aborted,
      filter,
      formats,
      recordsBytesMax: this.#session.gateway.recordsBytesMax,
      schemas: this.#schemas,
      limit: limit - this.#count,
      isNewestFirst: order === "newest",
      erasedBelow: hidesErased ? this.#erasuresOf(window) : undefined,
    });
    recordStats.records += result.scanned;
    if (result.missing.length > 0) {
      const ids = [...new Set([...result.missing, ...(this.#schemas?.ids ?? [])])];
      this.#schemas = await selectSchemas(this.#session, ids.slice(0, schemasMax));
    }
    return result;
  }

  #erasuresOf({ partition }: OffsetRange): Map<string, number> {
    return this.#erasures.getOrInsertComputed(partition, () => new Map());
  }

  /** Looks up the markers of the keys that a step has met first. True if the step must be repeated. */
  async #hasErased(range: OffsetRange, { uncheckedKeys }: ScanResult): Promise<boolean> {
    const from = [partitionIndex(range.partition), range.start] as const;
    const { isolation } = this.#options;
    let hasErased = false;
    for (const [text, first] of uncheckedKeys) {
      const key = Buffer.from(text, "latin1");
      const marker = await findLastMarker(this.#session, this.#topic, key, from, isolation);
      this.#erasuresOf(range).set(text, marker ?? 0);
      hasErased ||= marker !== null && first < marker;
    }
    return hasErased;
  }

  #accept({ body, count, scanned, failed, failure }: ScanResult): void {
    if (count > 0) this.parts.push(body);
    this.#count += count;
    this.#size += body.length;
    this.#memory.resize(this.#size);
    this.scanned += scanned;
    this.failed += failed;
    this.failure = failure || this.failure;
    this.#window.update(count);
  }
}
