// An in-memory model of the storage engine, as the data thread uses it.

import { assert } from "../../../src/base/assert.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import {
  type LeaderEpoch,
  type Offset,
  offset,
  type Slot,
  type LogPosition,
} from "../../../src/base/ids.ts";
import type {
  HeadersOutcome,
  LookupBy,
  OpenedPartition,
  ReadOutcome,
  ReadPart,
  ReadStatus,
  ProducerSnapshotOutcome,
  DigestOutcome,
  UnownedRule,
} from "../../../src/contracts/host/node_contract.ts";
import {
  failedSpanPage,
  type Span,
  type SpanPage,
  type SpanQuery,
} from "../../../src/contracts/log/spans.ts";
import type { BatchOutcome } from "../../../src/contracts/log/replica_batch.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchCrc,
  batchHeaderBytes,
  batchMaxTimestamp,
  stampBatch,
} from "../../../src/wire/batch.ts";
import { PageCache } from "./page_cache.ts";
import { blockOf } from "../../../src/contracts/log/copyset.ts";
import type { VerifiedOffset } from "../../../src/contracts/log/epochs.ts";
import { joinRanges } from "../digest_ranges.ts";
import { Store } from "./store.ts";

interface StoredBatch {
  readonly base: number;
  readonly end: number;
  readonly epoch: number;
  readonly highWatermark: number;
  readonly bytes: Uint8Array;
  readonly view: DataView;
  readonly position: LogPosition;
}

interface Stream {
  /** `topicId/partition`. */
  readonly key: string;
  /** Ordered by base offset, possibly with gaps. */
  batches: StoredBatch[];
  producerSnapshot: { readonly at: Offset; readonly state: Uint8Array } | null;
  fence: number;
  verified: VerifiedOffset;
  logStart: number;
  /** As in the engine, truncation does not lower it. */
  truncatedHighWatermark: number;
}

const noBytes = new Uint8Array(0);
/** Small, so that loading producer state takes several pages. */
const headersPerPage = 3;
const spansPerPage = 8;
const batchesPerRange = 200;
const unverified = { offset: 0, hash: 0 };
const ticksPerMerge = 5;

export class LogStore extends Store {
  readonly streams = new Map<string, Stream>();
  readonly cache = new PageCache();
  readonly #open = new Map<Slot, Stream>();
  /** Like the engine's, they are not stored. */
  readonly #rules = new Map<Slot, readonly UnownedRule[]>();
  /** Changes that a checkpoint stores once the log is durable up to their position. */
  readonly #unlogged = new Map<
    Stream,
    { position: number; verified: VerifiedOffset; highWatermark: number }
  >();
  /** The batches that digests have listed, from the indexes or not. */
  batchesListed = 0;
  #ticks = 0;
  readonly #readBuffers: Uint8Array[] = [];
  /** The base offset of every header that `readHeaders` has returned. */
  readonly headersRead: number[] = [];
  /** Of batches. */
  readBytes = 0;
  writtenBytes = 0;
  /** The batches that merges have dropped. A checker empties the list. */
  readonly dropped: { readonly key: string; readonly base: number }[] = [];

  // Injected faults.
  failsOpens = false;
  failsDeletes = false;
  failsDigests = false;
  /** Every partition reports corruption when it is opened. */
  isCorrupt = false;
  producerSnapshotStatus: ReadStatus = "ok";
  headersStatus: ReadStatus = "ok";

  get keys(): readonly string[] {
    return [...this.streams.keys()];
  }

  override recover(position: number): void {
    super.recover(position);
    this.#open.clear();
    this.#rules.clear();
    this.#unlogged.clear();
    this.headersRead.length = 0;
  }

  /** As if everything staged had been synced, and the process had then crashed. */
  copy(): LogStore {
    const copy = new LogStore(this.ringBytes);
    for (const [key, stream] of this.streams)
      copy.streams.set(key, { ...stream, batches: [...stream.batches] });
    copy.staged = this.staged;
    copy.syncAll();
    return copy;
  }

  streamOf(slot: Slot): Stream {
    const stream = this.#open.get(slot);
    assert(stream !== undefined, "the partition is open");
    return stream;
  }

