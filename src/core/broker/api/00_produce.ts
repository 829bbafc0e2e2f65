// Produce (0), v3-13: validates each batch, appends it, and responds once all have committed.
// Versions 0-2 are rejected, but advertised because old clients use them to detect compression.
//
// The order of the checks and their error codes follow Kafka (ProduceRequest, ReplicaManager,
// LogValidator, ProducerAppendInfo).

import type { ProduceRequest, ProduceResponse } from "../../../../proto/kafka/00_produce.ts";
import { f64At } from "../../../base/arrays.ts";
import {
  Attribute,
  Codec,
  BatchSummary,
  summaryStride,
  BatchError,
} from "../../../contracts/log/batch_summary.ts";
import { diskFullMessage, ErrorCode } from "../../../base/error_code.ts";
import {
  type None,
  none,
  noTopicId,
  type Offset,
  type PartitionIndex,
  type Slot,
} from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { CommitWaiter } from "../../partition/partition.ts";
import {
  isolatedProduceMsMax,
  creditRequiredMax,
  frameOverheadBytes,
} from "../../../base/limits.ts";
import { validateRecords } from "../../../wire/record_validation.ts";
import { type Broker, defineHandler, type Expiring } from "../broker.ts";
import { endpointsOf, hintOf, noHint } from "./leader_hints.ts";

/** The first version that identifies topics by ID (KIP-516). */
const topicIdsSince = 13;
/** The first version that allows zstd (KIP-110). */
const zstdSince = 7;
/** The first version that knows TRANSACTION_ABORTABLE (KIP-890). */
const abortableSince = 11;
/** The first version of transaction version 2, in which Produce adds the partition (KIP-890). */
const addsPartitionSince = 12;

type PartitionResult = Mutable<ProduceResponse["topics"][number]["partitions"][number]>;
type TopicResult = ProduceResponse["topics"][number];
type Mutable<T> = { -readonly [K in keyof T]: T[K] };

const replicationTimeoutMessage = "not enough replicas acknowledged in time";
const leadershipLostMessage = "leadership changed before the batch committed";
const noRecordErrors: PartitionResult["recordErrors"] = [];

/** A request that completes when its last batch commits or its deadline passes. */
class PendingProduce implements Expiring {
  readonly topics: TopicResult[] = [];
  readonly #receivedAt: number;
  /** Log space for the batches seen so far. */
  bytes = 0;
  hasLeaderHint = false;
  /** Whether any batch depends on another node. */
  isReplicated = false;
  #broker: Broker;
  #call: Call<ProduceRequest, ProduceResponse>;
  /** Uncommitted batches, plus one until all batches have been submitted. */
  #remaining = 1;
  #isComplete = false;

  constructor(broker: Broker, call: Call<ProduceRequest, ProduceResponse>) {
    this.#broker = broker;
    this.#call = call;
    this.#receivedAt = broker.now;
  }

