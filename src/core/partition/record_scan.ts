// Reads a leader's own log for the tables that features derive from it: the keys of conditional writes
// and of the key index, the cursors of ordered queues, and the records that wait for their time.
//
// No request pays for these reads, so all scans of a node share one budget. A read waits for, in order:
//   1. the retry delay, if the scan's previous read has failed;
//   2. one of the node's `scanReads` places, first come, first served;
//   3. its size in the `responses` pool;
//   4. the work queue, which charges the bytes of the scan's previous read. A scan that follows the end
//      of the log therefore never waits for a tick, and one of cached pages cannot take the data thread.
//
// Invariant: every read completes and returns its place and its memory, even if its caller has gone.

import { f64At, noBytes, viewOf } from "../../base/arrays.ts";
import { Callbacks } from "../../base/callbacks.ts";
import { offset, type Slot } from "../../base/ids.ts";
import { run, Signal, type Steps, waitFor } from "../../base/steps.ts";
import type { ReadOutcome, ReadPart } from "../../contracts/host/node_contract.ts";
import { Codec, type KeyDigests, type KeyHashKind } from "../../contracts/log/batch_summary.ts";
import type { Reservation } from "../../limits/budget.ts";
import { isPortionFull } from "../../limits/portions.ts";
import { batchBaseOffset, batchCodec, batchesOf, batchMaxTimestamp } from "../../wire/batch.ts";
import { isErasureBatch } from "../../wire/erasure_markers.ts";
import { keyDigestsOf, noKeyDigest } from "../../wire/record_keys.ts";
import type { Environment } from "./environment.ts";
import type { InputHandlers, PartitionFeature } from "./features.ts";
import type { Reads } from "./reads/reads.ts";

/** One reader of one open partition. It needs no closing, and may have several reads in flight. */
export interface RecordScan {
  /**
   * Returns the first batches of [from, limit): about `bytesMax`, and at least one. `limit` is a batch
   * boundary at or below the high watermark. The records are valid until the caller's next wait.
   * The read has failed if `nextOffset` is not above `from`, which includes a lost leadership. The caller
   * can repeat it at once, because the scan delays that read.
   */
  read(range: ScanRange): Steps<ReadOutcome>;
  /** Like `read`, but keeps its place in the budget until `decode` ends. A null result counts as a failure. */
  readWith<T>(range: ScanRange, decode: (read: ReadOutcome) => Steps<T | null>): Steps<T | null>;
  /**
   * Passes each record with a key in one read's part of [from, end) to `visit`, in offset order. `end` is
   * any offset up to the high watermark. Returns where the next read starts, or null after a failure.
   */
  readKeys(from: number, end: number, visit: KeyVisitor, by?: KeyHashKind): Steps<number | null>;
}

export interface ScanRange extends Pick<ReadPart, "bytesMax" | "skipsAborted"> {
  readonly from: number;
  readonly limit: number;
}

/** `timestamp` is the highest of the record's batch. `isMarker` means that the record erases its key. */
type KeyVisitor = (digest: number, offset: number, timestamp: number, isMarker: boolean) => void;

interface Logs {
  readonly reads: Reads;
  isOpen(slot: Slot): boolean;
  highWatermarkOf(slot: Slot): number;
}

interface Scan {
  readonly slot: Slot;
  readonly owner: string;
  readonly isCurrent: () => boolean;
  /** Monotonic ms. */
  retryAt: number;
  /** What the work queue has not been charged for. */
  unpaidBytes: number;
}

const retryMs = 200;
const keyReadBytes = 256 * 1024;
/** In the units of `WorkQueue`: about a nanosecond. */
const costPerByte = 1 / 32;

export class RecordScans implements PartitionFeature {
  readonly inputs: InputHandlers = {
    "keys-read": ({ request, keys }) => this.#decompressions.complete(request, keys),
  };
  readonly #env: Environment;
  readonly #logs: Logs;
  readonly #decompressions = new Callbacks<KeyDigests | null>();
  readonly #ticked = new Signal();
  /** The reads that wait for a place, oldest first. */
  readonly #waiting = new Set<() => void>();
  #readCount = 0;
  #isStarting = false;

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  /** `owner` is charged for the reads. Once `isNeeded` is false, those that have not started fail. */
  open(slot: Slot, owner: string, isNeeded: () => boolean = () => true): RecordScan {
    const { image } = this.#env;
    const topic = image.slotTopic(slot);
    const isCurrent = () =>
      image.slotTopic(slot) === topic && this.#logs.isOpen(slot) && isNeeded();
    const scan: Scan = { slot, owner, isCurrent, retryAt: 0, unpaidBytes: 0 };
    return {
      read: (range) => this.#budgeted(scan, range.bytesMax, this.#read(scan, range)),
      readWith: (range, decode) =>
        this.#budgeted(scan, range.bytesMax, this.#readWith(scan, range, decode)),
      readKeys: (from, end, visit, by = "digest") =>
        this.#budgeted(scan, keyReadBytes, this.#readKeys(scan, from, end, visit, by)),
    };
  }

