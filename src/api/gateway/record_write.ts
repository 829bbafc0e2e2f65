// The records of one write: which partition and batch each goes to, and what has become of it.
//
// An invalid record fails by itself. Most are found here, before they get into a batch. If the leader
// names others, the rest of their batch is sent again.

import { ErrorCode } from "../../base/error_code.ts";
import type { BatchRejection } from "../../contracts/log/batch_summary.ts";
import {
  describeCounts,
  keepsPartition,
  type PartitionChoice,
} from "../../contracts/operations/copies.ts";
import type { KeyVersion } from "../../contracts/operations/keys.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { numberAt, type RecordList, unset } from "../../record_codec/record_codec.ts";
import { batchResendsMax } from "../../limits/limits.ts";
import { batchHeaderBytes } from "../../wire/batch.ts";
import { ownRulesOf, recordErrorOf } from "../../wire/record_validation.ts";
import type { Conditions } from "./conditions.ts";
import { Problem, partitionOf, problemOf, unknownPartition } from "./problems.ts";
import { conditionOf, versionAfter } from "./versions.ts";
import { type Appended, batchBytesTarget, type Part, type RecordErrors } from "./writer.ts";

export interface WriteOptions extends Conditions {
  /** -1 or 1. */
  readonly acks: number;
  /** For the records that name none. By default, their key decides. */
  readonly partition?: number | undefined;
  /** For the records that name one. Those of an export need it if the partition counts differ. */
  readonly partitionChoice?: PartitionChoice | undefined;
  /** Whether a record for an unknown partition fails by itself. Otherwise nothing is written. */
  readonly isPerRecord?: boolean;
}

export interface RecordPart extends Part {
  readonly content: { readonly records: RecordList; readonly indexes: number[] };
  readonly baseTimestamp: number;
  bytes: number;
  isShareable: boolean;
  /** How often the rest of its batch may still be sent again. 0 if that would overtake a later batch. */
  resendsLeft: number;
}

/** The leader does not have the batch, and no leader will store it, because partitions were added. */
export function isFenced(outcome: Appended | Problem): boolean {
  return (
    outcome instanceof Problem && outcome.extra["kafkaCode"] === ErrorCode.INVALID_PRODUCER_EPOCH
  );
}

/** A record is pending until it has an offset or a problem. */
export class RecordWrite {
  readonly topic: Topic;
  /** Set by `divide`. */
  readonly partitions: number[];
  readonly offsets: number[];
  readonly timestamps: number[];
  readonly problems = new Map<number, Problem>();
  /** Whether a record has failed through its own fault. */
  hasInvalidRecords = false;
  /** The first problem of a whole batch. */
  batchProblem: Problem | null = null;
  version: string | undefined;
  scheduleTime: number | undefined;
  readonly #condition: KeyVersion | undefined;
  /** Whether either all records are stored, or none. */
  readonly #isAtomic: boolean;
  #settledCount = 0;
  #remainders: RecordPart[] = [];
  readonly #records: RecordList;
  readonly #options: WriteOptions;

  /**
   * Fails the records that break the topic's rules. With an expected offset or version, it throws the first such
   * problem instead. A record without a timestamp gets `nowMs`.
   */
  constructor(topic: Topic, records: RecordList, options: WriteOptions, nowMs: number) {
    const { timestamps, count } = records;
    if (options.partitionChoice === "by-key") records.partitions.fill(unset);
    checkSourceCounts(topic, records, options);
    this.topic = topic;
    this.partitions = records.partitions.slice();
    this.offsets = new Array<number>(count).fill(-1);
    this.timestamps = timestamps;
    this.#records = records;
    this.#options = options;
    const { ifVersion, expectedEnd } = options;
    this.#condition = ifVersion === undefined ? undefined : conditionOf(topic, records, ifVersion);
    this.#isAtomic = expectedEnd !== undefined || ifVersion !== undefined;
    const rules = ownRulesOf(topic);
    let known: Map<BatchRejection, Problem> | undefined;
    for (let i = 0; i < count; i += 1) {
      if (numberAt(timestamps, i) < 0) timestamps[i] = nowMs;
      const error = recordErrorOf(records.hasKey(i), numberAt(timestamps, i), rules, nowMs);
      if (error === null) continue;
      if (this.#isAtomic) throw problemOf(error.code, `record ${i}: ${error.message}`);
      known ??= new Map();
      const problem = known.getOrInsertComputed(error, () => problemOf(error.code, error.message));
      this.hasInvalidRecords = true;
      this.#fail(i, problem);
    }
  }

  get isComplete(): boolean {
    return this.#settledCount === this.offsets.length;
  }

  #isPending(index: number): boolean {
    return this.#settledCount === 0 || (this.offsets[index] === -1 && !this.problems.has(index));
  }

