// What a request hands to the `Writer`: a list of records, or a finished batch.

import { viewOf } from "../../base/arrays.ts";
import { type None, none, type Offset, type PartitionIndex } from "../../base/ids.ts";
import { internalCaller } from "../../contracts/host/node_contract.ts";
import { Codec } from "../../contracts/log/batch_summary.ts";
import { findWriteProblem } from "../../contracts/log/internal_topics.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import type { RecordList } from "../../record_codec/record_codec.ts";
import { batchCodec, batchHeaderBytes, batchProducerId } from "../../wire/batch.ts";
import { writeOnce } from "./idempotent_writes.ts";
import { Problem } from "./problems.ts";
import { isFenced, type RecordPart, RecordWrite, type WriteOptions } from "./record_write.ts";
import type { RequestScope } from "./scope.ts";
import type { Appended, Part, Write } from "./writer.ts";

/** About the size of a rendered problem. */
const problemBytes = 1024;
/** Rendering this many results takes about as long as a request's other work. */
const unslicedResultsMax = 16;

/** By record, in the order of the request. */
export type WriteResults = Readonly<
  Record<"partitions" | "offsets" | "timestamps", readonly number[]>
> & {
  /** Of the records whose offset is -1. */
  readonly problems: ReadonlyMap<number, Problem>;
  /** Of the key, after a write with `ifVersion`. */
  readonly version?: string | undefined;
  /** The due time in Unix ms, after the declaration of a schedule. */
  readonly scheduleTime?: number | undefined;
};

/** Only the node itself, which runs the registry, writes to an internal topic through the gateway. */
function checkWritable({ caller }: RequestScope, topic: Topic): void {
  if (!topic.holdsOwnState || caller.principal === internalCaller.principal) return;
  const problem = findWriteProblem(topic.name);
  if (problem !== null)
    throw new Problem(
      "internal-topic",
      `${problem}. To accept that, use "pyralog import --force".`,
    );
}

/**
 * Writes the records, and takes over their list. It throws a problem at once, and writes nothing, if the
 * topic is internal or they cannot be divided into batches. The promise never rejects, and resolves in a
 * time slice, because one commit can end the writes of many requests.
 */
export function writeRecords(
  scope: RequestScope,
  topic: Topic,
  records: RecordList,
  options: WriteOptions,
): Promise<WriteResults> {
  checkWritable(scope, topic);
  const { gateway } = scope;
  const { idempotency, expectedEnd = none, acks } = options;
  const state = new RecordWrite(topic, records, options, gateway.wallMs());
  const seed = idempotency?.partitionSeed ?? gateway.writer.stickyCounters.get(topic) ?? 0;
  const parts = state.divide(topic.slots.length, seed);
  const { promise, resolve } = Promise.withResolvers<WriteResults>();
  const finish = (): void => {
    records.free();
    // Each failed record repeats its problem in the response.
    if (records.count <= unslicedResultsMax) resolve(state);
    else scope.inSlice(state.problems.size * problemBytes, () => resolve(state));
  };
  const write: Write = {
    scope,
    topic,
    acks,
    expectedEnd,
    isIdempotent: idempotency !== undefined,
    isAlone: expectedEnd !== none,
    complete: (part, ...outcome) => state.complete(part as RecordPart, ...outcome), // proof: from `divide`
  };
  const sendRemainders = (): void => submitAll(state.takeRemainders());
  const submitAll = (some: readonly Part[]): void =>
    some.length === 0 ? finish() : submit(scope, write, some, sendRemainders);
  if (idempotency === undefined) submitAll(parts);
  else {
    const send = (some: readonly Part[]) =>
      new Promise<void>((done) => submit(scope, write, some, done));
    scope.beginCall();
    void writeOnce(gateway, state, idempotency, parts, send).then(() => {
      scope.endCall();
      finish();
    });
  }
  return promise;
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
  checkWritable(scope, topic);
  const hasHeader = batch.length >= batchHeaderBytes;
  const part = { partition, content: batch, bytes: batch.length, isShareable: false };
  return new Promise((resolve, reject) => {
    const write: Write = {
      scope,
      topic,
      acks,
      expectedEnd,
      isIdempotent: hasHeader && batchProducerId(viewOf(batch), 0) >= 0,
      // An expected offset and the limit on decompression apply to a whole Produce.
      isAlone: expectedEnd !== none || !hasHeader || batchCodec(batch) !== Codec.none,
      complete: (_, outcome) => (outcome instanceof Problem ? reject(outcome) : resolve(outcome)),
    };
    submit(scope, write, [part], () => {});
  });
}

/** Applies the caller's quota, and keeps its request charged until all parts are complete. There is at least one. */
function submit(
  scope: RequestScope,
  write: Write,
  parts: readonly Part[],
  finish: () => void,
): void {
  const { gateway, throttle } = scope;
  let remaining = parts.length;
  let bytes = 0;
  const tracked: Write = {
    ...write,
    complete(part, outcome, blamed) {
      write.complete(part, outcome, blamed);
      if (!isFenced(outcome)) bytes += part.bytes;
      remaining -= 1;
      if (remaining > 0) return;
      throttle.charge("producer_byte_rate", bytes);
      finish();
      scope.endCall();
    },
  };
  scope.beginCall();
  const pause = throttle.pauseProduce();
  if (pause === null) gateway.writer.add(tracked, parts);
  else void pause.then(() => gateway.writer.add(tracked, parts));
}
