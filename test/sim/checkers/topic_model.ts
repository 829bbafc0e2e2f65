// What clients have observed of a topic. Workloads report every response, and the model throws as
// soon as two observations conflict. Record values are unique, so a value identifies its record.

import { batchBaseOffset, batchBytes } from "../../../src/wire/batch.ts";
import { type NewRecord, readBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import type { Scenario } from "../scenario.ts";
import { fail } from "../violation.ts";

const decoder = new TextDecoder();
const encoder = new TextEncoder();

/** What a value stands for in a compacted topic. Keys fall out of use, so some stay deleted. */
export function keyedRecordOf(value: string): { key: string; isTombstone: boolean } {
  const hash = Bun.hash.xxHash32(value);
  const key = `k${(hash % 8) + Math.floor(Number.parseInt(value, 10) / 20)}`;
  return { key, isTombstone: hash % 3 === 0 };
}

/** A ListOffsets request by time, which had to consider at least the offsets in [from, to). */
interface Lookup {
  readonly query: number | "max";
  /** Both are -1 if no record matches. */
  readonly found: { readonly offset: number; readonly timestamp: number };
  readonly from: number;
  readonly to: number;
}

export class TopicModel {
  readonly name: string;
  readonly partitions: readonly PartitionModel[];
  readonly isCompacted: boolean;
  /** Set after deletion, which stops the topic's clients. */
  isDeleted = false;
  isTiered = false;

  constructor(
    scenario: Scenario,
    name: string,
    partitionCount: number,
    { isCompacted = false } = {},
  ) {
    this.isCompacted = isCompacted;
    this.name = name;
    this.partitions = Array.from(
      { length: partitionCount },
      (_, index) => new PartitionModel(scenario, this, index),
    );
  }
}

export class PartitionModel {
  readonly topic: TopicModel;
  readonly index: number;
  readonly #scenario: Scenario;
  /** The producer id (-1 if not idempotent) and timestamp of every value sent. */
  readonly #sent = new Map<string, { readonly producerId: number; readonly timestamp: number }>();
  /** They are checked again at the end, when more offsets are known. */
  readonly #lookups: Lookup[] = [];
  /** The value that was acknowledged or read at each offset. */
  readonly #values = new Map<number, string>();
  /** The highest that any client has seen. */
  highWatermark = 0;
  /** The highest log start offset that DeleteRecords has acknowledged. */
  logStart = 0;
  /** The highest offset sent in a DeleteRecords request. */
  requestedLogStart = 0;
  /**
   * The highest trim whose producer snapshot a new leader may lack. That leader may not recognize the
   * retry of a batch below it (docs/reference/known_limits.md).
   */
  forgottenTo = 0;

  constructor(scenario: Scenario, topic: TopicModel, index: number) {
    this.#scenario = scenario;
    this.topic = topic;
    this.index = index;
  }

  get name(): string {
    return `${this.topic.name}/${this.index}`;
  }

  check(condition: boolean, describe: () => string): void {
    this.#scenario.checkDurable(condition, () => `${this.name}: ${describe()}`);
  }

  /** A tombstone carries its identifying value in a header. */
  recordOf(text: string, timestamp: number): NewRecord {
    const value = encoder.encode(text);
    const hasKey = this.topic.isCompacted || this.#scenario.parameters.keyReads === 1;
    if (!hasKey) return { key: null, value, timestamp };
    const { key, isTombstone } = keyedRecordOf(text);
    const record = { key: encoder.encode(key), value, timestamp };
    return isTombstone && this.topic.isCompacted
      ? { ...record, value: null, headers: [{ key: "id", value }] }
      : record;
  }

  valueAt(offset: number): string | undefined {
    return this.#values.get(offset);
  }

  /** Each value starts with a number, which increases in the order of sending. */
  onSend(values: readonly string[], producerId: number, timestamp: number): void {
    for (const value of values) this.#sent.set(value, { producerId, timestamp });
  }

  onAcknowledge(values: readonly string[], baseOffset: number): void {
    for (const [i, value] of values.entries()) this.#observe(baseOffset + i, value);
    this.highWatermark = Math.max(this.highWatermark, baseOffset + values.length);
    this.#scenario.count("recordsAcknowledged", values.length);
  }

  #observe(offset: number, value: string): void {
    if (!this.#sent.has(value)) fail(`${this.name}: "${value}" at offset ${offset} was never sent`);
    const previous = this.#values.get(offset) ?? value;
    this.check(
      previous === value,
      () => `offset ${offset} changed from "${previous}" to "${value}"`,
    );
    this.#values.set(offset, value);
  }

  /** `before` is the lowest high watermark that the node may report. */
  onHighWatermark(highWatermark: number, before: number): void {
    this.check(
      highWatermark >= before,
      () => `the high watermark fell from ${before} to ${highWatermark}`,
    );
    this.highWatermark = Math.max(this.highWatermark, highWatermark);
  }

  /** Checks a successful Fetch response, and returns the next offset to fetch. */
  onFetch(
    fetchOffset: number,
    response: { records: Uint8Array | null; highWatermark: number; logStartOffset: number },
    received?: Set<number>,
  ): number {
    const { highWatermark, logStartOffset } = response;
    if (logStartOffset > this.requestedLogStart)
      fail(`${this.name}: the log start moved to ${logStartOffset} without a request`);
    const bytes = response.records ?? new Uint8Array(0);
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    let next = fetchOffset;
    for (let position = 0; position < bytes.byteLength; position += batchBytes(view, position)) {
      const records = readBatch(bytes, position);
      if (isRejected(records)) fail(`${this.name}: fetched a malformed batch`);
      this.#scenario.count("recordsFetched", records.length);
      if (records.length === 0 && this.topic.isCompacted)
        next = batchBaseOffset(view, position) + 1;
      for (const { offset, value, headers } of records) {
        if (offset >= highWatermark)
          fail(`${this.name}: fetched offset ${offset} above the high watermark`);
        this.#observe(offset, decoder.decode(value ?? headers[0]?.value ?? undefined));
        if (offset < fetchOffset) continue;
        received?.add(offset);
        this.check(
          this.topic.isCompacted ? offset >= next : offset === next,
          () => `fetched offset ${offset} instead of ${next}`,
        );
        next = offset + 1;
      }
    }
    return next;
  }

  onLookup(lookup: Lookup): void {
    this.#scenario.count("lookupsChecked");
    this.#lookups.push(lookup);
    // Only the full history shows which records compaction must have kept.
    if (!this.topic.isCompacted) this.#checkLookup(lookup, () => true);
  }

  #checkLookup({ query, found, from, to }: Lookup, isKept: (offset: number) => boolean): void {
    const timestampAt = (offset: number) =>
      this.#sent.get(this.#values.get(offset) ?? "")?.timestamp;
    const describe = `ListOffsets for timestamp ${query} returned offset ${found.offset}`;
    const timestampMin = query === "max" ? found.timestamp : query;
    const actual = timestampAt(found.offset) ?? found.timestamp;
    this.check(
      found.offset < 0 || (actual === found.timestamp && actual >= timestampMin),
      () => `${describe} with timestamp ${found.timestamp}, and its record has ${actual}`,
    );
    for (let offset = from; offset < Math.max(to, found.offset); offset += 1) {
      const timestamp = timestampAt(offset) ?? -Infinity;
      const isBetter =
        found.offset < 0 || offset < found.offset
          ? timestamp >= timestampMin
          : query === "max" && timestamp > timestampMin;
      if (isBetter) this.check(!isKept(offset), () => `${describe} instead of ${offset}`);
    }
  }

  /** True if these values could have been stored at or after `from`, and below `forgottenTo`. */
  mayHaveForgotten(values: readonly string[], from: number): boolean {
    for (let base = from; base + values.length <= this.forgottenTo; base += 1)
      if (values.every((value, i) => (this.#values.get(base + i) ?? value) === value)) return true;
    return false;
  }

  /** Checks the final log, after every offset in [start, end) has been fetched. */
  verify(start: number, end: number): void {
    this.check(
      start >= this.logStart,
      () => `the log start fell from ${this.logStart} to ${start}`,
    );
    this.check(start <= this.requestedLogStart, () => `offsets below ${start} were lost`);
    this.check(
      end >= this.highWatermark,
      () => `offsets ${end} to ${this.highWatermark} were lost`,
    );
    const lastNumbers = new Map<number, number>();
    const latestByKey = new Map<string, number>();
    for (let offset = 0; offset < end; offset += 1) {
      const value = this.#values.get(offset) ?? "";
      const { key, isTombstone } = keyedRecordOf(value);
      latestByKey.set(key, isTombstone ? -1 : offset);
      const producerId = this.#sent.get(value)?.producerId ?? -1;
      if (producerId < 0 || offset < this.forgottenTo) continue;
      const number = Number.parseInt(value, 10);
      const last = lastNumbers.get(producerId) ?? -1;
      this.check(
        number > last,
        () =>
          `duplicate or reordered record at offset ${offset}: producer ${producerId}, record ${number} after ${last}`,
      );
      lastNumbers.set(producerId, number);
    }
    const kept = new Set(latestByKey.values());
    for (const lookup of this.#lookups)
      this.#checkLookup(lookup, (offset) => !this.topic.isCompacted || kept.has(offset));
  }
}
