// Moves the results that one tracked partition holds to its results topic, one request at a time (ADR 405).
// A failed request may have stored its results too. They then get new addresses, and retention removes the
// first copies.

import { run, type Steps } from "../../../base/steps.ts";
import type { Slot } from "../../../base/ids.ts";
import { release11Level } from "../../../contracts/operations/features.ts";
import { buildBatch, type NewRecord } from "../../../wire/records.ts";
import { logPartition } from "../../partition/partition.ts";
import { type HeldResult, resultKeyOf, type TrackedJobs } from "../select/tracked_jobs.ts";
import type { ShareHost } from "../share_host.ts";
import { appendResults, openResultsTopic, type ResultsProblem } from "./result_topic.ts";

type Outcomes = TrackedJobs["outcomes"];

interface Partition {
  readonly group: string;
  readonly owner: string;
  readonly slot: Slot;
  readonly isDropped: boolean;
}

/** Small results wait for others, until they take this much memory. */
const heldBytesMin = 8 * 1024;
/** In a busy queue, results of about this size wait for more others, because a save has little to carry for them. */
const tinyBytesMax = 256;
const tinyHeldBytesMin = 512 * 1024;
const tinyIntervalMs = 1000;
/** While the topic is unavailable, the queue delivers no jobs beyond this. */
const delayedBytesMax = 1024 * 1024;
const requestBytes = 1024 * 1024;
/** A read of one result returns its whole batch. */
const batchBytes = 16 * 1024;
const retryMs = 1000;
const lastingRetryMs = 30_000;

export class ResultWriter {
  /** When the next attempt is due, in monotonic ms. Infinity unless the last one has failed, or results wait. */
  retryAt = Infinity;
  readonly #host: ShareHost;
  readonly #partition: Partition;
  readonly #onWritten: (hasMoved: boolean) => void;
  #problem: ResultsProblem | null = null;
  #isWriting = false;
  /** Monotonic ms. */
  #startedAt = -Infinity;

  constructor(host: ShareHost, partition: Partition, onWritten: (hasMoved: boolean) => void) {
    this.#host = host;
    this.#partition = partition;
    this.#onWritten = onWritten;
  }

  /** Call after every change. It sets the flow of the results, and starts a request if one is due. */
  advance(outcomes: Outcomes): void {
    const { image, now } = this.#host;
    const { held } = outcomes;
    const isPossible = image.featureLevel >= release11Level;
    if (!isPossible || this.#problem?.isLasting) outcomes.resultFlow = "none";
    else outcomes.resultFlow = this.#problem === null ? "moving" : "delayed";
    if (this.#isWriting || (this.#isBackingOff && now < this.retryAt)) return;
    this.retryAt = Infinity;
    if (!isPossible || (held.largeCount === 0 && held.bytes < heldBytesMin)) return;
    const isTiny = held.largeCount === 0 && held.size <= tinyBytesMax * held.count;
    const dueAt = isTiny && held.bytes < tinyHeldBytesMin ? this.#startedAt + tinyIntervalMs : now;
    if (now < dueAt) return void (this.retryAt = dueAt);
    this.#startedAt = now;
    this.#isWriting = true;
    run(this.#write(outcomes), (problem) => {
      this.#isWriting = false;
      if (this.#partition.isDropped) return;
      if (problem !== null) this.#onFailure(problem);
      this.#problem = problem;
      this.#onWritten(problem === null);
    });
  }

  get #isBackingOff(): boolean {
    return this.#problem !== null && this.retryAt < Infinity;
  }

  #onFailure({ reason, isLasting }: ResultsProblem): void {
    const { group, slot } = this.#partition;
    this.retryAt = this.#host.now + (isLasting ? lastingRetryMs : retryMs);
    if (reason !== this.#problem?.reason)
      logPartition(this.#host, slot, "warn", "job-results-not-moved", { group, reason });
  }

  *#write({ held }: Outcomes): Steps<ResultsProblem | null> {
    const host = this.#host;
    const { owner, slot } = this.#partition;
    const source = host.image.slotTopic(slot);
    if (source === undefined) return { reason: "the topic is deleted", isLasting: true };
    const topic = yield* openResultsTopic(host, source, this.#partition);
    if ("reason" in topic) return topic;
    const results = held.oldest(requestBytes);
    const batches = batchesOf(results, host.partitions.clock.stamp);
    const base = yield* appendResults(host, topic, { owner, batches });
    if (typeof base !== "number") return base;
    for (const [i, result] of results.entries()) held.release(result, base + i);
    return null;
  }
}

/** Whether new jobs must wait, because their results would have nowhere to go. */
export function isBackedUp({ resultFlow, held }: Outcomes): boolean {
  return resultFlow === "delayed" && held.bytes > delayedBytesMax;
}

function batchesOf(results: readonly HeldResult[], time: number): Uint8Array[] {
  const batches: NewRecord[][] = [];
  const timestamp = Math.floor(time);
  let size = Infinity;
  for (const result of results) {
    if (size >= batchBytes) {
      batches.push([]);
      size = 0;
    }
    batches.at(-1)?.push({ key: resultKeyOf(result), value: result.bytes, timestamp });
    size += result.bytes.length;
  }
  return batches.map((records) => buildBatch(records));
}
