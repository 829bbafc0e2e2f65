// The state machine for the transactional ids of one `__transaction_state` partition. Sources:
// KIP-98, KIP-360 (epoch bumps by the producer) and KIP-890 (an epoch bump per transaction).
//
//   Empty | Complete* -> Ongoing        the first partition is added
//   Ongoing -> Prepare*                 EndTxn; or an abort by timeout or InitProducerId
//   Empty | Complete* -> PrepareAbort   EndTxn v5 aborts a transaction without partitions
//   Prepare* -> Complete*               every partition has committed its marker
//   Empty | Complete* -> Empty          InitProducerId
//
// Invariants: a committed Prepare record decides the outcome, and no request changes a prepared
// transaction; exactly the ongoing transactions have a timer; no producer is given `epochMax`, so
// the coordinator can always fence it.

import { assert } from "../../../base/assert.ts";
import { Deadlines } from "../../../base/deadlines.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, type PartitionIndex, type ProducerId } from "../../../base/ids.ts";
import { transactionBytesMax } from "../../../limits/limits.ts";
import type { Producer, ShardOperation } from "../runtime/state_machine.ts";
import {
  idBytes,
  partitionBytes,
  topicBytes,
  type Transaction,
  transactionBytes,
  type TransactionRecord,
} from "./records.ts";
import type { ShardMemory } from "../runtime/shard_memory.ts";

export interface TransactionEvent {
  readonly event: "transaction-timed-out" | "transaction-rejected";
  readonly transactionalId: string;
  readonly remedy: string;
}

export type Operation = ShardOperation<TransactionRecord, TransactionEvent>;

export interface TransactionalProducer extends Producer {
  readonly transactionalId: string;
}

/** A producer, and the client that is charged for its request. The owner is empty if it is unknown. */
export interface OwnedProducer extends TransactionalProducer {
  readonly owner: string;
}

export interface TopicPartition {
  readonly topic: string;
  readonly partition: PartitionIndex;
}

/** The new state, an error code, or a request to run the operation again with an unused id. */
export type Result = Transaction | number | "needs-producer-id";

interface ShardHost {
  /** Kafka: transactional.id.expiration.ms. */
  readonly expirationMs: number;
  readonly memory: ShardMemory;
  /** Called once a Prepare record is committed. The host calls `complete` when it is done. */
  writeMarkers(id: string, transaction: Transaction, owner: string): void;
}

const epochMax = 0x7fff;
/** Kafka's default for transaction.remove.expired.transaction.cleanup.interval.ms. */
const sweepIntervalMsMax = 3_600_000;
const sweepIdsPerTick = 1000;
const rejectionLogIntervalMs = 1000;
const noPartitions: Transaction["partitions"] = new Map();

type State = Transaction["state"];

/** The states that a new record may have. A Complete state repeats with a new producer id. */
const nextStates: Readonly<Record<State, readonly State[]>> = {
  Empty: ["Empty", "Ongoing", "PrepareAbort"],
  Ongoing: ["Ongoing", "PrepareCommit", "PrepareAbort"],
  PrepareCommit: ["CompleteCommit"],
  PrepareAbort: ["CompleteAbort"],
  CompleteCommit: ["CompleteCommit", "Empty", "Ongoing", "PrepareAbort"],
  CompleteAbort: ["CompleteAbort", "Empty", "Ongoing", "PrepareAbort"],
};

/** Checks the records that this coordinator writes. Those that it loads may have gaps. */
function assertTransition(current: Transaction | undefined, next: Transaction): void {
  if (current === undefined)
    return assert(next.state === "Empty", "a transactional id starts empty");
  assert(nextStates[current.state].includes(next.state), "a transaction follows its state diagram");
  const hasNewId = next.producerEpoch === 0 && next.previousProducerId === current.producerId;
  if (hasNewId && !isPrepared(current) && current.state !== "Ongoing") return;
  assert(
    next.producerId === current.producerId,
    "only an idle transactional id changes its producer",
  );
  assert(next.producerEpoch >= current.producerEpoch, "a producer's epoch never decreases");
  if (current.state === "Ongoing" && isPrepared(next))
    assert(next.partitions === current.partitions, "a decision covers every added partition");
}

function isPrepared({ state }: Transaction): boolean {
  return state === "PrepareCommit" || state === "PrepareAbort";
}

