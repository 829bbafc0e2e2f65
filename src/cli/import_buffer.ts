// Collects the lines of an import, and hands them to the producer together. They then go from their list
// into their batches without an object for each.

import {
  type CopiedMarker,
  copyMarkers,
  type ErasureHost,
  headersDroppedFor,
  restoreWaiting,
} from "../admin/admin.ts";
import { assert } from "../base/assert.ts";
import { calendar } from "../calendar/calendar.ts";
import type { Client, Producer, ProducerOptions } from "../client/client.ts";
import { delayTopicOf } from "../contracts/log/delays.ts";
import { RedriveHeader } from "../contracts/log/jobs.ts";
import { copiedMarkerOf, numberAt, RecordList, unset } from "../record_codec/record_codec.ts";
import { addLine, type Location } from "./lines.ts";

/** Large enough for batches of several kilobytes in each of 1,000 partitions. */
const bytesMax = 4 * 1024 * 1024;
const countMax = 20_000;
/** How long the lines of a slow input wait for more. */
const lingerMs = 50;

export class ImportBuffer {
  /** The stored records, and the restored waiting records and schedules. */
  recordCount = 0;
  waitingCount = 0;
  failure: Error | null = null;
  readonly #producer: Producer;
  /** Unlike the other one, it may create its topic. */
  readonly #delayProducer: Producer;
  readonly #topic: string;
  readonly #records = new RecordList();
  /** They wait for the records before them, which one that is due would otherwise overtake. */
  #waiting: Parameters<Producer["enqueue"]>[0][] = [];
  #waitingBytes = 0;
  #timer: Timer | undefined;
  readonly #erasureHost: ErasureHost;
  /** They follow all of `#records`, and must be stored before any further record. */
  #markers: CopiedMarker[] = [];
  readonly #client: Client;
  /** The copy of a dead job, which needs a batch of its own. It follows all of `#records` too. */
  #copy: Parameters<Client["sendRedriven"]> | null = null;
  /** Markers follow each other, and can share their batches until another line comes. */
  #lineAfterMarkers: Parameters<ImportBuffer["add"]> | null = null;

  constructor(client: Client, topic: string, options: ProducerOptions) {
    this.#producer = client.producer({
      ...options,
      allowAutoTopicCreation: false,
      compressesOversized: true,
      timesOutOnlyIfStalled: true,
    });
    this.#delayProducer = client.producer(options);
    this.#client = client;
    this.#topic = topic;
    this.#erasureHost = client.erasureHost(topic);
  }

  get hasCapacity(): boolean {
    return this.#producer.hasCapacity && !this.#needsFlush;
  }

  get #needsFlush(): boolean {
    return (
      this.#waitingBytes >= bytesMax ||
      this.#markers.length >= countMax ||
      this.#copy !== null ||
      this.#lineAfterMarkers !== null
    );
  }

  waitForCapacity(): Promise<void> {
    return this.#needsFlush ? this.flush() : this.#producer.waitForCapacity();
  }

  /** The line has been checked, and the buffer has capacity. Returns its timestamp, or `unset`. */
  add(line: Uint8Array, location: Location, isByKey: boolean): number {
    const records = this.#records;
    const index = records.count;
    const sideBytes = records.side.position;
    addLine(line, location, records);
    if (isByKey) records.partitions[index] = unset;
    const timestamp = numberAt(records.timestamps, index);
    const delayed = records.delays[index];
    if (records.erasures[index] || this.#markers.length > 0) {
      if (records.erasures[index]) this.#markers.push(copiedMarkerOf(records, index));
      else this.#lineAfterMarkers = [line, location, isByKey];
      records.truncate(index, sideBytes);
    } else if (delayed !== undefined) {
      this.#addWaiting(index, delayed);
      this.#waitingBytes += line.length;
      records.truncate(index, sideBytes);
      return timestamp;
    } else if (records.hasHeader(index, RedriveHeader.group)) {
      const own = numberAt(records.partitions, index);
      const record = {
        ...this.#recordAt(index),
        timestamp: timestamp === unset ? Date.now() : timestamp,
      };
      this.#copy = [this.#topic, own === unset ? undefined : own, record];
      records.truncate(index, sideBytes);
      return timestamp;
    }
    records.removeHeaders(index, headersDroppedFor.sameJob);
    if (records.side.position >= bytesMax || records.count >= countMax) this.#send();
    else this.#timer ??= setTimeout(() => this.#send(), lingerMs);
    return timestamp;
  }

  #recordAt(index: number) {
    const view = this.#records.recordAt(index);
    return {
      ...view,
      key: view.key?.slice() ?? null,
      value: view.value?.slice() ?? null,
      headers: view.headers.map(({ key, value }) => ({ key, value: value?.slice() ?? null })),
    };
  }

  #addWaiting(index: number, delayed: object): void {
    const own = numberAt(this.#records.partitions, index);
    const record = this.#recordAt(index);
    const scope = { calendar, now: Date.now() };
    const restored = restoreWaiting(record, delayed, own === unset ? undefined : own, scope);
    assert(typeof restored !== "string", "the line has been checked");
    this.#waiting.push({ topic: delayTopicOf(this.#topic), partition: 0, ...restored.record });
  }

  /** Resolves when each added record has succeeded or failed. */
  async flush(): Promise<void> {
    this.#send();
    await this.#producer.flush();
    await this.#flushMarkers();
    await this.#flushCopy();
    const waiting = this.#waiting;
    [this.#waiting, this.#waitingBytes] = [[], 0];
    for (const record of waiting) this.#delayProducer.enqueue(record, this.#onRestored);
    await this.#delayProducer.flush();
  }

  async #flushCopy(): Promise<void> {
    const copy = this.#copy;
    this.#copy = null;
    if (copy === null || this.failure !== null) return;
    await this.#client.sendRedriven(...copy).then(() => this.#onDelivery(null), this.#onDelivery);
  }

  async #flushMarkers(): Promise<void> {
    const markers = this.#markers.splice(0);
    const line = this.#lineAfterMarkers;
    this.#lineAfterMarkers = null;
    if (markers.length === 0 || this.failure !== null) return;
    try {
      await copyMarkers(this.#erasureHost, markers);
      this.recordCount += markers.length;
    } catch (error) {
      this.failure = error instanceof Error ? error : new Error(String(error));
      return;
    }
    if (line === null) return;
    this.add(...line);
    this.#send();
    await this.#producer.flush();
  }

  #send(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    const records = this.#records;
    const { timestamps } = records;
    const hasTimestamps = timestamps.some((each) => each !== unset);
    const now = Date.now();
    for (let i = 0; i < timestamps.length; i += 1) if (timestamps[i] === unset) timestamps[i] = now;
    this.#producer.enqueueAll(this.#topic, records, hasTimestamps, this.#onDelivery);
    records.truncate(0, 0);
  }

  readonly #onDelivery = (error: Error | null): void => {
    if (error === null) this.recordCount += 1;
    else this.failure ??= error;
  };

  readonly #onRestored = (error: Error | null): void => {
    if (error === null) this.waitingCount += 1;
    else this.failure ??= error;
  };
}
