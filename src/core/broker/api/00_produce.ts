// Produce (0), v3-13: validates each batch, appends it, and responds once all have committed.
// Versions 0-2 are rejected, but advertised because old clients use them to detect compression.
//
// The order of the checks and their error codes follow Kafka (ProduceRequest, ReplicaManager,
// LogValidator, ProducerAppendInfo).

import type { ProduceRequest, ProduceResponse } from "../../../../proto/kafka/00_produce.ts";
import { f64At } from "../../../base/arrays.ts";
import { BatchSummary, summaryStride } from "../../../contracts/log/batch_summary.ts";
import { diskFullMessage, diskLowMessage, ErrorCode } from "../../../base/error_code.ts";
import {
  fixedPartitionSequence,
  keyedProducerIdMin,
  type None,
  none,
  noTopicId,
  type Offset,
  type PartitionIndex,
  type Slot,
} from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { AppendExtras } from "../../partition/partition.ts";
import {
  batchOverheadBytes,
  partitionEndMax,
  requestElementBytes,
  waiterBytes,
} from "../../../limits/limits.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { noHint } from "./leader_hints.ts";
import {
  type PartitionResult,
  quorumOfflineMessage,
  PendingProduce,
  PendingBatch,
  rejectNotLeader,
  reject,
} from "../produce/pending_produce.ts";
import {
  noRecordErrors,
  isTransactional,
  fail,
  validateRequest,
  validateBatch,
  revalidateBatch,
} from "../produce/batch_checks.ts";
import { extrasBytes, extrasReaderOf } from "../produce/append_extras.ts";
import { auditErasure, hasErasureBit, validateErasure } from "../produce/erasure_checks.ts";
import { inRound, needsRound, reportDueTimes } from "../produce/delayed_batches.ts";
import { validateMirroredBatch } from "../produce/mirrored_checks.ts";
import { isGracePeriodOver } from "../produce/quorum_check.ts";
import { isMirroredBatch } from "../../../wire/mirrored_batches.ts";

/** The first version that identifies topics by ID (KIP-516). */
const topicIdsSince = 13;
/** The first version that knows TRANSACTION_ABORTABLE (KIP-890). */
const abortableSince = 11;
/** The first version of transaction version 2, in which Produce adds the partition (KIP-890). */
const addsPartitionSince = 12;

function handle(broker: Broker, call: Call<ProduceRequest, ProduceResponse>): void {
  const request = call.request;
  const byId = call.version >= topicIdsSince;
  const pending = new PendingProduce(broker, call);
  const { transactionalId } = request;
  const producerCount = transactionalId === null ? 0 : countTransactionalProducers(call);
  const transactionDenial =
    transactionalId !== null && producerCount > 0
      ? broker.access.check(call, "TransactionalId", transactionalId)
      : null;
  const extrasOf = extrasReaderOf(call);
  let at = 0;
  let entry = -1;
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
      entry += 1;
      if (records !== null) at += summaryStride;
      if (denial !== null) {
        // The message would reveal the name of a topic that was given by id.
        reject(result, denial.code, null);
        continue;
      }
      const slot = (topic?.slots[index] ?? none) as Slot | None; // proof: a slot of the image
      if (topic === undefined && byId) reject(result, ErrorCode.UNKNOWN_TOPIC_ID, null);
      // Kafka rejects this too. Each producer would need a verification of its own.
      else if (topic !== undefined && producerCount > 1)
        reject(result, ErrorCode.INVALID_PRODUCER_ID_MAPPING, mixedMessage);
      else if (topic === undefined || slot === none)
        reject(result, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, null);
      else {
        const extras = extrasOf?.(entry, summaryAt) ?? null;
        planPartition(
          broker,
          pending,
          topic,
          slot,
          result,
          records,
          call.summaries,
          summaryAt,
          extras,
        );
      }
      if (records !== null) pending.reserveIfRetried(slot, result, call.summaries, summaryAt);
    }
    pending.topics.push({
      name: requestTopic.name,
      topicId: byId ? requestTopic.topicId : noTopicId,
      partitions,
    });
  }
  pending.completeBatch();
  if (!pending.isComplete && !pending.isOnlyOnLocalDisk) broker.expiring.add(pending);
}

/** Returns the number of producer IDs and epochs in the transactional batches, but at most 2. */
function countTransactionalProducers({ request, summaries }: Call<ProduceRequest>): number {
  let at = -summaryStride;
  let first = -1;
  const differs = (field: number): boolean =>
    f64At(summaries, at + field) !== f64At(summaries, first + field);
  for (const { partitions } of request.topics)
    for (const { records } of partitions) {
      if (records === null || !isTransactional(summaries, (at += summaryStride))) continue;
      if (first < 0) first = at;
      else if (differs(BatchSummary.producerId) || differs(BatchSummary.producerEpoch)) return 2;
    }
  return first < 0 ? 0 : 1;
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
    keyedLog: null,
    scheduleTimes: null,
  };
}