export function hasPartition(
  { partitions }: Transaction,
  { topic, partition }: TopicPartition,
): boolean {
  return partitions.get(topic)?.has(partition) === true;
}

function withProducerId(current: Transaction, producerId: ProducerId): Transaction {
  return { ...current, producerId, producerEpoch: 0, previousProducerId: current.producerId };
}

/** Whether the producer has missed the response that replaced its exhausted id. */
function hasMissedNewId(current: Transaction, { producerId, producerEpoch }: Producer): boolean {
  return (
    producerId === current.previousProducerId &&
    producerEpoch === epochMax - 1 &&
    current.producerEpoch === 0
  );
}

export class TransactionShard {
  readonly #host: ShardHost;
  /** Changed only by `apply`, so an operation writes at most one record per id. */
  readonly #transactions = new Map<string, Transaction>();
  readonly #timeouts = new Deadlines<string>();
  /** When the next scan for expired ids starts, in monotonic ms. */
  #nextSweep = 0;
  #sweep: Iterator<[string, Transaction]> | null = null;
  /** Monotonic ms. */
  #rejectionLoggedAt = -Infinity;

  constructor(host: ShardHost) {
    this.#host = host;
  }

  /** By transactional id. */
  get transactions(): ReadonlyMap<string, Transaction> {
    return this.#transactions;
  }

