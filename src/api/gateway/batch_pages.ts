// Cuts pages from stored batches. One compressed batch can hold dozens of pages, each of which is read by
// another request, so the node keeps the decompressed records that follow a page.
//
// A reader always presents the batch that it has just fetched, so the kept records need no access check
// and no invalidation. They never change what a page contains.

import { viewOf } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { Codec } from "../../contracts/log/batch_summary.ts";
import type { Budget, Holding } from "../../limits/budget.ts";
import { httpRecordsMax } from "../../limits/limits.ts";
import { keyTextOf } from "../../record_codec/record_codec.ts";
import {
  executeTask,
  type PageTask,
  type TaskResult,
} from "../../server/validation/batch_tasks.ts";
import { runOnWorker, tryInline } from "../../server/validation/task_scheduler.ts";
import { batchCodec, batchEndOffset, batchHeaderBytes } from "../../wire/batch.ts";

type Result = TaskResult<PageTask>;
type Cut = Exclude<Result, string>;

/** The records of a batch from offset `from` on, or as many of them as `runMax` allows. */
interface Run {
  readonly from: number;
  readonly cut: Cut;
  /** Drops the run once no page has been cut from it for `idleMs`. */
  readonly timer: Timer;
}

/** A page skips the run's earlier records on the data thread. */
const runMax = { count: 2 * httpRecordsMax, bytes: 4 * 1024 * 1024 } as const;
/** The estimated memory of a run, besides its records and its ID. */
const runOverheadBytes = 1024;
const idleMs = 10_000;
/**
 * The part of the `responses` pool that the runs may fill. No run displaces another, because a client
 * that reads many partitions in turn would then lose each run just before it returns to it.
 */
const keptFraction = 1 / 8;

export class BatchPages {
  /** How many compressed batches have been decompressed. */
  decompressionCount = 0;
  readonly #runs = new Map<string, Run>();
  readonly #bytesMax: number;
  readonly #memory: Holding;

  constructor(responses: Budget) {
    this.#bytesMax = keptFraction * responses.capacity;
    this.#memory = responses.hold("decompressed batches");
  }

  /**
   * Runs the task, or returns its result from kept records. `source` names the batch's topic by its ID,
   * and its partition. The result is a promise if the task needs a worker.
   */
  cut(task: PageTask, source: string, owner: string): Result | Promise<Result> {
    const { batch, key, from, countMax, bytesMax } = task;
    if (batchCodec(batch) === Codec.none) return tryInline(task) ?? runOnWorker(task, owner);
    // The header has the batch's offsets, leader epoch, size and checksum.
    const header = keyTextOf(batch.subarray(0, batchHeaderBytes));
    const id = `${source} ${header}${key === undefined ? "" : ` ${keyTextOf(key)}`}`;
    const kept = this.#cutKept(id, task);
    if (kept !== null) return kept;
    this.decompressionCount += 1;
    const room = Math.min(runMax.bytes, this.#bytesMax - this.#memory.amount);
    const takesAll = from + countMax >= batchEndOffset(viewOf(batch), 0);
    if (takesAll || room < bytesMax || countMax > runMax.count)
      return tryInline(task) ?? runOnWorker(task, owner);
    const wide = { ...task, countMax: runMax.count, bytesMax: room };
    const inline = tryInline(wide);
    if (inline !== null) return this.#keep(id, task, inline);
    this.#charge(room);
    return runOnWorker(wide, owner)
      .finally(() => this.#charge(-room))
      .then((result) => this.#keep(id, task, result));
  }

  /** Returns null unless a run has the whole page. */
  #cutKept(id: string, task: PageTask): Cut | null {
    const run = this.#runs.get(id);
    if (run === undefined || task.from < run.from) return null;
    const page = cutFrom(run.cut, task);
    const isLast = page.next === run.cut.next;
    if (isLast) this.#drop(id);
    else run.timer.refresh();
    return isLast && page.next !== null ? null : page;
  }

  #keep(id: string, task: PageTask, cut: Result): Result {
    if (typeof cut === "string" || cut.count <= 1) return cut;
    const page = cutFrom(cut, task);
    this.#drop(id);
    if (page.next === cut.next || this.#memory.amount + bytesOf(id, cut) > this.#bytesMax)
      return page;
    const timer = setTimeout(() => this.#drop(id), idleMs).unref();
    this.#runs.set(id, { from: task.from, cut, timer });
    this.#charge(bytesOf(id, cut));
    return page;
  }

  #drop(id: string): void {
    const run = this.#runs.get(id);
    if (run === undefined) return;
    clearTimeout(run.timer);
    this.#runs.delete(id);
    this.#charge(-bytesOf(id, run.cut));
  }

  #charge(bytes: number): void {
    this.#memory.resize(this.#memory.amount + bytes);
  }
}

function bytesOf(id: string, { batch }: Cut): number {
  return runOverheadBytes + id.length + batch.length;
}

function cutFrom({ batch, next, decompressedBytes }: Cut, task: PageTask): Cut {
  const page = executeTask({ ...task, batch }, Infinity);
  assert(typeof page !== "string", "the records of a page are well formed");
  return { ...page, next: page.next ?? next, decompressedBytes };
}