function planPartition(
  broker: Broker,
  pending: PendingProduce,
  topic: Topic,
  slot: Slot,
  result: PartitionResult,
  records: Uint8Array | null,
  summaries: Float64Array,
  at: number,
  extras: AppendExtras | null,
): void {
  const replicationFactor = broker.image.placementOf(slot).table.width;
  const isValid =
    validateRequest(pending, topic, replicationFactor, result, records, summaries, at) &&
    records !== null &&
    (topic.isMirrored || isMirroredBatch(summaries, at)
      ? validateMirroredBatch(broker, pending, topic, result, summaries, at)
      : validateBatch(broker, pending, topic, result, records, summaries, at)) &&
    (!hasErasureBit(summaries, at) ||
      validateErasure(broker, pending.call, topic, result, records, summaries, at));
  if (!isValid) {
    if (result.errorCode === ErrorCode.MESSAGE_TOO_LARGE)
      broker.oversized.logRejection(
        slot,
        f64At(summaries, at + BatchSummary.bytes),
        result.errorMessage ?? "",
      );
    return;
  }
  if (!broker.partitions.isLeader(slot)) return rejectNotLeader(broker, pending, slot, result);
  pending.isReplicated ||= !broker.partitions.isLocal(slot);
  const producerId = f64At(summaries, at + BatchSummary.producerId);
  const producerEpoch = f64At(summaries, at + BatchSummary.producerEpoch);
  const transactionalId = isTransactional(summaries, at) ? pending.request.transactionalId : null;
  const { owner } = pending;
  const isReady =
    transactionalId === null
      ? broker.partitions.isOpen(slot) && broker.partitions.producers.isReady(slot, producerId >= 0)
      : broker.transactionalBatches.canAppend(slot, transactionalId, producerId, producerEpoch);
  const isDelayed = topic.delayTarget !== null;
  const awaitsQueue = isDelayed && needsRound(broker, slot);
  if (isReady && !awaitsQueue) {
    return appendBatch(broker, pending, topic, slot, result, records, summaries, at, extras);
  }
  // A partition that becomes ready on its own sends the ID in a verification of its own.
  const idBytes = 3 * (transactionalId?.length ?? 0);
  const requestBytes = pending.hasWaited ? 0 : waitingRequestBytes;
  const copyBytes =
    records.byteLength + requestElementBytes + idBytes + requestBytes + extrasBytes(extras);
  if (isGracePeriodOver(broker, slot))
    return reject(result, ErrorCode.NOT_ENOUGH_REPLICAS, quorumOfflineMessage);
  pending.memory.charge(copyBytes);
  // A coordinator that is unavailable must not use up the window of other writes.
  const awaitsCoordinator = transactionalId !== null || awaitsQueue;
  const windowBytes = awaitsCoordinator ? 0 : copyBytes;
  broker.partitions.writeWindow.add(slot, windowBytes);
  pending.hasWaited = true;
  // The batch outlives this step, so copy it and its summary. Later batches queue behind it.
  const batch = new Uint8Array(records); // a copy; `slice` of a Buffer would not be one
  const summary = summaries.slice(at, at + summaryStride);
  pending.addBatch();
  result.errorCode = ErrorCode.REQUEST_TIMED_OUT;
  const resume = (code: number): void => {
    pending.memory.charge(-copyBytes);
    broker.partitions.writeWindow.remove(slot, windowBytes, false);
    if (!pending.isComplete) {
      result.errorCode = ErrorCode.NONE;
      if (code === ErrorCode.NONE)
        appendBatch(broker, pending, topic, slot, result, batch, summary, 0, extras);
      else if (code === ErrorCode.NOT_LEADER_OR_FOLLOWER)
        rejectNotLeader(broker, pending, slot, result);
      else reject(result, ...admissionError(broker, code, pending.version));
    }
    pending.reserveIfRetried(slot, result, summary, 0);
    pending.completeBatch();
  };
  const isLoaded = (): boolean =>
    broker.partitions.isOpen(slot) &&
    (producerId < 0 || broker.partitions.producers.isLoaded(slot));
  const onReady = (code: number): void =>
    isDelayed && code === ErrorCode.NONE
      ? inRound(broker, slot, batch, isLoaded, resume)
      : resume(code);
  // The coordinator may be unavailable, which must not stop the owner's other producers.
  if (awaitsCoordinator) pending.call.reservation?.park();
  if (transactionalId === null)
    return broker.partitions.producers.whenReady(slot, producerId >= 0, onReady);
  const mode = pending.version >= addsPartitionSince ? "add" : "verify";
  broker.transactionalBatches.admit(
    slot,
    { transactionalId, producerId, producerEpoch, owner },
    mode,
    onReady,
  );
}