  /** Replaces fields of a stream, reversibly until the next sync. */
  #update(stream: Stream, changes: Partial<Stream>, payloadBytes = 0): LogPosition {
    const before = { ...stream };
    Object.assign(stream, changes);
    return this.stage(payloadBytes, () => Object.assign(stream, before));
  }

  open(slot: Slot, key: string): OpenedPartition | null {
    if (this.failsOpens) return null;
    const stream = this.streams.get(key) ?? {
      key,
      batches: [],
      producerSnapshot: null,
      fence: 0,
      verified: unverified,
      logStart: 0,
      truncatedHighWatermark: 0,
    };
    this.streams.set(key, stream);
    this.#open.set(slot, stream);
    const { batches, fence, logStart } = stream;
    return {
      logStart: offset(logStart),
      end: offset(Math.max(batches.at(-1)?.end ?? 0, logStart)),
      maxTimestamp: Math.max(-1, ...batches.map(({ view }) => batchMaxTimestamp(view, 0))),
      epoch: Math.max(-1, ...batches.map((batch) => batch.epoch)),
      fence,
      verified: this.isCorrupt ? unverified : stream.verified,
      isCorrupt: this.isCorrupt,
      isIntact: !this.isCorrupt,
      highWatermark: offset(highWatermarkOf(stream)),
    };
  }

  /** A batch that is already stored is not stored again, and keeps its position. */
  append(
    slot: Slot,
    epoch: LeaderEpoch,
    base: Offset,
    count: number,
    highWatermark: Offset,
    sync: boolean,
    batch: Uint8Array,
  ): LogPosition | null {
    const { batches } = this.streamOf(slot);
    let position = this.#find(slot, epoch, base)?.position;
    if (position === undefined) {
      if (batch.byteLength > this.credit) return null;
      const bytes = new Uint8Array(batch);
      const view = new DataView(bytes.buffer);
      stampBatch(view, 0, base, epoch);
      this.writtenBytes += bytes.byteLength;
      this.cache.add(bytes);
      const index = batches.findLastIndex((each) => each.base <= base) + 1;
      position = this.stage(bytes.byteLength, () => batches.splice(index, 1));
      batches.splice(index, 0, {
        base,
        end: base + count,
        epoch,
        highWatermark,
        bytes,
        view,
        position,
      });
    }
    if (sync) this.requestSync();
    return position;
  }

  #find(slot: Slot, epoch: LeaderEpoch, base: Offset): StoredBatch | undefined {
    return this.streamOf(slot).batches.findLast(
      (each) => each.epoch === epoch && each.base === base,
    );
  }

  fence(slot: Slot, epoch: LeaderEpoch): LogPosition {
    const stream = this.streamOf(slot);
    const position = this.#update(stream, { fence: Math.max(stream.fence, epoch) });
    this.requestSync();
    return position;
  }

  setVerified(slot: Slot, epoch: LeaderEpoch, verified: VerifiedOffset): void {
    const stream = this.streamOf(slot);
    const highWatermark = stream.batches.at(-1)?.epoch === epoch ? verified.offset : 0;
    this.#unlogged.set(stream, { position: this.staged, verified, highWatermark });
  }

  #checkpoint(): void {
    for (const [stream, { position, verified, highWatermark }] of this.#unlogged) {
      if (position > this.durable) continue;
      stream.verified = verified;
      stream.truncatedHighWatermark = Math.max(stream.truncatedHighWatermark, highWatermark);
      this.#unlogged.delete(stream);
    }
  }

  writeProducerSnapshot(slot: Slot, at: Offset, state: Uint8Array): void {
    const producerSnapshot = { at, state: new Uint8Array(state) };
    this.#update(this.streamOf(slot), { producerSnapshot }, state.byteLength);
  }

  /** Deletes the batches of `epoch` and older epochs that start at or after `from`. */
  truncate(slot: Slot, epoch: LeaderEpoch, from: Offset): void {
    const stream = this.streamOf(slot);
    const batches = stream.batches.filter((each) => each.epoch > epoch || each.base < from);
    if (batches.length < stream.batches.length)
      this.#update(stream, { batches, truncatedHighWatermark: highWatermarkOf(stream) });
  }

  trim(slot: Slot, logStart: Offset): void {
    const stream = this.streamOf(slot);
    if (logStart <= stream.logStart) return;
    this.#update(stream, { logStart, batches: stream.batches.filter(({ end }) => end > logStart) });
  }

  /** A fault: silently loses the batches that end at or before `end`. */
  lose(slot: Slot, end: number): void {
    const stream = this.streamOf(slot);
    stream.batches = stream.batches.filter((batch) => batch.end > end);
  }

  disown(slot: Slot, rule: UnownedRule): void {
    this.#rules.set(slot, [...(this.#rules.get(slot) ?? []), rule]);
  }

  ownAll(slot: Slot): void {
    this.#rules.delete(slot);
  }

  /** Drops the unowned batches that are synced. A crash can bring them back. */
  #merge(): void {
    for (const [slot, rules] of this.#rules) {
      const stream = this.streamOf(slot);
      const isDropped = ({ base, position }: StoredBatch): boolean =>
        position <= this.durable && rules.some((rule) => isUnowned(rule, base));
      const dropped = stream.batches.filter(isDropped);
      if (dropped.length === 0) continue;
      for (const { base } of dropped) this.dropped.push({ key: stream.key, base });
      const batches = stream.batches.filter((batch) => !isDropped(batch));
      this.#update(stream, { batches, truncatedHighWatermark: highWatermarkOf(stream) });
    }
  }

  remove(slot: Slot): void {
    this.ownAll(slot);
    const stream = this.#open.get(slot);
    this.#open.delete(slot);
    if (stream !== undefined) this.#delete(stream);
  }

  /** Runs in every tick. */
  sweep(isAssigned: (key: string) => boolean): void {
    this.#ticks += 1;
    this.#checkpoint();
    if (this.#ticks % ticksPerMerge === 0) this.#merge();
    if (this.streams.size === this.#open.size) return;
    for (const stream of this.streams.values()) if (!isAssigned(stream.key)) this.#delete(stream);
  }

  #delete(stream: Stream): void {
    if (this.failsDeletes) return;
    this.streams.delete(stream.key);
    this.stage(0, () => this.streams.set(stream.key, stream));
  }

  bytesOf(slot: Slot): number {
    return this.streamOf(slot).batches.reduce((sum, batch) => sum + batch.bytes.byteLength, 0);
  }

  // Reads complete asynchronously, so they fail if the partition was removed in the meantime.

  digest(
    slot: Slot,
    epoch: LeaderEpoch,
    from: Offset,
    to: Offset,
    level: "os" | "fsync",
    shift: number,
  ): DigestOutcome {
    const stream = this.#open.get(slot);
    if (stream === undefined) return { digest: null, isConclusive: false };
    if (this.failsDigests)
      return { digest: new Float64Array(0), isConclusive: false, hasReadError: true };
    const limit = level === "os" ? this.written : this.durable;
    const batches = stream.batches.filter(
      (each) =>
        (epoch === 0 || each.epoch === epoch) &&
        each.base >= from &&
        each.base < to &&
        each.position <= limit,
    );
    this.batchesListed += batches.length;
    // The engine reads a run that crosses the end of a block or of the range.
    this.#charge(
      batches.filter(
        ({ base, end }) =>
          shift === 0 || end > to || blockOf(shift, base) !== blockOf(shift, end - 1),
      ),
    );
    const digest = batches.flatMap(({ base, end, view }) => [base, end - base, batchCrc(view, 0)]);
    return {
      digest: joinRanges(Float64Array.from(digest), shift, batchesPerRange),
      isConclusive: true,
    };
  }

  readBatch(slot: Slot, epoch: LeaderEpoch, base: Offset): BatchOutcome {
    if (!this.#open.has(slot)) return { kind: "failed" };
    const batch = this.#find(slot, epoch, base);
    if (batch === undefined) return { kind: "absent" };
    this.#charge([batch]);
    return found(this.#buffer([batch.bytes]), batch.end);
  }

  readBatches(slot: Slot, from: Offset, limit: Offset, bytesMax: number): BatchOutcome {
    const { status, records, nextOffset } = this.read(
      { slot, offset: from, limit, bytesMax },
      bytesMax,
      true,
    );
    if (records.byteLength > 0) return found(records, nextOffset);
    return { kind: status === "absent" || status === "out-of-range" ? "absent" : "failed" };
  }

  readParts(parts: readonly ReadPart[], bytesMax: number): ReadOutcome[] {
    let bytesLeft = bytesMax;
    return parts.map((part, index) => {
      const outcome = this.read(part, Math.min(part.bytesMax, bytesLeft), index === 0);
      bytesLeft -= outcome.records.byteLength;
      return outcome;
    });
  }

  /** Reads contiguous batches. The first part of a request gets one batch even if it is too large. */
  read(part: ReadPart, bytesMax: number, isFirst: boolean): ReadOutcome {
    const stream = this.#open.get(part.slot);
    if (stream === undefined || part.offset < stream.logStart) {
      const status = stream === undefined ? "failed" : "out-of-range";
      return { status, records: noBytes, nextOffset: part.offset };
    }
    const chunks: Uint8Array[] = [];
    let status: ReadStatus = "absent";
    let bytes = 0;
    let nextOffset = part.offset;
    for (const batch of stream.batches) {
      if (batch.end <= part.offset) continue;
      if (batch.base >= part.limit || batch.base > nextOffset) break;
      status = "ok";
      bytes += batch.bytes.byteLength;
      if (batch.end > part.limit || (bytes > bytesMax && !(isFirst && chunks.length === 0))) break;
      this.#charge([batch]);
      chunks.push(batch.bytes);
      nextOffset = offset(batch.end);
    }
    return { status, records: this.#buffer(chunks), nextOffset };
  }

  readProducerSnapshot(slot: Slot): ProducerSnapshotOutcome {
    const snapshot = this.#open.get(slot)?.producerSnapshot;
    const status = snapshot === undefined ? "failed" : this.producerSnapshotStatus;
    if (status === "ok" && snapshot)
      return { status, at: snapshot.at, state: this.#buffer([snapshot.state]) };
    return { status: status === "ok" ? "absent" : status, at: offset(0), state: noBytes };
  }

  readHeaders(slot: Slot, from: Offset, limit: Offset): HeadersOutcome {
    const stream = this.#open.get(slot);
    const status = stream === undefined ? "failed" : this.headersStatus;
    if (stream === undefined || status !== "ok")
      return { status, headers: noBytes, nextOffset: status === "corrupt" ? limit : from };
    if (from < stream.logStart)
      return { status: "out-of-range", headers: noBytes, nextOffset: from };
    const page = stream.batches
      .filter(({ base, end }) => base >= from && end <= limit)
      .slice(0, headersPerPage);
    this.#charge(page);
    this.headersRead.push(...page.map(({ base }) => base));
    const headers = this.#buffer(
      page.map(({ bytes, view }) =>
        batchAttributes(view, 0) & Attribute.control ? bytes : bytes.subarray(0, batchHeaderBytes),
      ),
    );
    return { status, headers, nextOffset: offset(page[headersPerPage - 1]?.end ?? limit) };
  }

  /** Each batch is one index entry, and no segment is ever sealed. */
  readSpans({ slot, from, limit, stopTimestamp, bytesMax, shift }: SpanQuery): SpanPage {
    const stream = this.#open.get(slot);
    if (stream === undefined) return failedSpanPage;
    const spans: Span[] = [];
    let next: number = limit;
    for (const { base, epoch, view, ...batch } of stream.batches) {
      const start = Math.max(base, from);
      const end = Math.min(batch.end, limit);
      if (start >= Math.min(end, next)) continue;
      const bytes = start === base && end === batch.end ? view.byteLength : 0;
      const timestamp = Math.max(-1, batchMaxTimestamp(view, 0));
      const last = spans.at(-1);
      const canJoin =
        last?.end === start &&
        last.epoch === epoch &&
        last.start > from &&
        timestamp < stopTimestamp &&
        last.timestamp < 0 === timestamp < 0 &&
        last.bytes + bytes <= bytesMax &&
        Math.floor(last.start / 2 ** shift) === Math.floor(start / 2 ** shift);
      if (canJoin) {
        const joined = {
          end,
          bytes: last.bytes + bytes,
          timestamp: Math.max(last.timestamp, timestamp),
        };
        Object.assign(last, joined);
      } else spans.push({ start, end, epoch, bytes, timestamp });
      if (timestamp >= stopTimestamp || spans.length >= spansPerPage) next = Math.min(next, end);
    }
    return { spans: Float64Array.from(spans.flatMap((span) => Object.values(span))), next };
  }

  lookup(slot: Slot, by: LookupBy, value: number, from: Offset, limit: Offset): ReadOutcome {
    const batches = this.#open.get(slot)?.batches.filter(({ end }) => end > from && end <= limit);
    if (batches === undefined) return { status: "failed", records: noBytes, nextOffset: from };
    const timestamps = batches.map(({ view }) => batchMaxTimestamp(view, 0));
    const target = by === "timestamp" ? value : Math.max(...timestamps);
    const batch = batches[timestamps.findIndex((timestamp) => timestamp >= target)];
    if (batch !== undefined) this.#charge([batch]);
    return { status: "ok", records: batch?.bytes ?? noBytes, nextOffset: offset(batch?.end ?? 0) };
  }

  /** For the batches of which the engine reads any part. What its indexes provide is free. */
  #charge(batches: readonly StoredBatch[]): void {
    for (const { bytes } of batches) this.cache.read(bytes);
  }

  #buffer(chunks: readonly Uint8Array[]): Uint8Array {
    if (chunks.length === 0) return noBytes;
    const buffer = new Uint8Array(Buffer.concat(chunks));
    this.#readBuffers.push(buffer);
    this.readBytes += buffer.byteLength;
    return buffer;
  }

  /** Read buffers are valid for one step. Overwriting them exposes code that keeps one longer. */
  poisonReadBuffers(): void {
    while (this.#readBuffers.length > 0) this.#readBuffers.pop()?.fill(0xdb);
  }
}

function isUnowned({ start, end, salt, shift, isForeign }: UnownedRule, base: number): boolean {
  const copyset = (Math.floor(base / 2 ** shift) + salt) % isForeign.length;
  return base >= start && base < end && isForeign[copyset] === 1;
}

function highWatermarkOf({ batches, truncatedHighWatermark }: Stream): number {
  return Math.max(truncatedHighWatermark, ...batches.map((batch) => batch.highWatermark));
}

function found(batch: Uint8Array, end: number): BatchOutcome {
  const view = new DataView(batch.buffer);
  const base = offset(batchBaseOffset(view, 0));
  return { kind: "ok", replica: { base, count: end - base, checksum: batchCrc(view, 0), batch } };
}