  traceAppend(slot: Slot): void {
    const { effects, partitions } = this.#broker;
    effects.tracer?.onAppend(this.#call, slot, partitions.endOf(slot));
  }

  get deadline(): number {
    const { timeoutMs } = this.request;
    return (
      this.#receivedAt +
      (this.#broker.hasController ? timeoutMs : Math.min(timeoutMs, isolatedProduceMsMax))
    );
  }

  /** The listener waits for disk credit before it submits a request, but not for this much. */
  get isLarge(): boolean {
    return this.bytes > creditRequiredMax;
  }

  get request(): ProduceRequest {
    return this.#call.request;
  }
  get validationResults(): Call["validationResults"] {
    return this.#call.validationResults;
  }
  get version(): number {
    return this.#call.version;
  }
  get expectedEnd(): Offset | None {
    return this.#call.expectedEnd ?? none;
  }

  /** Error code for a batch that was appended and may still commit under another leader. */
  get unknownOutcomeCode(): number {
    return this.#call.atMostOnce ? ErrorCode.REQUEST_TIMED_OUT : ErrorCode.NOT_LEADER_OR_FOLLOWER;
  }

  get isComplete(): boolean {
    return this.#isComplete;
  }

  addBatch(): void {
    this.#remaining += 1;
  }

  /** Fails the uncommitted batches, whose results are preset to REQUEST_TIMED_OUT. */
  expire(): void {
    const isEarly = this.#broker.now < this.#receivedAt + this.request.timeoutMs;
    for (const { partitions } of this.topics)
      for (const result of partitions) {
        if (result.errorCode !== ErrorCode.REQUEST_TIMED_OUT) continue;
        clearOffsets(result);
        // NOT_LEADER_OR_FOLLOWER makes the client refresh its metadata.
        reject(
          result,
          isEarly ? this.unknownOutcomeCode : result.errorCode,
          replicationTimeoutMessage,
        );
      }
    this.#respond();
  }

  completeBatch(): void {
    this.#remaining -= 1;
    if (this.#remaining === 0 && !this.#isComplete) this.#respond();
  }

  #respond(): void {
    this.#isComplete = true;
    this.#broker.expiring.delete(this);
    if (this.request.acks !== 0) {
      const { topics } = this;
      const nodeEndpoints = this.hasLeaderHint
        ? endpointsOf(this.#broker, this.#call, hintsOf(topics))
        : [];
      this.#broker.reply(this.#call, { topics, throttleTimeMs: 0, nodeEndpoints });
      return;
    }
    // acks=0 has no response, so closing the connection is the only way to report an error.
    if (this.#hasError())
      this.#broker.effects.close(this.#call.connection, "produce with acks=0 failed");
    else this.#broker.effects.reply(this.#call, null);
  }

  #hasError(): boolean {
    return this.topics.some((topic) => topic.partitions.some((p) => p.errorCode !== 0));
  }
}

function* hintsOf(topics: readonly TopicResult[]): Iterable<PartitionResult["currentLeader"]> {
  for (const { partitions } of topics)
    for (const { currentLeader } of partitions) yield currentLeader;
}

/** An appended batch that waits to commit. It fails if this node loses leadership first. */
class PendingBatch implements CommitWaiter {
  readonly #broker: Broker;
  readonly #pending: PendingProduce;
  readonly #result: PartitionResult;
  readonly #producerId: number;
  readonly #producerEpoch: number;
  readonly #baseSequence: number;

  constructor(
    broker: Broker,
    pending: PendingProduce,
    result: PartitionResult,
    summaries: Float64Array,
    at: number,
  ) {
    this.#broker = broker;
    this.#pending = pending;
    this.#result = result;
    this.#producerId = f64At(summaries, at + BatchSummary.producerId);
    this.#producerEpoch = f64At(summaries, at + BatchSummary.producerEpoch);
    this.#baseSequence = f64At(summaries, at + BatchSummary.baseSequence);
  }

  markPending(): void {
    this.#result.errorCode = ErrorCode.REQUEST_TIMED_OUT;
    this.#pending.addBatch();
  }

  committed(): void {
    if (this.#pending.isComplete) return;
    this.#result.errorCode = ErrorCode.NONE;
    this.#pending.completeBatch();
  }

  failed(slot: Slot): void {
    reserveSequence(this.#broker, slot, this.#producerId, this.#producerEpoch, this.#baseSequence);
    if (this.#pending.isComplete) return;
    clearOffsets(this.#result);
    rejectNotLeader(this.#broker, this.#pending, slot, this.#result);
    reject(this.#result, this.#pending.unknownOutcomeCode, leadershipLostMessage);
    this.#pending.completeBatch();
  }
}

function clearOffsets(result: PartitionResult): void {
  result.baseOffset = none;
  result.logAppendTimeMs = -1;
  result.logStartOffset = none;
}

/** Rejects with NOT_LEADER_OR_FOLLOWER and names the current leader (KIP-951). */
function rejectNotLeader(
  broker: Broker,
  pending: PendingProduce,
  slot: Slot,
  result: PartitionResult,
): void {
  reject(result, ErrorCode.NOT_LEADER_OR_FOLLOWER, null);
  result.currentLeader = hintOf(broker, slot);
  pending.hasLeaderHint = true;
}

function handle(broker: Broker, call: Call<ProduceRequest, ProduceResponse>): void {
  const request = call.request;
  const byId = call.version >= topicIdsSince;
  const pending = new PendingProduce(broker, call);
  const { transactionalId } = request;
  const transactionDenial =
    transactionalId === null ? null : broker.access.check(call, "TransactionalId", transactionalId);
  let at = 0;
  for (const requestTopic of request.topics) {
    const topic = byId
      ? broker.image.topicById(requestTopic.topicId)
      : broker.image.topicByName(requestTopic.name);
    const name = byId ? topic?.name : requestTopic.name;
    const denial =
      transactionDenial ?? (name === undefined ? null : broker.access.check(call, "Topic", name));
    const partitions: PartitionResult[] = [];
    for (const { index, records } of requestTopic.partitions) {
      const result = newResult(index);
      partitions.push(result);
      const summaryAt = at;
      if (records !== null) at += summaryStride;
      if (denial !== null) {
        // The message would reveal the name of a topic that was given by id.
        reject(result, denial.code, null);
        continue;
      }
      if (topic === undefined) {
        result.errorCode = byId ? ErrorCode.UNKNOWN_TOPIC_ID : ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
        continue;
      }
      planPartition(broker, pending, topic, result, records, call.summaries, summaryAt);
    }
    pending.topics.push({
      name: requestTopic.name,
      topicId: byId ? requestTopic.topicId : noTopicId,
      partitions,
    });
  }
  pending.completeBatch();
  // As in Kafka, the timeout bounds the wait for other nodes, not for the local disk.
  if (!pending.isComplete && (pending.isReplicated || pending.isLarge))
    broker.expiring.add(pending);
}

function newResult(index: PartitionIndex): PartitionResult {
  return {
    index,
    errorCode: ErrorCode.NONE,
    baseOffset: none,
    logAppendTimeMs: -1,
    logStartOffset: none,
    recordErrors: noRecordErrors,
    errorMessage: null,
    currentLeader: noHint,
  };
}

function planPartition(
  broker: Broker,
  pending: PendingProduce,
  topic: Topic,
  result: PartitionResult,
  records: Uint8Array | null,
  summaries: Float64Array,
  at: number,
): void {
  const slot = topic.slots[result.index] as Slot | undefined; // proof: a slot of the image
  if (slot === undefined) return reject(result, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, null);
  const replicationFactor = broker.image.placementOf(slot).table.width;
  if (!validateRequest(pending, topic, replicationFactor, result, records, summaries, at)) {
    // Only an unavailable schema registry makes validation fail with a retriable error.
    if (result.errorCode === ErrorCode.NOT_ENOUGH_REPLICAS)
      reserveSequenceOf(broker, slot, summaries, at);
    return;
  }
  if (records === null) return;
  if (!validateBatch(broker, pending, topic, result, records, summaries, at)) return;
  if (!broker.partitions.isLeader(slot)) {
    rejectNotLeader(broker, pending, slot, result);
    return reserveSequenceOf(broker, slot, summaries, at);
  }
  pending.bytes += records.byteLength + frameOverheadBytes;
  pending.isReplicated ||= !broker.partitions.isLocal(slot);
  const producerId = f64At(summaries, at + BatchSummary.producerId);
  const producerEpoch = f64At(summaries, at + BatchSummary.producerEpoch);
  const transactionalId = isTransactional(summaries, at) ? pending.request.transactionalId : null;
  const isReady =
    transactionalId === null
      ? broker.partitions.isOpen(slot) && broker.partitions.producers.isReady(slot, producerId >= 0)
      : broker.transactionalBatches.canAppend(slot, producerId, producerEpoch);
  if (isReady) {
    return appendBatch(broker, pending, topic, slot, result, records, summaries, at);
  }
  // The batch outlives this step, so copy it and its summary. Later batches queue behind it.
  const batch = new Uint8Array(records); // a copy; `slice` of a Buffer would not be one
  const summary = summaries.slice(at, at + summaryStride);
  pending.addBatch();
  result.errorCode = ErrorCode.REQUEST_TIMED_OUT;
  const resume = (code: number): void => {
    if (pending.isComplete) return reserveSequenceOf(broker, slot, summary, 0);
    result.errorCode = ErrorCode.NONE;
    if (code === ErrorCode.NONE) {
      appendBatch(broker, pending, topic, slot, result, batch, summary, 0);
    } else if (code === ErrorCode.NOT_LEADER_OR_FOLLOWER) {
      rejectNotLeader(broker, pending, slot, result);
      reserveSequenceOf(broker, slot, summary, 0);
    } else {
      reject(result, ...admissionError(broker, code, pending.version));
      if (retriableAdmissionErrors.includes(code)) reserveSequenceOf(broker, slot, summary, 0);
    }
    pending.completeBatch();
  };
  if (transactionalId === null)
    return broker.partitions.producers.whenReady(slot, producerId >= 0, resume);
  const mode = pending.version >= addsPartitionSince ? "add" : "verify";
  broker.transactionalBatches.admit(
    slot,
    { transactionalId, producerId, producerEpoch },
    mode,
    resume,
  );
}

function isTransactional(summaries: Float64Array, at: number): boolean {
  return (f64At(summaries, at + BatchSummary.attributes) & Attribute.transactional) !== 0;
}

const retriableAdmissionErrors: readonly number[] = [
  ErrorCode.KAFKA_STORAGE_ERROR,
  ErrorCode.CONCURRENT_TRANSACTIONS,
  ErrorCode.COORDINATOR_NOT_AVAILABLE,
];

/** Older clients treat coordinator errors as fatal in Produce, so they get NOT_ENOUGH_REPLICAS. */
function admissionError(
  broker: Broker,
  code: number,
  version: number,
): [code: number, message: string] {
  switch (code) {
    case ErrorCode.TRANSACTION_ABORTABLE:
      return [
        version >= abortableSince ? code : ErrorCode.INVALID_TXN_STATE,
        "the partition is not part of an ongoing transaction; abort the transaction",
      ];
    case ErrorCode.CONCURRENT_TRANSACTIONS:
      return [
        version >= addsPartitionSince ? code : ErrorCode.NOT_ENOUGH_REPLICAS,
        "the previous transaction is still completing",
      ];
    case ErrorCode.COORDINATOR_NOT_AVAILABLE:
      return [ErrorCode.NOT_ENOUGH_REPLICAS, "the transaction coordinator is unavailable"];
    case ErrorCode.INVALID_PRODUCER_EPOCH:
      return [code, "the transaction timed out, or another producer uses its transactional.id"];
    case ErrorCode.INVALID_PRODUCER_ID_MAPPING:
      return [code, "the producer id does not belong to this transactional.id"];
    default:
      return [code, storageMessage(broker, "the partition could not be loaded")];
  }
}

function reject(result: PartitionResult, code: number, message: string | null): void {
  result.errorCode = code;
  result.errorMessage = message;
}

/** Rejects and returns false, for use in the validators. */
function fail(result: PartitionResult, code: number, message: string | null): false {
  reject(result, code, message);
  return false;
}

/** Request-level checks. On failure, sets the error in `result` and returns false. */
function validateRequest(
  pending: PendingProduce,
  topic: Topic,
  replicationFactor: number,
  result: PartitionResult,
  records: Uint8Array | null,
  summaries: Float64Array,
  at: number,
): boolean {
  const { request, version } = pending;
  if (records === null || records.byteLength === 0) {
    return fail(
      result,
      ErrorCode.INVALID_RECORD,
      "a produce request needs exactly one record batch per partition",
    );
  }
  const errors = f64At(summaries, at + BatchSummary.errors);
  const attributes = f64At(summaries, at + BatchSummary.attributes);
  if ((errors & BatchError.magic) !== 0) {
    return fail(result, ErrorCode.INVALID_RECORD, "only record batches of magic 2 are accepted");
  }
  if ((attributes & Attribute.codecMask) === Codec.zstd && version < zstdSince) {
    return fail(result, ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, "zstd needs Produce v7 or newer");
  }
  if ((errors & BatchError.severalBatches) !== 0) {
    return fail(
      result,
      ErrorCode.INVALID_RECORD,
      "a produce request needs exactly one record batch per partition",
    );
  }
  if (isTransactional(summaries, at) && request.transactionalId === null) {
    return fail(
      result,
      ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
      "a transactional batch needs a transactional.id",
    );
  }
  if (request.acks !== -1 && request.acks !== 0 && request.acks !== 1) {
    return fail(result, ErrorCode.INVALID_REQUIRED_ACKS, null);
  }
  if (topic.internal) {
    return fail(result, ErrorCode.INVALID_TOPIC_EXCEPTION, "cannot produce to an internal topic");
  }
  if (request.acks === -1 && topic.minInsyncReplicas(replicationFactor) > replicationFactor) {
    return fail(
      result,
      ErrorCode.NOT_ENOUGH_REPLICAS,
      "min.insync.replicas exceeds the replication factor",
    );
  }
  return true;
}

/** Checks the batch's format, and the batch against the topic's configs. */
function validateBatch(
  broker: Broker,
  pending: PendingProduce,
  topic: Topic,
  result: PartitionResult,
  batch: Uint8Array,
  summaries: Float64Array,
  at: number,
): boolean {
  const errors = f64At(summaries, at + BatchSummary.errors);
  const bytes = f64At(summaries, at + BatchSummary.bytes);
  const attributes = f64At(summaries, at + BatchSummary.attributes);
  const count = f64At(summaries, at + BatchSummary.recordsCount);
  const invalid = ErrorCode.INVALID_RECORD;
  if ((errors & BatchError.size) !== 0) {
    return fail(result, ErrorCode.CORRUPT_MESSAGE, "the record batch has an invalid length");
  }
  if (f64At(summaries, at + BatchSummary.baseOffset) !== 0) {
    return fail(result, invalid, "the base offset of a produced batch must be 0");
  }
  if (bytes > topic.maxMessageBytes) {
    return fail(
      result,
      ErrorCode.MESSAGE_TOO_LARGE,
      `the record batch is larger than max.message.bytes (${topic.maxMessageBytes}, at most half of storage.segment_max_size)`,
    );
  }
  if ((errors & BatchError.crc) !== 0) {
    return fail(result, ErrorCode.CORRUPT_MESSAGE, "the record batch failed its CRC-32C check");
  }
  if ((attributes & Attribute.codecMask) > Codec.zstd) {
    return fail(result, invalid, "unknown compression codec");
  }
  if (count <= 0 || f64At(summaries, at + BatchSummary.lastOffsetDelta) !== count - 1) {
    return fail(result, invalid, "record count and last offset delta disagree");
  }
  if ((attributes & Attribute.control) !== 0) {
    return fail(result, invalid, "clients may not write control batches");
  }
  if (
    f64At(summaries, at + BatchSummary.producerId) >= 0 &&
    f64At(summaries, at + BatchSummary.baseSequence) < 0
  ) {
    return fail(result, invalid, "a batch with a producer id needs a base sequence");
  }
  const outcome = pending.validationResults?.get(at);
  const rejection =
    outcome === undefined
      ? validateRecords(batch, summaries, at, topic.configs, broker.wall)
      : outcome;
  if (rejection !== null) {
    result.recordErrors = rejection.recordErrors ?? noRecordErrors;
    return fail(result, rejection.code, rejection.message);
  }
  if (bytes > topic.segmentBytes) {
    return fail(
      result,
      ErrorCode.RECORD_LIST_TOO_LARGE,
      "the record batch is larger than segment.bytes",
    );
  }
  return true;
}

/** Checks the producer sequence and capacity, then appends. The partition must be open. */
function appendBatch(
  broker: Broker,
  pending: PendingProduce,
  topic: Topic,
  slot: Slot,
  result: PartitionResult,
  batch: Uint8Array,
  summaries: Float64Array,
  at: number,
): void {
  const count = f64At(summaries, at + BatchSummary.recordsCount);
  const producerId = f64At(summaries, at + BatchSummary.producerId);
  const inTransaction = isTransactional(summaries, at);
  const waiter = new PendingBatch(broker, pending, result, summaries, at);
  if (producerId >= 0) {
    const table = broker.partitions.producers.tableOf(slot);
    const epoch = f64At(summaries, at + BatchSummary.producerEpoch);
    const sequence = f64At(summaries, at + BatchSummary.baseSequence);
    const startsAtZero = inTransaction && pending.version >= addsPartitionSince;
    const outcome = table.validate(producerId, epoch, sequence, count, startsAtZero);
    switch (outcome.kind) {
      case "append":
        if (inTransaction || !table.isInTransaction(producerId)) break;
        return reject(
          result,
          ErrorCode.INVALID_TXN_STATE,
          "the producer has an open transaction, but the batch is not transactional",
        );
      case "fenced":
        return reject(
          result,
          ErrorCode.INVALID_PRODUCER_EPOCH,
          "the producer was fenced by a newer epoch",
        );
      case "out-of-order": {
        const message = "the sequence number is out of order";
        const code = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER;
        return rejectIfStillLeader(broker, pending, slot, result, code, message);
      }
      case "awaits-retry":
        return reject(
          result,
          ErrorCode.KAFKA_STORAGE_ERROR,
          storageMessage(broker, "an earlier batch of this producer must be retried first"),
        );
      case "duplicate": {
        result.baseOffset = outcome.baseOffset as Offset; // proof: an assigned offset
        result.logAppendTimeMs = topic.logAppendTime ? outcome.timestamp : -1;
        result.logStartOffset = broker.partitions.logStartOf(slot);
        const end = (outcome.lastOffset + 1) as Offset; // proof: follows an assigned offset
        if (end > broker.partitions.highWatermarkOf(slot)) {
          waiter.markPending();
          broker.partitions.whenCommitted(slot, end, waiter);
        }
        return;
      }
    }
  }
  const { expectedEnd } = pending;
  if (expectedEnd !== none && expectedEnd !== broker.partitions.endOf(slot)) {
    const message = `the partition ends at ${broker.partitions.endOf(slot)}, not at ${expectedEnd}`;
    return rejectIfStillLeader(
      broker,
      pending,
      slot,
      result,
      ErrorCode.OFFSET_OUT_OF_RANGE,
      message,
    );
  }
  if (!validateCapacity(broker, pending, slot, result, batch, count))
    return reserveSequenceOf(broker, slot, summaries, at);
  const overLimit = producerId < 0 ? null : broker.partitions.producers.admit(slot, producerId);
  if (overLimit !== null) return reject(result, ErrorCode.POLICY_VIOLATION, overLimit);
  const logAppendTime = topic.logAppendTime ? broker.wall : -1;
  const timestamp = topic.logAppendTime
    ? broker.wall
    : f64At(summaries, at + BatchSummary.highestTimestamp);
  waiter.markPending();
  pending.traceAppend(slot);
  const base = broker.partitions.append(slot, batch, count, logAppendTime, waiter);
  if (producerId >= 0) {
    const table = broker.partitions.producers.tableOf(slot);
    if (inTransaction) table.transactions.recordBatch(producerId, base, broker.wall);
    table.recordBatch(
      producerId,
      f64At(summaries, at + BatchSummary.producerEpoch),
      f64At(summaries, at + BatchSummary.baseSequence),
      count,
      base,
      timestamp,
      broker.wall,
    );
  }
  broker.partitions.producers.onAppended(slot, batch.byteLength);
  result.baseOffset = base;
  result.logAppendTimeMs = logAppendTime;
  result.logStartOffset = broker.partitions.logStartOf(slot);
}

/**
 * Rejects a batch because of the log's contents. Clients treat such errors as final, so leadership
 * is confirmed first: a deposed leader does not know what its successor has appended.
 */
function rejectIfStillLeader(
  broker: Broker,
  pending: PendingProduce,
  slot: Slot,
  result: PartitionResult,
  code: number,
  message: string,
): void {
  const epoch = broker.partitions.epochOf(slot);
  pending.addBatch();
  result.errorCode = ErrorCode.REQUEST_TIMED_OUT;
  broker.metadataBarrier.wait((isCurrent) => {
    if (pending.isComplete) return;
    const { partitions } = broker;
    const isLeader = isCurrent && partitions.isOpen(slot) && partitions.epochOf(slot) === epoch;
    if (isLeader) reject(result, code, message);
    else rejectNotLeader(broker, pending, slot, result);
    pending.completeBatch();
  });
}

/**
 * Records a retriable rejection so that the producer's later batches cannot overtake the retry, even
 * if this node becomes the leader in between.
 */
function reserveSequence(
  broker: Broker,
  slot: Slot,
  producerId: number,
  epoch: number,
  sequence: number,
): void {
  if (producerId < 0) return;
  broker.partitions.producers.onRejected(slot, producerId, epoch, sequence);
}

function reserveSequenceOf(broker: Broker, slot: Slot, summaries: Float64Array, at: number): void {
  const producerId = f64At(summaries, at + BatchSummary.producerId);
  const epoch = f64At(summaries, at + BatchSummary.producerEpoch);
  reserveSequence(
    broker,
    slot,
    producerId,
    epoch,
    f64At(summaries, at + BatchSummary.baseSequence),
  );
}

/** Checks that there are offsets and log space for the batch. */
function validateCapacity(
  broker: Broker,
  pending: PendingProduce,
  slot: Slot,
  result: PartitionResult,
  batch: Uint8Array,
  count: number,
): boolean {
  if (broker.partitions.endOf(slot) + count > Number.MAX_SAFE_INTEGER)
    return fail(result, ErrorCode.INVALID_RECORD, "the partition has no offsets left");
  const code = broker.partitions.checkAppend(slot, batch.byteLength, pending.isLarge);
  if (code === ErrorCode.NONE) return true;
  const isDisk = code === ErrorCode.KAFKA_STORAGE_ERROR;
  const message = isDisk
    ? storageMessage(broker, "the disk is overloaded")
    : replicationTimeoutMessage;
  return fail(result, code, message);
}

function storageMessage(broker: Broker, otherwise: string): string {
  return broker.partitions.disk.isWritable ? otherwise : diskFullMessage;
}

export const produce = defineHandler<ProduceRequest, ProduceResponse>("Produce", handle);
