// Finds the timestamp of a queue's oldest job on a partition's leader, for a survey. A timestamp is
// remembered by its offset, so a queue that stands still costs one lookup.

import { viewOf } from "../../base/arrays.ts";
import { offset, type Slot } from "../../base/ids.ts";
import { run, Signal, type Steps, waitFor } from "../../base/steps.ts";
import type { ReadOutcome } from "../../contracts/host/node_contract.ts";
import { Attribute } from "../../contracts/log/batch_summary.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";
import {
  batchAttributes,
  batchCodec,
  batchEndOffset,
  batchMaxTimestamp,
  batchProducerId,
} from "../../wire/batch.ts";
import { findRecord } from "../../wire/records.ts";
import { isForOtherQueue, isRedrivenBatch } from "../../wire/redriven_jobs.ts";
import { isRejected } from "../../wire/rejection.ts";
import type { Partitions } from "../partition/partition.ts";
import type { ShareHost } from "./share_host.ts";

/** The first unfinished offset of a queue's partition. */
export interface Position {
  readonly group: string;
  readonly slot: Slot;
  readonly from: number;
}

/** A slow disk must not delay the counts. The lookups go on, and the next survey gets their results. */
const waitMsMax = 300;
/** Markers and aborted batches to skip before the next batch counts as a job anyway. */
const skippedBatchesMax = 16;
const timestampsMax = 20_000;
const noConnection = -1;

/** Whether a consumer gets the records of the batch that ends at `end`. */
export function isDelivered(
  { transactions }: Partitions,
  slot: Slot,
  batch: Readonly<Record<"attributes" | "producerId" | "end", number>>,
): boolean {
  if ((batch.attributes & Attribute.control) !== 0) return false;
  return !transactions
    .recentlyAbortedOf(slot)
    .some(
      ({ producerId, firstOffset, lastOffset }) =>
        producerId === batch.producerId && firstOffset < batch.end && batch.end <= lastOffset,
    );
}

export class OldestJobs {
  readonly #host: ShareHost;
  /** All by `#keyOf`. */
  readonly #timestamps = new Map<string, number>();
  /** The end of the copies that redrives have appended for other queues, which can be thousands. */
  readonly #copyEnds = new Map<string, number>();
  readonly #pending = new Set<string>();
  readonly #changed = new Signal();

  constructor(host: ShareHost) {
    this.#host = host;
  }

  tick(): void {
    this.#changed.notify();
  }

  /** Waits until the ages at these positions are known, but at most `waitMsMax`. */
  *lookUp(positions: readonly Position[]): Steps {
    const deadline = this.#host.now + waitMsMax;
    if (this.#timestamps.size > timestampsMax) this.#timestamps.clear();
    if (this.#copyEnds.size > timestampsMax) this.#copyEnds.clear();
    const keys = positions.map((each) => this.#start(each));
    while (this.#host.now < deadline && keys.some((key) => this.#pending.has(key)))
      yield* this.#changed.wait();
  }

  /** In ms. -1 if there is no job from that position on, or its timestamp is unknown. */
  ageOf(position: Position): number {
    const timestamp = position.from < 0 ? undefined : this.#timestamps.get(this.#keyOf(position));
    return timestamp === undefined ? -1 : Math.max(0, Math.floor(this.#host.wall - timestamp));
  }

  /** A slot can be reused, and a new epoch can reuse offsets after an unclean election. */
  #keyOf({ group, slot, from }: Position): string {
    const { image } = this.#host;
    return `${image.slotTopic(slot)?.id}/${slot}/${image.epochOf(slot)}/${from}/${group}`;
  }

  #start(position: Position): string {
    const key = this.#keyOf(position);
    if (this.#timestamps.has(key) || this.#pending.has(key)) return key;
    this.#pending.add(key);
    run(this.#find(position, key), (timestamp) => {
      this.#pending.delete(key);
      if (timestamp !== null) this.#timestamps.set(key, timestamp);
      if (this.#pending.size === 0) this.#changed.notify();
    });
    return key;
  }

  *#find({ group, slot, from }: Position, key: string): Steps<number | null> {
    let at = this.#copyEnds.get(key) ?? from;
    for (let skipped = 0; ;) {
      const outcome = yield* waitFor<ReadOutcome | null>((done) => this.#read(slot, at, done));
      if (outcome?.status !== "ok" || outcome.records.byteLength === 0) return null;
      const { records } = outcome;
      const view = viewOf(records);
      const attributes = batchAttributes(view, 0);
      const end = batchEndOffset(view, 0);
      const batch = { attributes, producerId: batchProducerId(view, 0), end };
      const isPlain = batchCodec(records) === 0;
      if (isPlain && isRedrivenBatch(view, 0) && isForOtherQueue(records, group))
        this.#copyEnds.set(key, end);
      else if (skipped >= skippedBatchesMax || isDelivered(this.#host.partitions, slot, batch)) {
        // The records of a batch are about equally old, so it is not worth decompressing one.
        const found = isPlain ? findRecord(records, "timestamp", 0, at) : null;
        return found === null || isRejected(found) ? batchMaxTimestamp(view, 0) : found.timestamp;
      } else skipped += 1;
      at = end;
    }
  }

  /** Reads the first batch from an offset on. The outcome is null at the end of the log. */
  #read(slot: Slot, from: number, done: (outcome: ReadOutcome | null) => void): void {
    const { clientLookups, partitions } = this.#host;
    const hasRecords = (): boolean =>
      partitions.isOpen(slot) && from < partitions.highWatermarkOf(slot);
    if (!hasRecords()) return done(null);
    clientLookups.addFor(nodeOwner, noConnection, {
      fail: () => done(null),
      start: (release) => {
        const finish = (outcome: ReadOutcome | null): void => {
          // The records are valid only until the next lookup starts.
          done(outcome);
          release();
        };
        if (!hasRecords()) return finish(null);
        const start = offset(Math.max(from, partitions.logStartOf(slot)));
        const end = partitions.highWatermarkOf(slot);
        partitions.timeLookups.find(slot, "timestamp", 0, start, end, nodeOwner, finish);
      },
    });
  }
}
