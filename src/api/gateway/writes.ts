// What a request hands to the `Writer`: a list of records, or a finished batch.

import { viewOf } from "../../base/arrays.ts";
import { type None, none, type Offset, type PartitionIndex } from "../../base/ids.ts";
import { Codec } from "../../contracts/log/batch_summary.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { numberAt, type RecordList, unset, varintBytes } from "../../record_codec/record_codec.ts";
import { batchCodec, batchHeaderBytes, batchProducerId } from "../../wire/batch.ts";
import type { Conditions } from "./conditions.ts";
import { Problem, partitionOf, unknownPartition } from "./problems.ts";
import type { RequestScope } from "./scope.ts";
import { type Appended, batchBytesTarget, type Part, type Write } from "./writer.ts";

/** About the size of a rendered problem. */
const problemBytes = 1024;
/** Rendering this many results takes about as long as a request's other work. */
const unslicedResultsMax = 16;

export interface WriteOptions extends Conditions {
  /** -1 or 1. */
  readonly acks: number;
  /** For the records that name none. By default, their key decides. */
  readonly partition?: number | undefined;
  /** Whether a record for an unknown partition fails by itself. Otherwise nothing is written. */
  readonly isPerRecord?: boolean;
}

/** By record, in the order of the request. */
export interface WriteResults {
  readonly partitions: readonly number[];
  /** -1: see `problems`. */
  readonly offsets: readonly number[];
  readonly timestamps: readonly number[];
  readonly problems: ReadonlyMap<number, Problem>;
}

interface OpenPart extends Part {
  readonly content: { readonly records: RecordList; readonly indexes: number[] };
  readonly baseTimestamp: number;
  bytes: number;
  isShareable: boolean;
}

/**
 * Writes the records, and takes over their list. It throws a problem at once, and writes nothing, if they
 * cannot be divided into batches. The promise never rejects, and resolves in a time slice, because one
 * commit can end the writes of many requests.
 */
export function writeRecords(
  scope: RequestScope,
  topic: Topic,
  records: RecordList,
  options: WriteOptions,
): Promise<WriteResults> {
  const { idempotency, expectedEnd = none, acks } = options;
  const { partitions, timestamps, count } = records;
  const offsets = new Array<number>(count).fill(-1);
  const problems = new Map<number, Problem>();
  const parts = divide(scope, topic, records, options, problems);
  const { promise, resolve } = Promise.withResolvers<WriteResults>();
  const finish = (): void => {
    records.free();
    const results = { partitions, offsets, timestamps, problems };
    // Each failed record repeats its problem in the response.
    if (count <= unslicedResultsMax) resolve(results);
    else scope.inSlice(problems.size * problemBytes, () => resolve(results));
  };
  const write: Write = {
    scope,
    topic,
    acks,
    expectedEnd,
    isIdempotent: idempotency !== undefined,
    producer:
      idempotency === undefined
        ? {}
        : {
            producerId: idempotency.producerId,
            producerEpoch: 0,
            baseSequence: idempotency.sequence,
          },
    isAlone: expectedEnd !== none,
    complete({ content }, outcome) {
      const { indexes } = content as OpenPart["content"]; // proof: one of `parts`
      if (outcome instanceof Problem)
        return indexes.forEach((index) => problems.set(index, outcome));
      let offset = outcome.baseOffset;
      for (const index of indexes) {
        offsets[index] = offset;
        offset += 1;
        if (outcome.logAppendTimeMs >= 0) timestamps[index] = outcome.logAppendTimeMs;
      }
    },
  };
  submit(scope, write, parts, finish);
  return promise;
}

