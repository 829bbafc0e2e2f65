// Partitions the records of a request, builds one batch per partition and produces the batches.

import { freeBuffer } from "../../base/arrays.ts";
import { type Offset, type PartitionIndex } from "../../base/ids.ts";
import { type Topic } from "../../core/metadata/metadata.ts";
import { nativeCrc32c } from "../../storage/storage.ts";
import { partitionOfKey } from "../../wire/murmur2.ts";
import { BatchBuilder, type NewRecord } from "../../wire/records.ts";
import { type AppendResult, type Session, partitionOf } from "./session.ts";
import { Problem } from "./problems.ts";

/** Caps a batch even if the topic allows more, so that it does not delay other requests. */
const batchBytesTarget = 512 * 1024;
/** Upper bound for a record's size without its key, value and headers. */
const recordBytesExtra = 40;
/** About the size of a rendered problem. */
const problemBytes = 1024;
/** Rendering this many results takes about as long as a request's other work. */
const unslicedResultsMax = 16;

/** The results of records that were sent together, in request order. */
export class ProduceResults {
  readonly partitions: number[] = [];
  /** -1: see `problems`. */
  readonly offsets: number[] = [];
  readonly timestamps: number[] = [];
  readonly problems = new Map<number, Problem>();

  get count(): number {
    return this.offsets.length;
  }

  /** Adds a record that failed before it was sent. */
  addFailure(problem: Problem): void {
    this.fail([this.addPending(-1, -1)], problem);
  }

  fail(indexes: readonly number[], problem: Problem): void {
    for (const index of indexes) this.problems.set(index, problem);
  }

  /** Adds a record without an offset yet, and returns its index. */
  addPending(partition: number, timestamp: number): number {
    this.partitions.push(partition);
    this.timestamps.push(timestamp);
    return this.offsets.push(-1) - 1;
  }
}

/**
 * Await before results are rendered, because one commit or failure can end the appends of many
 * requests. Each failed record repeats its problem in the response. The wait never rejects.
 */
export function sliceForResults(
  { gateway, owner }: Session,
  { count, problems }: ProduceResults,
): Promise<void> | null {
  return count <= unslicedResultsMax ? null : gateway.sliceFor(owner, problems.size * problemBytes);
}

class OpenBatch {
  readonly builder = new BatchBuilder();
  /** Each record's index in its `ProduceResults`. */
  indexes: number[] = [];
}

/** Conditions that apply to every batch of a request. */
export interface Conditions {
  /** Requests with the same values are stored only once. */
  readonly idempotency?: Idempotency;
  /** Append only if this is the log end offset. */
  readonly expectedEnd?: Offset;
}

export interface Idempotency {
  readonly producerId: number;
  readonly sequence: number;
  /** Selects the partition of records that have neither a partition nor a key. */
  readonly partitionSeed: number;
}

export class RecordBatcher {
  readonly #session: Session;
  readonly #topic: Topic;
  readonly #acks: number;
  readonly #batches = new Map<PartitionIndex, OpenBatch>();
  readonly #bytesMax: number;
  /** Selects the partition of keyless records until the next flush. */
  #sticky: number;
  /** Bytes of unacknowledged batches. */
  bytesInFlight = 0;

  readonly #conditions: Conditions;

  constructor(session: Session, topic: Topic, acks: number, conditions: Conditions = {}) {
    this.#conditions = conditions;
    this.#session = session;
    this.#topic = topic;
    this.#acks = acks;
    this.#bytesMax = this.#isConditional
      ? topic.maxMessageBytes
      : Math.min(batchBytesTarget, topic.maxMessageBytes);
    this.#sticky = conditions.idempotency?.partitionSeed ?? session.gateway.nextRoundRobin();
  }

