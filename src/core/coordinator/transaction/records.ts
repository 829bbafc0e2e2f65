// The state of a transactional id, and its record in `__transaction_state`.

import {
  TransactionLogKey,
  TransactionLogValue,
} from "../../../../proto/records/transaction_state.ts";
import { viewOf } from "../../../base/arrays.ts";
import { type None, none, type PartitionIndex, type ProducerId } from "../../../base/ids.ts";
import { decodeVersioned, encodeVersioned } from "../../../wire/codec.ts";
import type { NewRecord, StoredRecord } from "../../../wire/records.ts";
import { type DecodeRejection, isRejected, rejection } from "../../../wire/rejection.ts";

/** The index is the stored value. */
export const transactionStates = [
  "Empty",
  "Ongoing",
  "PrepareCommit",
  "PrepareAbort",
  "CompleteCommit",
  "CompleteAbort",
] as const;

export interface Transaction {
  readonly state: (typeof transactionStates)[number];
  readonly producerId: ProducerId;
  readonly producerEpoch: number;
  /** The id whose epochs ran out, or -1. */
  readonly previousProducerId: ProducerId | None;
  /** The epoch from which InitProducerId may still resume (KIP-360), or -1. */
  readonly lastProducerEpoch: number;
  readonly timeoutMs: number;
  /** By topic name. Empty unless the transaction is ongoing or prepared. */
  readonly partitions: ReadonlyMap<string, ReadonlySet<PartitionIndex>>;
  /** Unix ms; -1 in the state Empty. */
  readonly startedAt: number;
  /** Unix ms. */
  readonly updatedAt: number;
  /** 2 if the last transaction ended with an epoch bump (KIP-890), otherwise 0. */
  readonly version: number;
}

export interface TransactionRecord {
  readonly id: string;
  /** Null is a tombstone. */
  readonly value: Transaction | null;
}

/**
 * Kafka's value has no field for the last epoch, so a retry after a failover would be fenced. A
 * header keeps the value readable by Kafka's tools. Other headers are ignored.
 */
const lastEpochHeader = "lastProducerEpoch";

/** The memory of a transactional id without partitions. */
export function idBytes(id: string): number {
  return 384 + 3 * id.length;
}

/** Estimates the memory of a transactional id. Its record is never larger. */
export function transactionBytes(id: string, transaction: Transaction | null | undefined): number {
  if (!transaction) return 0;
  const { partitions } = transaction;
  let bytes = knownBytes.get(partitions) ?? 0;
  if (bytes > 0) return idBytes(id) + bytes;
  for (const [topic, { size }] of partitions) bytes += topicBytes(topic) + partitionBytes * size;
  if (partitions.size > summedTopicsMax) knownBytes.set(partitions, bytes);
  return idBytes(id) + bytes;
}

export const partitionBytes = 16;

/** A topic has its own set of partitions. */
export function topicBytes(topic: string): number {
  return 384 + topic.length;
}

/** A rejected request must not cost a visit to every topic of its transaction. */
const knownBytes = new WeakMap<Transaction["partitions"], number>();
const summedTopicsMax = 16;

export function encodeTransactionRecord(
  { id, value }: TransactionRecord,
  timestamp: number,
): NewRecord {
  const key = encodeVersioned(TransactionLogKey, 0, { transactionalId: id });
  if (value === null) return { key, value: null, timestamp };
  const partitions = [...value.partitions].map(([topic, ids]) => ({
    topic,
    partitionIds: [...ids],
  }));
  const bytes = encodeVersioned(TransactionLogValue, 1, {
    producerId: value.producerId,
    previousProducerId: value.previousProducerId,
    nextProducerId: none,
    producerEpoch: value.producerEpoch,
    nextProducerEpoch: none,
    transactionTimeoutMs: value.timeoutMs,
    transactionStatus: transactionStates.indexOf(value.state),
    transactionPartitions: value.state === "Empty" ? null : partitions,
    transactionLastUpdateTimestampMs: value.updatedAt,
    transactionStartTimestampMs: value.startedAt,
    clientTransactionVersion: value.version,
  });
  const lastEpoch = Uint8Array.of(value.lastProducerEpoch >> 8, value.lastProducerEpoch);
  const headers = [{ key: lastEpochHeader, value: lastEpoch }];
  return { key, value: bytes, timestamp, headers };
}

/** Rejects a malformed record or a future version, because skipping it would lose state. */
export function decodeTransactionRecord(record: StoredRecord): TransactionRecord | DecodeRejection {
  if (record.key === null) return rejection("truncated");
  const key = decodeVersioned(TransactionLogKey, record.key);
  if (isRejected(key)) return key;
  if (record.value === null) return { id: key.transactionalId, value: null };
  const stored = decodeVersioned(TransactionLogValue, record.value);
  if (isRejected(stored)) return stored;
  const state = transactionStates[stored.transactionStatus];
  if (state === undefined || stored.producerId === none) return rejection("version");
  const lastEpoch = record.headers.find((header) => header.key === lastEpochHeader)?.value;
  const value: Transaction = {
    state,
    producerId: stored.producerId,
    producerEpoch: stored.producerEpoch,
    previousProducerId: stored.previousProducerId,
    lastProducerEpoch: lastEpoch?.byteLength === 2 ? viewOf(lastEpoch).getInt16(0) : none,
    timeoutMs: stored.transactionTimeoutMs,
    partitions: new Map(
      stored.transactionPartitions?.map(({ topic, partitionIds }) => [
        topic,
        new Set(partitionIds),
      ]),
    ),
    startedAt: stored.transactionStartTimestampMs,
    updatedAt: stored.transactionLastUpdateTimestampMs,
    version: stored.clientTransactionVersion,
  };
  return { id: key.transactionalId, value };
}