/** Sets each record's partition and timestamp, and returns parts that each fit into a batch. */
function divide(
  { gateway }: RequestScope,
  topic: Topic,
  records: RecordList,
  options: WriteOptions,
  problems: Map<number, Problem>,
): OpenPart[] {
  const { partitions, timestamps } = records;
  const { idempotency, expectedEnd } = options;
  // A condition covers one batch, so the records of a partition must not be split.
  const isConditional = idempotency !== undefined || expectedEnd !== undefined;
  const bytesMax = Math.min(isConditional ? Infinity : batchBytesTarget, topic.maxMessageBytes);
  const partitionCount = topic.slots.length;
  const seed = idempotency?.partitionSeed ?? gateway.writer.stickyCounters.get(topic) ?? 0;
  const sticky = seed % partitionCount;
  const nowMs = gateway.wallMs();
  const parts: OpenPart[] = [];
  const lastParts = new Map<number, OpenPart>();
  for (let i = 0; i < records.count; i += 1) {
    if (partitions[i] === unset)
      partitions[i] = options.partition ?? records.partitionOfKey(i, partitionCount, sticky);
    if (numberAt(timestamps, i) < 0) timestamps[i] = nowMs;
    const index = numberAt(partitions, i);
    if (index >= partitionCount && options.isPerRecord === true) {
      problems.set(i, unknownPartition(topic, index));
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
    if (last !== undefined) last.isShareable = false;
    const part: OpenPart = {
      partition: partitionOf(topic, index),
      content: { records, indexes: [] },
      baseTimestamp: numberAt(timestamps, i),
      bytes: batchHeaderBytes,
      isShareable: last === undefined && !isConditional,
    };
    part.bytes += sizeIn(part, i);
    part.content.indexes.push(i);
    parts.push(part);
    lastParts.set(index, part);
  }
  if (expectedEnd !== undefined && parts.length > 1)
    throw new Problem(
      "validation",
      "an expected offset needs a single partition, but the records map to several. Select one with ?partition=.",
    );
  return parts;
}

/** What the record would add to the part's batch. */
function sizeIn({ content: { records, indexes }, baseTimestamp }: OpenPart, index: number): number {
  const size = records.sizeInBatch(index, baseTimestamp, indexes.length);
  return varintBytes(size) + size;
}

function batchTooLarge(topic: Topic): Problem {
  return new Problem(
    "record-too-large",
    `with an Idempotency-Key or an expected offset, each partition's records must fit in one batch of max.message.bytes (${topic.maxMessageBytes}). Send fewer at a time.`,
  );
}

/** See `Session.produce`. */
export function writeFinishedBatch(
  scope: RequestScope,
  topic: Topic,
  partition: PartitionIndex,
  batch: Uint8Array,
  acks: number,
  expectedEnd: Offset | None,
): Promise<Appended> {
  const hasHeader = batch.length >= batchHeaderBytes;
  const part = { partition, content: batch, bytes: batch.length, isShareable: false };
  return new Promise((resolve, reject) => {
    const write: Write = {
      ...{ scope, topic, acks, expectedEnd, producer: {} },
      isIdempotent: hasHeader && batchProducerId(viewOf(batch), 0) >= 0,
      // An expected offset and the limit on decompression apply to a whole Produce.
      isAlone: expectedEnd !== none || !hasHeader || batchCodec(batch) !== Codec.none,
      complete: (_, outcome) => (outcome instanceof Problem ? reject(outcome) : resolve(outcome)),
    };
    submit(scope, write, [part], () => {});
  });
}

/** Applies the caller's quota, and keeps its request charged until all parts are complete. */
function submit(
  scope: RequestScope,
  write: Write,
  parts: readonly Part[],
  finish: () => void,
): void {
  if (parts.length === 0) return finish();
  const { gateway, throttle } = scope;
  let [remaining, bytes] = [parts.length, 0];
  const tracked: Write = {
    ...write,
    complete(part, outcome) {
      write.complete(part, outcome);
      bytes += part.bytes;
      remaining -= 1;
      if (remaining > 0) return;
      throttle.charge("producer_byte_rate", bytes);
      scope.endCall();
      finish();
    },
  };
  scope.beginCall();
  const pause = throttle.pauseProduce();
  if (pause === null) gateway.writer.add(tracked, parts);
  else void pause.then(() => gateway.writer.add(tracked, parts));
}
