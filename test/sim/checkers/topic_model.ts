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
  /** The producer id (-1 if not idempotent) and sequence number of every value sent. */
  readonly #sent = new Map<string, { readonly producerId: number; readonly sequence: number }>();
  /** The value that was acknowledged or read at each offset. */
  readonly #values = new Map<number, string>();
  /** The highest that any client has seen. */
  highWatermark = 0;
  /** The highest log start offset that DeleteRecords has acknowledged. */
  logStart = 0;
  /** The highest offset sent in a DeleteRecords request. */
  requestedLogStart = 0;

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
    if (!this.topic.isCompacted) return { key: null, value, timestamp };
    const { key, isTombstone } = keyedRecordOf(text);
    const record = { key: encoder.encode(key), value, timestamp };
    return isTombstone ? { ...record, value: null, headers: [{ key: "id", value }] } : record;
  }

  valueAt(offset: number): string | undefined {
    return this.#values.get(offset);
  }

  onSend(values: readonly string[], producerId: number, baseSequence: number): void {
    for (const [i, value] of values.entries())
      this.#sent.set(value, { producerId, sequence: baseSequence + i });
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

  /** `before` is this model's high watermark when the request was sent. */
  onHighWatermark(highWatermark: number, before: number): void {
    this.check(
      highWatermark >= before || this.#scenario.allowsStaleReads,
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

  /** True if these values could have been stored at or after `from` and deleted since. */
  mayHaveDeleted(values: readonly string[], from: number): boolean {
    for (let base = from; base + values.length <= this.requestedLogStart; base += 1)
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
    const lastSequences = new Map<number, number>();
    for (let offset = start; offset < end; offset += 1) {
      const record = this.#sent.get(this.#values.get(offset) ?? "");
      if (record === undefined || record.producerId < 0) continue;
      const { producerId, sequence } = record;
      const last = lastSequences.get(producerId) ?? -1;
      this.check(
        sequence > last,
        () =>
          `duplicate or reordered record at offset ${offset}: producer ${producerId}, sequence ${sequence} after ${last}`,
      );
      lastSequences.set(producerId, sequence);
    }
  }
}