  /** A condition covers one batch, so the records of a partition must not be split. */
  get #isConditional(): boolean {
    return this.#conditions.idempotency !== undefined || this.#conditions.expectedEnd !== undefined;
  }

  /** Returns the record's partition. Throws `unknown-partition` if it does not exist. */
  partitionFor({
    partition,
    key,
  }: {
    partition: number | null;
    key: Uint8Array | null;
  }): PartitionIndex {
    const count = this.#topic.slots.length;
    const index = partition ?? (key === null ? this.#sticky % count : partitionOfKey(key, count));
    return partitionOf(this.#topic, index);
  }

  /** Adds a record to its partition's batch, and sends the batch first if it is full. */
  add(
    record: NewRecord,
    partition: PartitionIndex,
    results: ProduceResults,
    appends: Promise<void>[],
  ): void {
    let open = this.#batches.get(partition);
    if (open === undefined) {
      open = new OpenBatch();
      this.#batches.set(partition, open);
    }
    const bytes = open.builder.position + bytesOf(record);
    if (open.builder.count > 0 && bytes > this.#bytesMax) {
      if (this.#isConditional) throw batchTooLarge(this.#topic);
      appends.push(this.#send(partition, open, results));
    }
    open.builder.add(record);
    open.indexes.push(results.addPending(partition, record.timestamp));
  }

  /** Sends all open batches. Failures go into `results`; the promises never reject. */
  flush(results: ProduceResults, appends: Promise<void>[]): void {
    if (this.#conditions.expectedEnd !== undefined && this.#batches.size > 1) {
      throw new Problem(
        "validation",
        "an expected offset needs a single partition, but the records map to several. Select one with ?partition=.",
      );
    }
    for (const [partition, open] of this.#batches) {
      if (open.builder.count > 0) appends.push(this.#send(partition, open, results));
      if (open.builder.bytes.length > 2 * batchBytesTarget) freeBuffer(open.builder.bytes);
    }
    // A stream would otherwise keep a large builder for each partition.
    this.#batches.clear();
    this.#sticky += 1;
  }

  #send(partition: PartitionIndex, open: OpenBatch, results: ProduceResults): Promise<void> {
    const { idempotency, expectedEnd } = this.#conditions;
    const batch = open.builder.finish(
      idempotency === undefined
        ? {}
        : {
            producerId: idempotency.producerId,
            producerEpoch: 0,
            baseSequence: idempotency.sequence,
          },
      nativeCrc32c,
    );
    const indexes = open.indexes;
    open.builder.reset();
    open.indexes = [];
    const append = this.#session.produce(this.#topic, partition, batch, this.#acks, expectedEnd);
    const { byteLength } = batch;
    // The session has copied it.
    if (byteLength > batchBytesTarget) freeBuffer(batch);
    return this.#complete(append, byteLength, indexes, results);
  }

  /** `indexes` are the positions of the batch's records in `results`. */
  async #complete(
    append: Promise<AppendResult>,
    bytes: number,
    indexes: readonly number[],
    results: ProduceResults,
  ): Promise<void> {
    this.bytesInFlight += bytes;
    try {
      const { baseOffset, logAppendTimeMs } = await append;
      for (let i = 0; i < indexes.length; i += 1) {
        const index = indexes[i] ?? 0;
        results.offsets[index] = baseOffset + i;
        if (logAppendTimeMs >= 0) results.timestamps[index] = logAppendTimeMs;
      }
    } catch (error) {
      results.fail(indexes, asProblem(error));
    } finally {
      this.bytesInFlight -= bytes;
    }
  }
}

/** Throws synchronously, before anything is sent, if a record names a partition that does not exist. */
export function sendRecords(
  batcher: RecordBatcher,
  records: readonly (NewRecord & { readonly partition?: number | null })[],
  defaultPartition: number | null = null,
): Promise<ProduceResults> {
  const routed = records.map((record) => ({
    record,
    partition: batcher.partitionFor({
      key: record.key,
      partition: record.partition ?? defaultPartition,
    }),
  }));
  const results = new ProduceResults();
  const appends: Promise<void>[] = [];
  for (const { record, partition } of routed) batcher.add(record, partition, results, appends);
  batcher.flush(results, appends);
  return Promise.all(appends).then(() => results);
}

function batchTooLarge(topic: Topic): Problem {
  return new Problem(
    "record-too-large",
    `with an Idempotency-Key or an expected offset, each partition's records must fit in one batch of max.message.bytes (${topic.maxMessageBytes}). Send fewer at a time.`,
  );
}

/** Any other error is a bug and is rethrown. */
function asProblem(error: unknown): Problem {
  if (error instanceof Problem) return error;
  throw error;
}

function bytesOf({ key, value, headers = [] }: NewRecord): number {
  let bytes = recordBytesExtra + (key?.byteLength ?? 0) + (value?.byteLength ?? 0);
  for (const header of headers)
    bytes += 16 + header.key.length * 3 + (header.value?.byteLength ?? 0);
  return bytes;
}