  #fail(index: number, problem: Problem): void {
    this.problems.set(index, problem);
    this.#settledCount += 1;
  }

  failPending(problem: Problem): void {
    for (let i = 0; i < this.offsets.length; i += 1) if (this.#isPending(i)) this.#fail(i, problem);
  }

  /**
   * Divides the pending records among the first `partitionCount` partitions, and returns parts that each
   * fit into a batch. `seed` selects the partition of the records without a key. Throws a problem if the
   * records cannot be divided as the request demands.
   */
  divide(partitionCount: number, seed: number): RecordPart[] {
    const { topic, partitions, timestamps } = this;
    const records = this.#records;
    const { idempotency, expectedEnd, partition, isPerRecord } = this.#options;
    // A condition covers one batch, so the records of a partition must not be split.
    const isConditional = idempotency !== undefined || this.#isAtomic;
    const bytesMax = Math.min(isConditional ? Infinity : batchBytesTarget, topic.maxMessageBytes);
    const sticky = seed % partitionCount;
    const parts: RecordPart[] = [];
    const lastParts = new Map<number, RecordPart>();
    for (let i = 0; i < records.count; i += 1) {
      const isPending = this.#isPending(i);
      // The result of an invalid record names its partition too.
      if (!isPending && partitions[i] !== unset) continue;
      let index = numberAt(records.partitions, i);
      if (index === unset) index = partition ?? records.partitionOfKey(i, partitionCount, sticky);
      partitions[i] = index;
      if (!isPending) continue;
      if (index >= partitionCount) {
        if (isPerRecord !== true) throw unknownPartition(topic, index);
        this.#fail(i, unknownPartition(topic, index));
        continue;
      }
      const last = lastParts.get(index);
      const bytes = last === undefined ? Infinity : last.bytes + sizeIn(last, i);
      if (last !== undefined && bytes <= bytesMax) {
        last.content.indexes.push(i);
        last.bytes = bytes;
        continue;
      }
      if (last !== undefined && isConditional) throw batchTooLarge(topic);
      // If a shared batch were rejected, its part could not be sent again before the next one.
      if (last !== undefined) Object.assign(last, { isShareable: false, resendsLeft: 0 });
      const part: RecordPart = {
        partition: partitionOf(topic, index),
        content: { records, indexes: [] },
        baseTimestamp: numberAt(timestamps, i),
        bytes: batchHeaderBytes,
        isShareable: last === undefined && idempotency === undefined && expectedEnd === undefined,
        condition: this.#condition,
        resendsLeft: batchResendsMax,
      };
      part.bytes += sizeIn(part, i);
      part.content.indexes.push(i);
      parts.push(part);
      lastParts.set(index, part);
    }
    if (this.#condition !== undefined && parts.length > 1)
      throw new Problem(
        "validation",
        "a key has one partition. Remove the partition from the records.",
      );
    if (expectedEnd !== undefined && parts.length > 1)
      throw new Problem(
        "validation",
        "an expected offset needs a single partition, but the records map to several. Select one with ?partition=.",
      );
    return parts;
  }

  /** The records of a fenced part stay pending. */
  complete(part: RecordPart, outcome: Appended | Problem, blamed: RecordErrors = []): void {
    const { indexes } = part.content;
    if (outcome instanceof Problem) {
      if (blamed.length > 0 && !this.#isAtomic)
        this.#failBlamed(part, Number(outcome.extra["kafkaCode"]), blamed);
      else if (!isFenced(outcome)) this.#failBatch(indexes, outcome);
      return;
    }
    if (part.condition !== undefined)
      this.version = versionAfter(part.condition, outcome, indexes.length);
    if ((outcome.scheduleTime ?? -1) >= 0) this.scheduleTime = outcome.scheduleTime;
    let offset = outcome.baseOffset;
    for (const index of indexes) {
      this.offsets[index] = offset;
      offset += 1;
      if (outcome.logAppendTimeMs >= 0) this.timestamps[index] = outcome.logAppendTimeMs;
    }
    this.#settledCount += indexes.length;
  }

  #failBatch(indexes: readonly number[], problem: Problem): void {
    this.batchProblem ??= problem;
    for (const index of indexes) this.#fail(index, problem);
  }

  #failBlamed(part: RecordPart, code: number, blamed: RecordErrors): void {
    const { records, indexes } = part.content;
    const known = new Map<string, Problem>();
    this.hasInvalidRecords = true;
    for (const { batchIndex, message } of blamed) {
      const problem = known.getOrInsertComputed(message ?? "", (text) => problemOf(code, text));
      this.#fail(numberAt(indexes, batchIndex), problem);
    }
    const rest = indexes.filter((index) => this.#isPending(index));
    if (rest.length === 0) return;
    if (part.resendsLeft === 0) return this.#failBatch(rest, notAttempted());
    const remainder: RecordPart = {
      ...part,
      content: { records, indexes: [] },
      baseTimestamp: numberAt(this.timestamps, numberAt(rest, 0)),
      bytes: batchHeaderBytes,
      resendsLeft: part.resendsLeft - 1,
    };
    for (const index of rest) {
      remainder.bytes += sizeIn(remainder, index);
      remainder.content.indexes.push(index);
    }
    this.#remainders.push(remainder);
  }

  /** Returns the valid records of the batches that were rejected for others, which must be sent again. */
  takeRemainders(): RecordPart[] {
    return this.#remainders.splice(0);
  }
}

/** What the record would add to the part's batch. */
function sizeIn({ content, baseTimestamp }: RecordPart, index: number): number {
  return content.records.sizeInBatch(index, baseTimestamp, content.indexes.length);
}

/** Throws, because one such record shows that all of its export needs the choice. */
export function checkSourceCounts(topic: Topic, records: RecordList, options: WriteOptions): void {
  const targetCount = topic.slots.length;
  for (const count of records.sourceCounts) {
    if (count === undefined) continue;
    if (keepsPartition(options.partitionChoice, count, targetCount) !== null) continue;
    const remedy =
      "Create the topic with that count, or choose partitions=keep or partitions=by-key.";
    throw new Problem("validation", `${describeCounts(count, topic.name, targetCount)}. ${remedy}`);
  }
}

function notAttempted(): Problem {
  const detail =
    "the record was not stored, because others in its batch are invalid. Send it again.";
  return new Problem("busy", detail, { retryable: true });
}

function batchTooLarge(topic: Topic): Problem {
  return new Problem(
    "record-too-large",
    `with an Idempotency-Key, an expected offset or ifVersion, each partition's records must fit in one batch of max.message.bytes (${topic.maxMessageBytes}). Send fewer at a time.`,
  );
}