  apply({ id, value }: TransactionRecord): void {
    const before = transactionBytes(id, this.#transactions.get(id));
    this.#host.memory.resize(id, transactionBytes(id, value) - before);
    if (value === null) this.#transactions.delete(id);
    else this.#transactions.set(id, value);
  }

  finishLoading(operation: Operation): void {
    for (const [id, transaction] of this.#transactions) {
      if (isPrepared(transaction)) this.#writeMarkers(operation, id, transaction);
      if (transaction.state !== "Ongoing") continue;
      // The start can be ahead of `time`, which is 0 until another machine has reported its clock.
      const elapsedMs = Math.max(0, operation.time - transaction.startedAt);
      this.#timeouts.set(id, operation.now + transaction.timeoutMs - elapsedMs);
    }
  }

  /**
   * Gives the producer a new epoch, which fences all earlier ones. A running producer sends its id
   * and epoch, and a new one sends -1. An ongoing transaction is aborted first.
   */
  initProducer(
    operation: Operation,
    request: TransactionalProducer,
    timeoutMs: number,
    unusedId: ProducerId | null,
  ): Result {
    const id = request.transactionalId;
    const current = this.#transactions.get(id);
    if (current === undefined) return this.#create(operation, id, timeoutMs, unusedId);
    if (isPrepared(current)) return ErrorCode.CONCURRENT_TRANSACTIONS;
    const hasId = request.producerId === current.producerId;
    const isCurrent =
      request.producerId === none || (hasId && request.producerEpoch === current.producerEpoch);
    if (current.state === "Ongoing") {
      if (!isCurrent) return ErrorCode.PRODUCER_FENCED;
      this.#prepare(operation, id, current, "PrepareAbort", true);
      return ErrorCode.CONCURRENT_TRANSACTIONS;
    }
    const isRetry =
      (hasId || hasMissedNewId(current, request)) &&
      request.producerEpoch === current.lastProducerEpoch;
    if (!isCurrent && !isRetry) return ErrorCode.PRODUCER_FENCED;
    const next: Transaction = {
      ...current,
      state: "Empty",
      timeoutMs,
      startedAt: none,
      producerEpoch: current.producerEpoch + (isCurrent ? 1 : 0),
      lastProducerEpoch: request.producerEpoch,
    };
    if (next.producerEpoch < epochMax) return this.#store(operation, id, next);
    return this.#replaceProducerId(operation, id, next, unusedId);
  }

  #create(
    operation: Operation,
    id: string,
    timeoutMs: number,
    producerId: ProducerId | null,
  ): Result {
    if (!this.#host.memory.admit(operation.owner, id, idBytes(id), true))
      return ErrorCode.COORDINATOR_NOT_AVAILABLE;
    if (producerId === null) return "needs-producer-id";
    return this.#store(operation, id, {
      state: "Empty",
      producerId,
      producerEpoch: 0,
      previousProducerId: none,
      lastProducerEpoch: none,
      timeoutMs,
      partitions: noPartitions,
      startedAt: none,
      version: 0,
    });
  }

  /** Returns the producer's transaction, or an error code if the producer may not use it now. */
  validate(request: TransactionalProducer): Transaction | number {
    const current = this.#transactions.get(request.transactionalId);
    if (current?.producerId !== request.producerId) return ErrorCode.INVALID_PRODUCER_ID_MAPPING;
    if (request.producerEpoch !== current.producerEpoch || current.producerEpoch === epochMax)
      return ErrorCode.PRODUCER_FENCED;
    return isPrepared(current) ? ErrorCode.CONCURRENT_TRANSACTIONS : current;
  }

  /** Adds partitions, and starts a transaction if none is ongoing. */
  addPartitions(
    operation: Operation,
    request: TransactionalProducer,
    added: readonly TopicPartition[],
  ): Result {
    const id = request.transactionalId;
    const current = this.validate(request);
    if (typeof current === "number") return current;
    const isOngoing = current.state === "Ongoing";
    const missing = Array.from(
      Map.groupBy(
        added.filter((each) => !hasPartition(current, each)),
        (each) => each.topic,
      ),
      ([topic, entries]) => ({ topic, ids: new Set(entries.map((each) => each.partition)) }),
    );
    if (isOngoing && missing.length === 0) return current;
    // Nothing paces rejections, so the transaction is copied only after the checks.
    let growth = 0;
    for (const { topic, ids } of missing)
      growth += partitionBytes * ids.size + (current.partitions.has(topic) ? 0 : topicBytes(topic));
    if (transactionBytes(id, current) + growth > transactionBytesMax) {
      const remedy = "the transaction has too many partitions; split it";
      this.#logRejection(operation, id, remedy);
      return ErrorCode.POLICY_VIOLATION;
    }
    if (!this.#host.memory.admit(operation.owner, id, growth, false))
      return ErrorCode.COORDINATOR_NOT_AVAILABLE;
    const partitions = new Map(current.partitions);
    for (const { topic, ids } of missing)
      partitions.set(topic, new Set([...(partitions.get(topic) ?? []), ...ids]));
    if (!isOngoing) this.#timeouts.set(id, operation.now + current.timeoutMs);
    const startedAt = isOngoing ? current.startedAt : operation.wall;
    return this.#store(operation, id, { ...current, state: "Ongoing", partitions, startedAt });
  }

  /** EndTxn up to v4. The epoch stays, so a delayed request can end the next transaction. */
  end(operation: Operation, request: TransactionalProducer, isCommit: boolean): Result {
    const current = this.validate(request);
    if (typeof current === "number") return current;
    if (current.state !== "Ongoing")
      return hasOutcome(current, isCommit) ? current : ErrorCode.INVALID_TXN_STATE;
    const state = isCommit ? "PrepareCommit" : "PrepareAbort";
    return this.#prepare(operation, request.transactionalId, current, state, false);
  }

  /** EndTxn v5. Each transaction has its own epoch, so a request with the previous one is a retry. */
  endAndBumpEpoch(
    operation: Operation,
    request: TransactionalProducer,
    isCommit: boolean,
    unusedId: ProducerId | null,
  ): Result {
    const id = request.transactionalId;
    const last = this.#transactions.get(id);
    if (last !== undefined && isPreviousEpoch(last, request)) {
      if (isPrepared(last)) return ErrorCode.CONCURRENT_TRANSACTIONS;
      if (last.state === "Empty" || last.state === "Ongoing") return ErrorCode.PRODUCER_FENCED;
      // A commit has lost the race with the timeout. Clients recover only from being fenced (KAFKA-20785).
      if (!hasOutcome(last, isCommit))
        return isCommit ? ErrorCode.PRODUCER_FENCED : ErrorCode.INVALID_TXN_STATE;
      return last.producerEpoch < epochMax
        ? last
        : this.#replaceProducerId(operation, id, last, unusedId);
    }
    const current = this.validate(request);
    if (typeof current === "number") return current;
    // A producer whose first Produce failed cannot know whether its transaction has started.
    if (current.state !== "Ongoing" && isCommit) return ErrorCode.INVALID_TXN_STATE;
    const next = this.#prepare(
      operation,
      id,
      current,
      isCommit ? "PrepareCommit" : "PrepareAbort",
      true,
    );
    // The markers need the old producer id. Once they are written, the retry gets a new one.
    return next.producerEpoch < epochMax ? next : ErrorCode.CONCURRENT_TRANSACTIONS;
  }

  /** Records that all markers of a prepared transaction are committed. */
  complete(operation: Operation, id: string): void {
    const current = this.#transactions.get(id);
    assert(current !== undefined && isPrepared(current), "only a prepared transaction completes");
    const state = current.state === "PrepareCommit" ? "CompleteCommit" : "CompleteAbort";
    this.#store(operation, id, { ...current, state, partitions: noPartitions });
  }

  get hasTimers(): boolean {
    return this.#timeouts.size > 0;
  }

  tick(operation: Operation): void {
    this.#timeouts.advance(operation.now, (id) => {
      const current = this.#transactions.get(id);
      assert(current?.state === "Ongoing", "only an ongoing transaction has a timer");
      const remedy = `the transaction was aborted after ${current.timeoutMs} ms; if its producer is alive, raise transaction.timeout.ms`;
      operation.events.push({ event: "transaction-timed-out", transactionalId: id, remedy });
      this.#prepare(operation, id, current, "PrepareAbort", true);
    });
  }

  sweepDue(now: number): boolean {
    return this.#sweep !== null || now >= this.#nextSweep;
  }

  sweep(operation: Operation): void {
    const { expirationMs } = this.#host;
    this.#sweep ??= this.#transactions.entries();
    for (let i = 0; i < sweepIdsPerTick; i += 1) {
      const next = this.#sweep.next();
      if (next.done === true) {
        this.#sweep = null;
        this.#nextSweep = operation.now + Math.min(expirationMs, sweepIntervalMsMax);
        return;
      }
      const [id, transaction] = next.value;
      const isIdle = transaction.state !== "Ongoing" && !isPrepared(transaction);
      if (isIdle && operation.time - transaction.updatedAt >= expirationMs)
        operation.records.push({ id, value: null });
    }
  }

  #logRejection({ now, events }: Operation, id: string, remedy: string): void {
    if (now < this.#rejectionLoggedAt + rejectionLogIntervalMs) return;
    this.#rejectionLoggedAt = now;
    events.push({ event: "transaction-rejected", transactionalId: id, remedy });
  }

  #prepare(
    operation: Operation,
    id: string,
    current: Transaction,
    state: "PrepareCommit" | "PrepareAbort",
    bumpsEpoch: boolean,
  ): Transaction {
    const { producerEpoch } = current;
    this.#timeouts.cancel(id);
    const next = this.#store(operation, id, {
      ...current,
      state,
      startedAt: current.state === "Ongoing" ? current.startedAt : operation.wall,
      ...(bumpsEpoch
        ? { version: 2, producerEpoch: producerEpoch + 1, lastProducerEpoch: producerEpoch }
        : { version: 0 }),
    });
    this.#writeMarkers(operation, id, next);
    return next;
  }

  #writeMarkers(operation: Operation, id: string, transaction: Transaction): void {
    const owner = operation.owner ?? this.#host.memory.ownerOf(id);
    operation.afterCommit.push(() => this.#host.writeMarkers(id, transaction, owner));
  }

  #replaceProducerId(
    operation: Operation,
    id: string,
    current: Transaction,
    unusedId: ProducerId | null,
  ): Result {
    if (unusedId === null) return "needs-producer-id";
    return this.#store(operation, id, withProducerId(current, unusedId));
  }

  #store(operation: Operation, id: string, fields: Omit<Transaction, "updatedAt">): Transaction {
    const value = { ...fields, updatedAt: operation.wall };
    assertTransition(this.#transactions.get(id), value);
    assert(
      this.#timeouts.has(id) === (value.state === "Ongoing"),
      "exactly the ongoing transactions have a timer",
    );
    operation.records.push({ id, value });
    return value;
  }
}

function hasOutcome({ state }: Transaction, isCommit: boolean): boolean {
  return state === (isCommit ? "CompleteCommit" : "CompleteAbort");
}

function isPreviousEpoch(current: Transaction, request: Producer): boolean {
  if (request.producerId !== current.producerId) return hasMissedNewId(current, request);
  return request.producerEpoch === current.producerEpoch - 1;
}
