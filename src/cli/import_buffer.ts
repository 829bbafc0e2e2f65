// Collects the lines of an import, and hands them to the producer together. They then go from their list
// into their batches without an object for each.

import type { Producer } from "../client/client.ts";
import { RecordList, unset } from "../record_codec/record_codec.ts";
import { addLine, type LineRecord, type Location } from "./lines.ts";

/** Large enough for batches of several kilobytes in each of 1,000 partitions. */
const bytesMax = 4 * 1024 * 1024;
const countMax = 20_000;
/** How long the lines of a slow input wait for more. */
const lingerMs = 50;

export type Origin = Pick<LineRecord, "partition" | "partitionCount" | "timestamp">;

export class ImportBuffer {
  deliveredCount = 0;
  failure: Error | null = null;
  readonly #producer: Producer;
  readonly #topic: string;
  readonly #records = new RecordList();
  /** The records before these are accepted. At most one follows. */
  #count = 0;
  #bytes = 0;
  #timer: Timer | undefined;

  constructor(producer: Producer, topic: string) {
    this.#producer = producer;
    this.#topic = topic;
  }

  /** The record is sent only if `accept` follows in the same turn. @throws CommandError */
  parse(line: Uint8Array, location: Location): Origin {
    const [records, index] = [this.#records, this.#count];
    if (records.count > index) records.truncate(index, this.#bytes);
    addLine(line, location, records);
    const partition = records.partitions[index] ?? unset;
    const timestamp = records.timestamps[index] ?? unset;
    return {
      partition: partition === unset ? null : partition,
      partitionCount: records.sourceCounts[index] ?? null,
      timestamp: timestamp === unset ? null : timestamp,
    };
  }

  /** With null, the record's key decides. */
  accept(partition: number | null): void {
    this.#records.partitions[this.#count] = partition ?? unset;
    this.#count += 1;
    this.#bytes = this.#records.side.position;
    if (this.#bytes >= bytesMax || this.#count >= countMax) this.#send();
    else this.#timer ??= setTimeout(() => this.#send(), lingerMs);
  }

  /** Resolves when each accepted record has succeeded or failed. */
  flush(): Promise<void> {
    this.#send();
    return this.#producer.flush();
  }

  #send(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    const records = this.#records;
    records.truncate(this.#count, this.#bytes);
    const { timestamps } = records;
    const hasTimestamps = timestamps.some((each) => each !== unset);
    const now = Date.now();
    for (let i = 0; i < timestamps.length; i += 1) if (timestamps[i] === unset) timestamps[i] = now;
    this.#producer.enqueueAll(this.#topic, records, hasTimestamps, this.#onDelivery);
    records.truncate(0, 0);
    this.#count = this.#bytes = 0;
  }

  readonly #onDelivery = (error: Error | null): void => {
    if (error === null) this.deliveredCount += 1;
    else this.failure ??= error;
  };
}
