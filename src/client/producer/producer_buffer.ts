// Counts a producer's unacknowledged records and their memory, and reports the outcome of each record.

import { formatVersion, type KeyedLog } from "../../contracts/operations/keys.ts";
import { digestOfKey } from "../../wire/record_keys.ts";
import { logCallbackError } from "../errors.ts";
import type { PartitionId } from "../consumer/offsets.ts";
import { type Batch, type BufferUsage, recordsOf } from "./partition_queue.ts";
import type { Delivered, OnDelivery } from "../records/records.ts";

/** What the leader reports about a stored batch. */
export interface Stored {
  readonly baseOffset: number;
  readonly logAppendTimeMs: number;
  readonly keyedLog: KeyedLog | null;
  readonly scheduleTimes?: readonly number[] | null;
}

export class ProducerBuffer implements BufferUsage {
  bytes = 0;
  recordCount = 0;
  /** Called in order, and removed, when the buffer has capacity and when it is empty. */
  readonly capacityWaiters: (() => void)[] = [];
  readonly flushWaiters: (() => void)[] = [];
  readonly #bytesMax: number;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get hasCapacity(): boolean {
    return this.bytes < this.#bytesMax;
  }

  deliver({ topic, partition }: PartitionId, batch: Batch, stored: Stored): void {
    const { baseOffset: base, logAppendTimeMs: appendTime, keyedLog, scheduleTimes } = stored;
    let records: ReturnType<typeof recordsOf> | undefined;
    this.#release(batch.reserved, batch.count);
    for (let i = 0; i < batch.count; i += 1) {
      const onDelivery = batch.callbacks[i] ?? null;
      if (onDelivery === null) continue;
      const timestamp = appendTime >= 0 ? appendTime : (batch.timestamps[i] ?? -1);
      const delivered = { topic, partition, offset: base < 0 ? -1 : base + i, timestamp };
      const key = keyedLog && base >= 0 ? (records ??= recordsOf(batch))[i]?.key : null;
      if (keyedLog && key) {
        const version = {
          ...keyedLog,
          partition,
          position: base + i + 1,
          keyDigest: digestOfKey(key),
        };
        notify(onDelivery, null, { ...delivered, version: formatVersion(version) });
      } else {
        const scheduleTime = scheduleTimes?.[i] ?? -1;
        notify(onDelivery, null, scheduleTime < 0 ? delivered : { ...delivered, scheduleTime });
      }
    }
  }

  fail({ reserved, callbacks }: Pick<Batch, "reserved" | "callbacks">, error: unknown): void {
    this.#release(reserved, callbacks.length);
    const reason = error instanceof Error ? error : new Error(String(error));
    for (const onDelivery of callbacks) notify(onDelivery, reason, null);
  }

  #release(bytes: number, recordCount: number): void {
    this.bytes -= bytes;
    this.recordCount -= recordCount;
    if (this.hasCapacity) for (const resume of this.capacityWaiters.splice(0)) resume();
    if (this.recordCount === 0) for (const resume of this.flushWaiters.splice(0)) resume();
  }
}

function notify(callback: OnDelivery | null, error: Error | null, result: Delivered | null): void {
  try {
    callback?.(error, result);
  } catch (thrown) {
    logCallbackError("onDelivery", thrown);
  }
}