/** An estimate of what a waiting batch keeps of its request after a disconnect. */
const waitingRequestBytes = 1024;

const deferredMessage = "an earlier batch of this producer must be retried first";
const queueUnavailableMessage =
  'the tracked queue of the delayed records is not available; check "pyralog health"';
const mixedMessage = "the transactional batches of a request must have one producer ID and epoch";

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
    case ErrorCode.REQUEST_TIMED_OUT:
      return [ErrorCode.NOT_ENOUGH_REPLICAS, queueUnavailableMessage];
    case ErrorCode.INVALID_PRODUCER_EPOCH:
      return [code, "the transaction timed out, or another producer uses its transactional.id"];
    case ErrorCode.INVALID_PRODUCER_ID_MAPPING:
      return [code, "the producer id does not belong to this transactional.id"];
    default:
      return [code, storageMessage(broker, "the partition could not be loaded")];
  }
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
  extras: AppendExtras | null,
): void {
  if (!revalidateBatch(topic, result, summaries, at)) return;
  if (topic.isKeyed)
    result.keyedLog = { topicId: topic.id, leaderEpoch: broker.partitions.epochOf(slot) };
  // Only a mirrored batch can have more offsets than records.
  const count = f64At(summaries, at + BatchSummary.lastOffsetDelta) + 1;
  const isMirrored = isMirroredBatch(summaries, at);
  const producerId = f64At(summaries, at + BatchSummary.producerId);
  const epoch = f64At(summaries, at + BatchSummary.producerEpoch);
  const sequence = f64At(summaries, at + BatchSummary.baseSequence);
  const inTransaction = isTransactional(summaries, at);
  const waiter = new PendingBatch(broker, pending, slot, result, summaries, at);
  if (producerId >= 0) {
    const { producers } = broker.partitions;
    const table = producers.tableOf(slot);
    const startsAtZero = inTransaction && pending.version >= addsPartitionSince;
    const outcome = table.validate(producerId, epoch, sequence, count, startsAtZero);
    const isValid = outcome.kind === "append";
    const isNew = isValid || outcome.kind === "out-of-order";
    if (isNew && producers.defer(slot, producerId, epoch, sequence, isValid)) {
      pending.deferred = result;
      return broker.partitions.disk.isWritable
        ? reject(result, ErrorCode.NOT_ENOUGH_REPLICAS, deferredMessage)
        : reject(result, ErrorCode.KAFKA_STORAGE_ERROR, diskFullMessage);
    }
    switch (outcome.kind) {
      case "append":
        // This needs no confirmation of leadership: any later leader knows the generation too.
        if (
          producerId >= keyedProducerIdMin &&
          sequence !== fixedPartitionSequence &&
          epoch < topic.growths.length
        )
          return reject(result, ErrorCode.INVALID_PRODUCER_EPOCH, "partitions have been added");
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
      case "duplicate": {
        const end = (outcome.lastOffset + 1) as Offset; // proof: follows an assigned offset
        const isCommitted = end <= broker.partitions.highWatermarkOf(slot);
        if (!isCommitted && !awaitOriginal(broker, pending, slot, result, end, waiter)) return;
        result.baseOffset = outcome.baseOffset as Offset; // proof: an assigned offset
        result.logAppendTimeMs = topic.logAppendTime ? outcome.timestamp : -1;
        if (topic.delayTarget !== null) reportDueTimes(broker, pending, slot, result, batch, true);
        result.logStartOffset = broker.partitions.logStartOf(slot);
        return;
      }
    }
  }
  const expectedEnd = isMirrored
    ? f64At(summaries, at + BatchSummary.baseOffset)
    : pending.expectedEnd;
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
  // This follows the check for a duplicate, because a retry would conflict with its own record.
  const checked = broker.partitions.features.checkAppend(slot, topic, batch, pending.owner, extras);
  if (!(checked instanceof Uint8Array)) {
    const { code, message, recordErrors = noRecordErrors, needsLeadership } = checked;
    if (needsLeadership === true)
      return rejectIfStillLeader(broker, pending, slot, result, code, message, recordErrors);
    result.recordErrors = recordErrors;
    return reject(result, code, message);
  }
  batch = checked;
  if (!validateCapacity(broker, slot, result, batch, count)) return;
  const overLimit =
    producerId < 0 ? null : broker.partitions.producers.admit(slot, producerId, pending.owner);
  if (overLimit !== null) return reject(result, ErrorCode.POLICY_VIOLATION, overLimit);
  const logAppendTime = topic.logAppendTime && !isMirrored ? broker.partitions.clock.stamp : -1;
  const timestamp = topic.logAppendTime
    ? broker.wall
    : f64At(summaries, at + BatchSummary.highestTimestamp);
  waiter.markPending(batch.byteLength + batchOverheadBytes);
  pending.lacksCredit ||= !broker.partitions.disk.canStage(batch.byteLength);
  pending.traceAppend(slot);
  const recordCount = f64At(summaries, at + BatchSummary.recordsCount);
  const base = broker.partitions.append(
    slot,
    batch,
    count,
    logAppendTime,
    waiter,
    recordCount,
    pending.owner,
    extras,
  );
  if (producerId >= 0) {
    const table = broker.partitions.producers.tableOf(slot);
    broker.partitions.producers.onAccepted(slot, producerId, epoch, sequence);
    if (inTransaction) table.transactions.recordBatch(producerId, base, broker.wall);
    table.recordBatch(
      producerId,
      epoch,
      sequence,
      count,
      base,
      timestamp,
      broker.wall,
      pending.owner,
    );
  }
  broker.partitions.producers.onAppended(slot, batch.byteLength);
  result.baseOffset = base;
  if (hasErasureBit(summaries, at)) auditErasure(broker, pending.call, topic, result, recordCount);
  result.logAppendTimeMs = logAppendTime;
  if (topic.delayTarget !== null) reportDueTimes(broker, pending, slot, result, batch, false);
  result.logStartOffset = broker.partitions.logStartOf(slot);
}