  tick(): void {
    this.#ticked.notify();
  }

  /** Runs `steps` apart from the caller, whose own steps may be interrupted. */
  #budgeted<T>(scan: Scan, bytes: number, steps: Steps<T>): Steps<T> {
    return waitFor((done) =>
      run(this.#admit(scan, bytes), (memory) =>
        run(steps, (result) => {
          memory.release();
          this.#readCount -= 1;
          done(result);
          this.#startWaiting();
        }),
      ),
    );
  }

  *#admit(scan: Scan, bytes: number): Steps<Reservation> {
    const { budgets, work } = this.#env;
    while (this.#env.now < scan.retryAt && scan.isCurrent()) yield* this.#ticked.wait();
    yield (resume) => {
      this.#waiting.add(resume);
      this.#startWaiting();
    };
    const owner = scan.owner;
    const cost = scan.unpaidBytes * costPerByte;
    scan.unpaidBytes = 0;
    return yield* waitFor((done) => {
      const start = (): void => done(memory);
      const memory = budgets.responses.reserve(owner, bytes, () =>
        work.defer(owner, this, cost, start),
      );
      if (memory.isGranted) work.run(owner, this, cost, start);
    });
  }

  /** The reads of a former leader fail at once, so recursion could overflow the stack. */
  #startWaiting(): void {
    if (this.#isStarting) return;
    this.#isStarting = true;
    for (const resume of this.#waiting) {
      if (isPortionFull(this.#env.settings, "scanReads", this.#readCount)) break;
      this.#waiting.delete(resume);
      this.#readCount += 1;
      resume();
    }
    this.#isStarting = false;
  }

  *#read(scan: Scan, { from, limit, ...options }: ScanRange): Steps<ReadOutcome> {
    const part = { slot: scan.slot, offset: offset(from), limit: offset(limit), ...options };
    // Leadership may have been lost and regained, with a high watermark that is still catching up.
    const canRead = scan.isCurrent() && limit <= this.#logs.highWatermarkOf(scan.slot);
    const outcome: ReadOutcome = canRead
      ? yield* this.#logs.reads.readOne(part)
      : { status: "failed", records: noBytes, nextOffset: part.offset };
    scan.unpaidBytes += outcome.records.byteLength;
    // After a trim, the caller continues at the new log start.
    if (outcome.nextOffset <= from && outcome.status !== "out-of-range") this.#delayRetry(scan);
    return outcome;
  }

  *#readWith<T>(
    scan: Scan,
    range: ScanRange,
    decode: (read: ReadOutcome) => Steps<T | null>,
  ): Steps<T | null> {
    const result = yield* decode(yield* this.#read(scan, range));
    if (result === null) this.#delayRetry(scan);
    return result;
  }

  *#readKeys(
    scan: Scan,
    from: number,
    end: number,
    visit: KeyVisitor,
    by: KeyHashKind,
  ): Steps<number | null> {
    // A limit must be a batch boundary, which `end` need not be.
    const limit = Math.max(end, scan.isCurrent() ? this.#logs.highWatermarkOf(scan.slot) : 0);
    const read = yield* this.#read(scan, { from, limit, bytesMax: keyReadBytes });
    if (read.status !== "ok" || read.nextOffset <= from) return null;
    // The records must outlive the waits for decompression.
    for (const batch of batchesOf(new Uint8Array(read.records))) {
      if (batchBaseOffset(viewOf(batch), 0) >= end) break;
      const keys = yield* this.#keysOf(batch, by);
      if (keys === null) {
        this.#delayRetry(scan);
        return null;
      }
      const timestamp = batchMaxTimestamp(viewOf(batch), 0);
      const isMarker = isErasureBatch(viewOf(batch), 0);
      for (let i = 0; i < keys.digests.length; i += 1) {
        const at = f64At(keys.offsets, i);
        const digest = f64At(keys.digests, i);
        if (digest !== noKeyDigest && at >= from && at < end)
          visit(digest, at, timestamp, isMarker);
      }
    }
    return Math.min(end, read.nextOffset);
  }

  *#keysOf(batch: Uint8Array, by: KeyHashKind): Steps<KeyDigests | null> {
    if (batchCodec(batch) === Codec.none) return keyDigestsOf(batch, undefined, by);
    const { effects } = this.#env;
    return yield* waitFor((done) => effects.readKeys(this.#decompressions.add(done), batch, by));
  }

  #delayRetry(scan: Scan): void {
    scan.retryAt = this.#env.now + retryMs;
  }
}
