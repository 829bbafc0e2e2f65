// The transaction coordinator of this node, and this node's part in the transactions of any
// coordinator. A transaction is a two-phase commit:
//
//   1. The coordinator records each partition before it gets data    transaction/verifier.ts
//   2. EndTxn commits a Prepare record, and is acknowledged          transaction/shard.ts
//   3. Every partition commits a marker                              transaction/marker_*.ts
//   4. The coordinator writes a Complete record
//
// After a failover, an ongoing transaction continues or times out, and a prepared one repeats 3.

import type { TransactionMessage } from "../../../proto/records/transaction_messages.ts";
import { Deadlines } from "../../base/deadlines.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { NodeId, ProducerId, Slot } from "../../base/ids.ts";
import { isRejected } from "../../wire/rejection.ts";
import type { Groups } from "./groups.ts";
import { CoordinatorRuntime } from "./runtime/runtime.ts";
import { coordinatorCode, type CoordinatorHost } from "./runtime/shard_log.ts";
import { MarkerSender } from "./transaction/marker_sender.ts";
import { MarkerWriter } from "./transaction/marker_writer.ts";
import { MessageOrder } from "./transaction/message_order.ts";
import { messageCodec, send } from "./transaction/messages.ts";
import {
  decodeTransactionRecord,
  encodeTransactionRecord,
  type Transaction,
  type TransactionRecord,
} from "./transaction/records.ts";
import {
  hasPartition,
  type Operation,
  type OwnedProducer,
  type Result,
  type TopicPartition,
  type TransactionEvent,
  TransactionShard,
} from "./transaction/shard.ts";
import { noMemoryCode, Verifier } from "./transaction/verifier.ts";

export {
  decodeTransactionRecord,
  encodeTransactionRecord,
  type Transaction,
  transactionStates,
} from "./transaction/records.ts";

interface TransactionsHost extends CoordinatorHost {
  readonly groups: Groups;
  readonly producerIds: { allocate(done: (id: ProducerId | null) => void): void };
}

interface Request {
  readonly id: string;
  /** The client that is charged, if it is known. */
  readonly owner: string | null;
  readonly plan: (
    shard: TransactionShard,
    operation: Operation,
    unusedId: ProducerId | null,
  ) => Result;
  /**
   * Receives NONE, the transaction and the log offset as of which it had that state; or an error code
   * and null.
   */
  readonly done: (code: number, transaction: Transaction | null, stateOffset?: number) => void;
  /** Whether this result is harmless even if it comes from a deposed coordinator. */
  readonly allowsStale?: (transaction: Transaction) => boolean;
}

/**
 * How long requests wait for the previous transaction's markers. Returning CONCURRENT_TRANSACTIONS
 * at once would cost every busy producer a retry backoff per transaction.
 */
const completionWaitMs = 1000;

export class Transactions extends CoordinatorRuntime<
  TransactionShard,
  TransactionRecord,
  TransactionEvent
