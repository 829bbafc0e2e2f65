// Produce (0), v3-13: judge each batch by its facts, hand out offsets, stage it, and answer when it
// is committed. v0-2 are advertised (old clients look there for compression) and refused.
//
// The order of the checks and their codes are Kafka's (ProduceRequest, ReplicaManager, LogValidator,
// ProducerAppendInfo). A batch is never opened here: what a check needs is in the facts.

import type { ProduceRequest, ProduceResponse } from "../../../../proto/kafka/00_produce.ts";
import {
  Attribute,
  Codec,
  BatchSummary,
  summaryStride,
  BatchError,
} from "../../../base/batch_summary.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  type None,
  none,
  noTopicId,
  type Offset,
  type PartitionIndex,
  type Slot,
} from "../../../base/ids.ts";
import type { Call } from "../../../base/node_contract.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { CommitWaiter } from "../../partition/partition.ts";
import { copiesWaitMsMax, creditRequiredMax, frameOverheadBytes } from "../../../base/limits.ts";
import { validateRecords } from "../../../wire/record_validation.ts";
import { type Broker, entry, type Expiring } from "../broker.ts";
import { endpointsOf, hintOf, noHint } from "./leader_hints.ts";

/** Topics are named by id from this version on (KIP-516). */
const topicIdsSince = 13;
/** zstd may be sent from this version on (KIP-110). */
const zstdSince = 7;

type PartitionResult = Mutable<ProduceResponse["topics"][number]["partitions"][number]>;
type TopicResult = ProduceResponse["topics"][number];
type Mutable<T> = { -readonly [K in keyof T]: T[K] };

const tooFewCopies = "too few copies are written in time";
const leaderLost = "its leader was lost before it was done";
const noRecordErrors: PartitionResult["recordErrors"] = [];

/**
 * One request on its way to the disk: answered when its last batch is committed. Where other nodes
 * have a say it is answered after its own timeout at the latest.
 */
class PendingProduce implements Expiring {
  readonly topics: TopicResult[] = [];
  readonly #receivedAt: number;
  /** Log space for the batches seen so far. */
  bytes = 0;
  /** Some result names another leader. */
  hinted = false;
  /** Whether any batch depends on another node. */
  isReplicated = false;
  #broker: Broker;
  #call: Call<ProduceRequest, ProduceResponse>;
  /** Batches that are not committed yet, and one for the planning itself. */
  #open = 1;
  #isAnswered = false;

  constructor(broker: Broker, call: Call<ProduceRequest, ProduceResponse>) {
    this.#broker = broker;
    this.#call = call;
    this.#receivedAt = broker.now;
  }