/** Lets a retried batch wait for its original, which ends at `end`. False if it was rejected. */
function awaitOriginal(
  broker: Broker,
  pending: PendingProduce,
  slot: Slot,
  result: PartitionResult,
  end: Offset,
  waiter: PendingBatch,
): boolean {
  if (broker.partitions.isQuorumOffline(slot) || isGracePeriodOver(broker, slot))
    return fail(result, pending.quorumOfflineCode, quorumOfflineMessage);
  pending.hasWaiter = true;
  waiter.markPending(waiterBytes);
  broker.partitions.whenCommitted(slot, end, waiter);
  return true;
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
  recordErrors = noRecordErrors,
): void {
  pending.hasWaiter = true;
  pending.memory.charge(waiterBytes);
  const epoch = broker.partitions.epochOf(slot);
  const configs = broker.image.slotTopic(slot)?.configs;
  pending.addBatch();
  result.errorCode = ErrorCode.REQUEST_TIMED_OUT;
  broker.metadataBarrier.wait((isCurrent) => {
    pending.memory.charge(-waiterBytes);
    if (pending.isComplete) return;
    const { partitions } = broker;
    const isLeader = isCurrent && partitions.isOpen(slot) && partitions.epochOf(slot) === epoch;
    // The client may have changed the topic's configs through another node just before its write.
    if (isLeader && broker.image.slotTopic(slot)?.configs === configs) {
      result.recordErrors = recordErrors;
      reject(result, code, message);
    } else rejectNotLeader(broker, pending, slot, result);
    pending.completeBatch();
  });
}

/** Checks that there are offsets and log space for the batch, and that no restore would delete it. */
function validateCapacity(
  broker: Broker,
  slot: Slot,
  result: PartitionResult,
  batch: Uint8Array,
  count: number,
): boolean {
  if (broker.partitions.endOf(slot) + count > partitionEndMax)
    return fail(result, ErrorCode.INVALID_RECORD, "the partition has no offsets left");
  if (broker.image.isReplacingTopics)
    return fail(
      result,
      ErrorCode.NOT_ENOUGH_REPLICAS,
      'a restore is in progress; if it was interrupted, run "pyralog restore" again',
    );
  // A backlog that retention cannot delete must leave room for workers to finish it.
  if (
    broker.image.slotTopic(slot)?.isHeld === true &&
    broker.partitions.disk.isNearlyFull(broker.settings.segmentBytes)
  )
    return fail(result, ErrorCode.KAFKA_STORAGE_ERROR, diskLowMessage);
  const code = isGracePeriodOver(broker, slot)
    ? ErrorCode.NOT_ENOUGH_REPLICAS
    : broker.partitions.checkAppend(slot, batch.byteLength, true);
  if (code === ErrorCode.NONE) return true;
  const isDisk = code === ErrorCode.KAFKA_STORAGE_ERROR;
  const message = isDisk
    ? storageMessage(broker, "the disk is impaired or stalled")
    : quorumOfflineMessage;
  return fail(result, code, message);
}

function storageMessage(broker: Broker, otherwise: string): string {
  return broker.partitions.disk.isWritable ? otherwise : diskFullMessage;
}

export const produce = defineHandler<ProduceRequest, ProduceResponse>("Produce", handle);