> {
  readonly markerWriter: MarkerWriter;
  /** Transactions that this node has completed since it started. */
  readonly completed = { commit: 0, abort: 0 };
  readonly #host: TransactionsHost;
  readonly #order = new MessageOrder();
  readonly #markerSender: MarkerSender;
  readonly #verifier: Verifier;
  /** Requests that wait for a prepared transaction, by transactional id and in arrival order. */
  readonly #blocked = new Map<string, Request[]>();
  readonly #blockedUntil = new Deadlines<string>();

  constructor(host: TransactionsHost) {
    super(host, {
      topic: "__transaction_state",
      createShard: (slot, memory) =>
        new TransactionShard({
          expirationMs: host.image.configs.brokerNumber("transactional.id.expiration.ms"),
          memory,
          writeMarkers: (id, transaction, owner) =>
            this.#writeMarkers(slot, id, transaction, owner),
        }),
      encode: encodeTransactionRecord,
      decode: decodeTransactionRecord,
      canDiscard: ({ value }) => value === null,
      onUnload: (slot) => this.#markerSender.cancel(slot),
    });
    this.#host = host;
    this.#markerSender = new MarkerSender(host);
    this.#verifier = new Verifier(host, this.#order);
    this.markerWriter = new MarkerWriter(host, host.groups, this.#order);
  }

  /** Transactions that are decided and wait for their markers. */
  get preparedCount(): number {
    return this.#markerSender.count;
  }

  /** Runs a producer's request on the shard of its transactional id. */
  submit(id: string, plan: Request["plan"], done: Request["done"], owner: string): void {
    this.#attempt({ id, owner, plan, done }, null, true);
  }

  /**
   * Adds existing partitions to a transaction that this node coordinates, or only checks them.
   * `done` receives one code per partition; TRANSACTION_ABORTABLE means that it was never added.
   * `codeIfFull` is the code if the transaction has no memory for them.
   */
  addPartitions(
    producer: OwnedProducer,
    partitions: readonly TopicPartition[],
    verifyOnly: boolean,
    done: (codes: number[], stateOffset: number) => void,
    codeIfFull: number = ErrorCode.COORDINATOR_NOT_AVAILABLE,
  ): void {
    const request: Request = {
      id: producer.transactionalId,
      owner: producer.owner || null,
      plan: (shard, operation) => {
        if (verifyOnly) return shard.validate(producer);
        const result = shard.addPartitions(operation, producer, partitions);
        return result === ErrorCode.COORDINATOR_NOT_AVAILABLE ? codeIfFull : result;
      },
      done: (code, transaction, stateOffset = 0) =>
        done(
          partitions.map((each) =>
            transaction === null || hasPartition(transaction, each)
              ? code
              : ErrorCode.TRANSACTION_ABORTABLE,
          ),
          stateOffset,
        ),
      // The transaction gets markers for these partitions in any case; see message_order.ts.
      allowsStale: (transaction) =>
        verifyOnly && partitions.every((each) => hasPartition(transaction, each)),
    };
    this.#attempt(request, null, true);
  }

  /**
   * Has the producer's coordinator verify or add a partition that this node leads and that is ready
   * for transactions. On NONE, `then` must append the batch before it returns.
   *
   * Errors: TRANSACTION_ABORTABLE, INVALID_PRODUCER_EPOCH, INVALID_PRODUCER_ID_MAPPING,
   * CONCURRENT_TRANSACTIONS, COORDINATOR_NOT_AVAILABLE (after 5 s, or at once if the coordinator lacks
   * memory), NOT_LEADER_OR_FOLLOWER.
   */
  verify(
    slot: Slot,
    producer: OwnedProducer,
    mode: "verify" | "add",
    then: (code: number) => void,
  ): void {
    const verifyOnly = mode === "verify";
    if (
      verifyOnly &&
      !this.#host.image.configs.brokerBoolean("transaction.partition.verification.enable")
    )
      return then(ErrorCode.NONE);
    const shard = this.slotOf(producer.transactionalId);
    if (shard === undefined) return then(ErrorCode.COORDINATOR_NOT_AVAILABLE);
    this.#verifier.start(shard, slot, producer, verifyOnly, then);
  }

  /**
   * Like `verify`, for a group's shard. On NONE, an operation started by `then` runs at once. A new
   * producer whose owner has no room in the `state` pool gets COORDINATOR_NOT_AVAILABLE.
   */
  verifyGroup(
    groupId: string,
    producer: OwnedProducer,
    mode: "verify" | "add",
    then: (code: number) => void,
  ): void {
    const { groups, partitions } = this.#host;
    const { producerId, producerEpoch } = producer;
    const log = groups.logOf(groupId);
    if (log === undefined) return then(ErrorCode.NOT_COORDINATOR);
    const onSuccess = (next: () => void) => (code: number) =>
      code === ErrorCode.NONE ? next() : then(coordinatorCode(code));
    const onVerified = (): void => {
      if (!log.isCaughtUp || !log.canRun(producer.owner))
        return then(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS);
      if (partitions.producers.admit(log.slot, producerId, producer.owner) !== null)
        return then(ErrorCode.COORDINATOR_NOT_AVAILABLE);
      then(partitions.transactions.checkEpoch(log.slot, producerId, producerEpoch));
    };
    // Even if the producer has an open transaction here, because all users share the partition.
    const onReady = (): void => this.verify(log.slot, producer, mode, onSuccess(onVerified));
    const onLoaded = (): void => partitions.transactions.whenReady(log.slot, onSuccess(onReady));
    if (log.isCaughtUp) onLoaded();
    else groups.execute(groupId, () => null, onSuccess(onLoaded));
  }

  receive(from: NodeId, shard: Slot, body: Uint8Array): void {
    const message = messageCodec.decode(body);
    if (isRejected(message))
      return this.#host.effects.log("error", "peer-message-malformed", { from });
    switch (message.kind) {
      case "verify-request":
        return this.#onVerifyRequest(from, shard, message);
      case "marker-request":
        return this.markerWriter.onRequest(from, shard, message);
      default:
        return this.#host.partitions.peers.requests.receive(from, message);
    }
  }

  override tick(now: number): void {
    super.tick(now);
    this.#order.tick(now);
    this.#blockedUntil.advance(now, (id) => this.#unblock(id));
  }

  /** Sends messages that were batched during this step. Call it until it returns false. */
  flush(): boolean {
    return this.#verifier.flush() || this.markerWriter.flush();
  }

  #attempt(request: Request, unusedId: ProducerId | null, canWait: boolean): void {
    const { id, done } = request;
    if (id === "") return done(ErrorCode.INVALID_REQUEST, null);
    const slot = this.slotOf(id);
    if (slot === undefined) return done(ErrorCode.NOT_COORDINATOR, null);
    let isBlocked = false;
    let hasWritten = false;
    const plan = (shard: TransactionShard, operation: Operation): Result => {
      const result = request.plan(shard, operation, unusedId);
      hasWritten = operation.records.length > 0;
      isBlocked = canWait && result === ErrorCode.CONCURRENT_TRANSACTIONS;
      if (isBlocked) this.#block(request);
      return result;
    };
    const onResult = (code: number, result: Result | null): void => {
      if (isBlocked) return;
      if (result === null) return done(code, null);
      if (result === "needs-producer-id") {
        return this.#host.producerIds.allocate((allocated) => {
          if (allocated === null) done(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, null);
          else this.#attempt(request, allocated, canWait);
        });
      }
      if (typeof result === "number")
        return this.#confirmLeadership(slot, request, () => done(result, null));
      // This runs as the operation's last batch commits, so no later record is below the offset.
      const stateOffset = this.#host.partitions.highWatermarkOf(slot);
      const succeed = (): void => done(ErrorCode.NONE, result, stateOffset);
      if (hasWritten || request.allowsStale?.(result)) succeed();
      else this.#confirmLeadership(slot, request, succeed);
    };
    this.execute(id, plan, onResult, request.owner);
  }

  /**
   * A deposed coordinator cannot commit records, but it can still read its old state. It would fence
   * a valid producer, or acknowledge EndTxn as a retry for the previous transaction.
   */
  #confirmLeadership(slot: Slot, { done }: Request, then: () => void): void {
    const { image, metadataBarrier } = this.#host;
    const epoch = image.epochOf(slot);
    metadataBarrier.wait((isCurrent) => {
      if (isCurrent && image.epochOf(slot) === epoch) then();
      else done(ErrorCode.NOT_COORDINATOR, null);
    });
  }

  #block(request: Request): void {
    const blocked = this.#blocked.get(request.id);
    if (blocked !== undefined) return void blocked.push(request);
    this.#blocked.set(request.id, [request]);
    this.#blockedUntil.set(request.id, this.#host.now + completionWaitMs);
  }

  /** A request waits once. Otherwise a queue of them could run one transaction after another. */
  #unblock(id: string): void {
    const blocked = this.#blocked.get(id) ?? [];
    this.#blocked.delete(id);
    this.#blockedUntil.cancel(id);
    for (const request of blocked) this.#attempt(request, null, false);
  }

  #writeMarkers(slot: Slot, id: string, transaction: Transaction, owner: string): void {
    this.#markerSender.start(slot, transaction, owner, () => {
      this.completed[transaction.state === "PrepareCommit" ? "commit" : "abort"] += 1;
      this.logAt(slot)?.runInternal((shard, operation) => shard.complete(operation, id));
      this.#unblock(id);
    });
  }

  #onVerifyRequest(from: NodeId, shard: Slot, message: TransactionMessage<"verify-request">): void {
    const { bootId, request } = message;
    const respond = (codes: number[], stateOffset: number): void =>
      send(this.#host, from, shard, {
        kind: "verify-response",
        bootId,
        request,
        stateOffset,
        codes,
      });
    const partitions: TopicPartition[] = [];
    for (const { topicId, partition } of message.partitions) {
      // Until this node knows the partition, it would take it for deleted and skip its marker.
      const topic = this.#host.image.topicById(topicId);
      if (topic?.slotOf(partition) === undefined)
        return respond(
          message.partitions.map(() => ErrorCode.COORDINATOR_NOT_AVAILABLE),
          0,
        );
      partitions.push({ topic: topic.name, partition });
    }
    // The partition leader checks its client again when it gets the response.
    this.addPartitions(message, partitions, message.verifyOnly, respond, noMemoryCode);
  }
}