  get deadline(): number {
    const { timeoutMs } = this.request;
    return (
      this.#receivedAt +
      (this.#broker.hasController ? timeoutMs : Math.min(timeoutMs, copiesWaitMsMax))
    );
  }

  /** The listener waits for disk credit before it submits a request, but not for this much. */
  get isLarge(): boolean {
    return this.bytes > creditRequiredMax;
  }

  get request(): ProduceRequest {
    return this.#call.request;
  }
  get verdicts(): Call["verdicts"] {
    return this.#call.verdicts;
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

  get isAnswered(): boolean {
    return this.#isAnswered;
  }

  waits(): void {
    this.#open += 1;
  }

  /** What is not committed has the error of a timeout until it is. */
  expire(): void {
    const isPatient = this.#broker.now < this.#receivedAt + this.request.timeoutMs;
    for (const { partitions } of this.topics)
      for (const result of partitions) {
        if (result.errorCode !== ErrorCode.REQUEST_TIMED_OUT) continue;
        unplace(result);
        // Clients look for the leader again after this one.
        refuse(result, isPatient ? this.unknownOutcomeCode : result.errorCode, tooFewCopies);
      }
    this.#answer();
  }

  committed(): void {
    this.#open -= 1;
    if (this.#open === 0 && !this.#isAnswered) this.#answer();
  }

  #answer(): void {
    this.#isAnswered = true;
    this.#broker.expiring.delete(this);
    if (this.request.acks !== 0) {
      const { topics } = this;
      const nodeEndpoints = this.hinted
        ? endpointsOf(this.#broker, this.#call, hintsOf(topics))
        : [];
      this.#broker.reply(this.#call, { topics, throttleTimeMs: 0, nodeEndpoints });
      return;
    }
    // acks=0 has no answer; the only way to tell of an error is to close the connection.
    if (this.#failed())
      this.#broker.effects.close(this.#call.connection, "produce with acks=0 failed");
    else this.#broker.effects.reply(this.#call, null);
  }

  #failed(): boolean {
    return this.topics.some((topic) => topic.partitions.some((p) => p.errorCode !== 0));
  }
}

function* hintsOf(topics: readonly TopicResult[]): Iterable<PartitionResult["currentLeader"]> {
  for (const { partitions } of topics)
    for (const { currentLeader } of partitions) yield currentLeader;
}

/** One batch on its way to its copies: this node may give the partition up before it knows. */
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
    this.#producerId = summaries[at + BatchSummary.producerId] ?? -1;
    this.#producerEpoch = summaries[at + BatchSummary.producerEpoch] ?? 0;
    this.#baseSequence = summaries[at + BatchSummary.baseSequence] ?? 0;
  }

  waits(): void {
    this.#result.errorCode = ErrorCode.REQUEST_TIMED_OUT;
    this.#pending.waits();
  }

  committed(): void {
    if (this.#pending.isAnswered) return;
    this.#result.errorCode = ErrorCode.NONE;
    this.#pending.committed();
  }

  failed(slot: Slot): void {
    keepPlace(this.#broker, slot, this.#producerId, this.#producerEpoch, this.#baseSequence);
    if (this.#pending.isAnswered) return;
    unplace(this.#result);
    refuseLeader(this.#broker, this.#pending, slot, this.#result);
    refuse(this.#result, this.#pending.unknownOutcomeCode, leaderLost);
    this.#pending.committed();
  }
}

/** An error names no offset. */
function unplace(result: PartitionResult): void {
  result.baseOffset = none;
  result.logAppendTimeMs = -1;
  result.logStartOffset = none;
}

/** Another node leads the partition: the client is told which. */
function refuseLeader(
  broker: Broker,
  pending: PendingProduce,
  slot: Slot,
  result: PartitionResult,
): void {
  refuse(result, ErrorCode.NOT_LEADER_OR_FOLLOWER, null);
  result.currentLeader = hintOf(broker, slot);
  pending.hinted = true;
}

function plan(broker: Broker, call: Call<ProduceRequest, ProduceResponse>): void {
  const request = call.request;
  const byId = call.version >= topicIdsSince;
  const pending = new PendingProduce(broker, call);
  let at = 0;
  for (const named of request.topics) {
    const topic = byId
      ? broker.image.topicById(named.topicId)
      : broker.image.topicByName(named.name);
    const partitions: PartitionResult[] = [];
    for (const { index, records } of named.partitions) {
      const result = newResult(index);
      partitions.push(result);
      const summaryAt = at;
      if (records !== null) at += summaryStride;
      if (topic === undefined) {
        result.errorCode = byId ? ErrorCode.UNKNOWN_TOPIC_ID : ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
        continue;
      }
      planPartition(broker, pending, topic, result, records, call.summaries, summaryAt);
    }
    pending.topics.push({
      name: named.name,
      topicId: byId ? named.topicId : noTopicId,
      partitions,
    });
  }
  pending.committed();
  // As in Kafka, the timeout bounds the wait for other nodes, not for the local disk.
  if (!pending.isAnswered && (pending.isReplicated || pending.isLarge))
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
  const slot = topic.slots[result.index];
  if (slot === undefined) return refuse(result, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, null);
  const known = slot as Slot; // proof: slots of the image
  const copies = broker.image.placementOf(known).table.width;
  if (!judgeRequest(pending, topic, copies, result, records, summaries, at)) return;
  if (records === null) return;
  if (!judgeBatch(broker, pending, topic, result, records, summaries, at)) return;
  if (!broker.partitions.isLeader(known)) {
    refuseLeader(broker, pending, known, result);
    return keepPlaceOf(broker, known, summaries, at);
  }
  pending.bytes += records.byteLength + frameOverheadBytes;
  pending.isReplicated ||= !broker.partitions.isLocal(known);
  const idempotent = (summaries[at + BatchSummary.producerId] ?? -1) >= 0;
  if (broker.partitions.isOpen(known) && broker.partitions.producers.isReady(known, idempotent)) {
    return appendBatch(broker, pending, topic, known, result, records, summaries, at);
  }
  // First touch: the batch outlives the step, so it and its facts are copied. Later requests for
  // the partition queue behind it and keep their order.
  const batch = new Uint8Array(records); // a copy; `slice` of a Buffer would not be one
  const kept = summaries.slice(at, at + summaryStride);
  pending.waits();
  result.errorCode = ErrorCode.REQUEST_TIMED_OUT;
  broker.partitions.producers.whenReady(known, idempotent, (code) => {
    if (pending.isAnswered) return keepPlaceOf(broker, known, kept, 0);
    result.errorCode = ErrorCode.NONE;
    if (code === ErrorCode.NONE) {
      appendBatch(broker, pending, topic, known, result, batch, kept, 0);
    } else if (code === ErrorCode.NOT_LEADER_OR_FOLLOWER) {
      refuseLeader(broker, pending, known, result);
      keepPlaceOf(broker, known, kept, 0);
    } else {
      refuse(result, code, "the partition could not be loaded");
      if (code === ErrorCode.KAFKA_STORAGE_ERROR) keepPlaceOf(broker, known, kept, 0);
    }
    pending.committed();
  });
}

function refuse(result: PartitionResult, code: number, message: string | null): void {
  result.errorCode = code;
  result.errorMessage = message;
}

/** The "no" of a check. */
function refused(result: PartitionResult, code: number, message: string | null): false {
  refuse(result, code, message);
  return false;
}

/** Checks that come before the log: presence, magic, codec by version, acks, internal topics. */
function judgeRequest(
  pending: PendingProduce,
  topic: Topic,
  copies: number,
  result: PartitionResult,
  records: Uint8Array | null,
  summaries: Float64Array,
  at: number,
): boolean {
  const { request, version } = pending;
  if (records === null || records.byteLength === 0) {
    return refused(
      result,
      ErrorCode.INVALID_RECORD,
      "a produce request needs exactly one record batch per partition",
    );
  }
  const errors = summaries[at + BatchSummary.errors] ?? 0;
  const attributes = summaries[at + BatchSummary.attributes] ?? 0;
  if ((errors & BatchError.magic) !== 0) {
    return refused(result, ErrorCode.INVALID_RECORD, "only record batches of magic 2 are accepted");
  }
  if ((attributes & Attribute.codecMask) === Codec.zstd && version < zstdSince) {
    return refused(
      result,
      ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
      "zstd needs Produce v7 or newer",
    );
  }
  if ((errors & BatchError.severalBatches) !== 0) {
    return refused(
      result,
      ErrorCode.INVALID_RECORD,
      "a produce request needs exactly one record batch per partition",
    );
  }
  if ((attributes & Attribute.transactional) !== 0) {
    const code =
      request.transactionalId === null
        ? ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        : ErrorCode.INVALID_TXN_STATE;
    return refused(result, code, "the partition is not part of a transaction");
  }
  if (request.acks !== -1 && request.acks !== 0 && request.acks !== 1) {
    return refused(result, ErrorCode.INVALID_REQUIRED_ACKS, null);
  }
  if (topic.internal) {
    return refused(
      result,
      ErrorCode.INVALID_TOPIC_EXCEPTION,
      "internal topics are written by the node itself",
    );
  }
  if (request.acks === -1 && topic.minInsyncReplicas(copies) > copies) {
    return refused(
      result,
      ErrorCode.NOT_ENOUGH_REPLICAS,
      "min.insync.replicas asks for more copies than the partition has",
    );
  }
  return true;
}

/** Checks of the batch itself, against its facts and the configuration of its topic. */
function judgeBatch(
  broker: Broker,
  pending: PendingProduce,
  topic: Topic,
  result: PartitionResult,
  batch: Uint8Array,
  summaries: Float64Array,
  at: number,
): boolean {
  const errors = summaries[at + BatchSummary.errors] ?? 0;
  const bytes = summaries[at + BatchSummary.bytes] ?? 0;
  const attributes = summaries[at + BatchSummary.attributes] ?? 0;
  const count = summaries[at + BatchSummary.recordsCount] ?? 0;
  const invalid = ErrorCode.INVALID_RECORD;
  if ((errors & BatchError.size) !== 0) {
    return refused(result, ErrorCode.CORRUPT_MESSAGE, "the length of the record batch is wrong");
  }
  if ((summaries[at + BatchSummary.baseOffset] ?? 0) !== 0) {
    return refused(result, invalid, "the base offset of a produced batch is 0");
  }
  if (bytes > topic.maxMessageBytes) {
    return refused(
      result,
      ErrorCode.MESSAGE_TOO_LARGE,
      `the record batch is larger than max.message.bytes (${topic.maxMessageBytes}, at most half of storage.segment_max_size)`,
    );
  }
  if ((errors & BatchError.crc) !== 0) {
    return refused(result, ErrorCode.CORRUPT_MESSAGE, "the CRC-32C of the record batch is wrong");
  }
  if ((attributes & Attribute.codecMask) > Codec.zstd) {
    return refused(result, invalid, "unknown compression codec");
  }
  if (count <= 0 || (summaries[at + BatchSummary.lastOffsetDelta] ?? 0) !== count - 1) {
    return refused(result, invalid, "record count and last offset delta disagree");
  }
  if ((attributes & Attribute.control) !== 0) {
    return refused(result, invalid, "clients may not write control batches");
  }
  if (
    (summaries[at + BatchSummary.producerId] ?? -1) >= 0 &&
    (summaries[at + BatchSummary.baseSequence] ?? -1) < 0
  ) {
    return refused(result, invalid, "a batch with a producer id needs a base sequence");
  }
  const verdict = pending.verdicts?.get(at);
  const rejection =
    verdict === undefined
      ? validateRecords(batch, summaries, at, topic.configs, broker.wall)
      : verdict;
  if (rejection !== null) {
    result.recordErrors = rejection.recordErrors ?? noRecordErrors;
    return refused(result, rejection.code, rejection.message);
  }
  if (bytes > topic.segmentBytes) {
    return refused(
      result,
      ErrorCode.RECORD_LIST_TOO_LARGE,
      "the record batch is larger than segment.bytes",
    );
  }
  return true;
}

/** The last two checks (producer state, room) and the append. The partition is open. */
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
  const count = summaries[at + BatchSummary.recordsCount] ?? 0;
  const producerId = summaries[at + BatchSummary.producerId] ?? -1;
  const waiting = new PendingBatch(broker, pending, result, summaries, at);
  if (producerId >= 0) {
    const verdict = broker.partitions.producers
      .tableOf(slot)
      .judge(
        producerId,
        summaries[at + BatchSummary.producerEpoch] ?? 0,
        summaries[at + BatchSummary.baseSequence] ?? 0,
        count,
      );
    switch (verdict.kind) {
      case "append":
        break;
      case "fenced":
        return refuse(
          result,
          ErrorCode.INVALID_PRODUCER_EPOCH,
          "a newer epoch of this producer has written",
        );
      case "out-of-order": {
        const words = "the sequence does not follow the last one";
        const code = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER;
        return refuseAsLeader(broker, pending, slot, result, code, words);
      }
      case "behind-refused":
        return refuse(
          result,
          ErrorCode.KAFKA_STORAGE_ERROR,
          "an earlier batch of this producer was refused and comes first",
        );
      case "duplicate": {
        result.baseOffset = verdict.baseOffset as Offset; // proof: an offset that was handed out
        result.logAppendTimeMs = topic.logAppendTime ? verdict.timestamp : -1;
        result.logStartOffset = broker.partitions.logStartOf(slot);
        const end = (verdict.lastOffset + 1) as Offset; // proof: one behind an offset that was handed out
        if (end > broker.partitions.highWatermarkOf(slot)) {
          waiting.waits();
          broker.partitions.whenCommitted(slot, end, waiting);
        }
        return;
      }
    }
  }
  const { expectedEnd } = pending;
  if (expectedEnd !== none && expectedEnd !== broker.partitions.endOf(slot)) {
    const words = `the partition ends at ${broker.partitions.endOf(slot)}, not at ${expectedEnd}`;
    return refuseAsLeader(broker, pending, slot, result, ErrorCode.OFFSET_OUT_OF_RANGE, words);
  }
  if (!hasRoom(broker, pending, slot, result, batch, count))
    return keepPlaceOf(broker, slot, summaries, at);
  const overLimit = producerId < 0 ? null : broker.partitions.producers.admit(slot, producerId);
  if (overLimit !== null) return refuse(result, ErrorCode.POLICY_VIOLATION, overLimit);
  const logAppendTime = topic.logAppendTime ? broker.wall : -1;
  const timestamp = topic.logAppendTime
    ? broker.wall
    : (summaries[at + BatchSummary.highestTimestamp] ?? -1);
  waiting.waits();
  const base = broker.partitions.append(slot, batch, count, logAppendTime, waiting);
  if (producerId >= 0) {
    broker.partitions.producers
      .tableOf(slot)
      .remember(
        producerId,
        summaries[at + BatchSummary.producerEpoch] ?? 0,
        summaries[at + BatchSummary.baseSequence] ?? 0,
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
 * Refuses a batch for what came before it. The client takes that for final, so it has to be true: who was
 * replaced as the leader and has not heard of it does not know what the next one took.
 */
function refuseAsLeader(
  broker: Broker,
  pending: PendingProduce,
  slot: Slot,
  result: PartitionResult,
  code: number,
  words: string,
): void {
  const epoch = broker.partitions.epochOf(slot);
  pending.waits();
  result.errorCode = ErrorCode.REQUEST_TIMED_OUT;
  broker.metadataBarrier.wait((isCertain) => {
    if (pending.isAnswered) return;
    const { partitions } = broker;
    const isLeader = isCertain && partitions.isOpen(slot) && partitions.epochOf(slot) === epoch;
    if (isLeader) refuse(result, code, words);
    else refuseLeader(broker, pending, slot, result);
    pending.committed();
  });
}

/**
 * The batch is refused and may come again: no later one of its producer goes before it, also where this
 * node leads the partition only when that one arrives.
 */
function keepPlace(
  broker: Broker,
  slot: Slot,
  producerId: number,
  epoch: number,
  sequence: number,
): void {
  if (producerId < 0) return;
  broker.partitions.producers.onRejected(slot, producerId, epoch, sequence);
}

function keepPlaceOf(broker: Broker, slot: Slot, summaries: Float64Array, at: number): void {
  const producerId = summaries[at + BatchSummary.producerId] ?? -1;
  const epoch = summaries[at + BatchSummary.producerEpoch] ?? 0;
  keepPlace(broker, slot, producerId, epoch, summaries[at + BatchSummary.baseSequence] ?? 0);
}

/** Offsets and bytes for one more batch; the "no" is in the result. */
function hasRoom(
  broker: Broker,
  pending: PendingProduce,
  slot: Slot,
  result: PartitionResult,
  batch: Uint8Array,
  count: number,
): boolean {
  if (broker.partitions.endOf(slot) + count > Number.MAX_SAFE_INTEGER)
    return refused(result, ErrorCode.INVALID_RECORD, "the partition has no offsets left");
  const code = broker.partitions.checkAppend(slot, batch.byteLength, pending.isLarge);
  if (code === ErrorCode.NONE) return true;
  const isDisk = code === ErrorCode.KAFKA_STORAGE_ERROR;
  const message = isDisk ? "the disk takes no more bytes now" : tooFewCopies;
  return refused(result, code, message);
}

export const produce = entry<ProduceRequest, ProduceResponse>("Produce", plan);
