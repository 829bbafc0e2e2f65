// A Produce request and its batches while they wait to commit.

import type { ProduceRequest, ProduceResponse } from "../../../../proto/kafka/00_produce.ts";
import { f64At } from "../../../base/arrays.ts";
import { BatchSummary } from "../../../contracts/log/batch_summary.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type None, none, type Offset, type Slot } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import type { CommitWaiter, SealWaiter } from "../../partition/partition.ts";
import { isolatedProduceMsMax } from "../../../limits/limits.ts";
import type { Broker } from "../broker.ts";
import type { Expiring } from "../expiring_requests.ts";
import { endpointsOf, hintOf } from "../api/leader_hints.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import { ProduceMemory } from "./produce_memory.ts";

export type PartitionResult = Mutable<ProduceResponse["topics"][number]["partitions"][number]>;
type TopicResult = Omit<ProduceResponse["topics"][number], "partitions"> & {
  readonly partitions: readonly PartitionResult[];
};
type Mutable<T> = { -readonly [K in keyof T]: T[K] };

const replicationTimeoutMessage = "not enough replicas acknowledged in time";
export const quorumOfflineMessage = "too few replicas are online to commit the batch now";
const leadershipLostMessage = "leadership changed before the batch committed";
const unvalidated = {
  summaries: new Float64Array(0),
  validationResults: undefined,
  keyDigests: undefined,
};

/** After these errors, the producer's next batch could succeed although this one was not appended. */
const passingErrors: ReadonlySet<number> = new Set([
  ErrorCode.UNKNOWN_TOPIC_ID,
  ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  ErrorCode.NOT_LEADER_OR_FOLLOWER,
  ErrorCode.NOT_ENOUGH_REPLICAS,
  ErrorCode.KAFKA_STORAGE_ERROR,
  ErrorCode.CONCURRENT_TRANSACTIONS,
  // The `state` pool may have room for the producer again.
  ErrorCode.POLICY_VIOLATION,
]);

/** A request that completes when its last batch commits or its deadline passes. */
export class PendingProduce implements Expiring {
  topics: TopicResult[] = [];
  /** Who is charged for the batches and their producers. */
  readonly owner: string;
  readonly #receivedAt: number;
  readonly memory: ProduceMemory;
  /** Whether a batch was appended without disk credit, so that the disk may fill up before it. */
  lacksCredit = false;
  hasLeaderHint = false;
  recordErrorCount = 0;
  /** Whether any batch depends on another node. */
  isReplicated = false;
  /** Whether a batch has had to wait before its append. */
  hasWaited = false;
  /** Whether an entry waits for an earlier batch or for the controller, and is not itself written. */
  hasWaiter = false;
  /** The last batch that `ProducerStates.defer` has rejected, which keeps its own record of it. */
  deferred: PartitionResult | null = null;
  #broker: Broker;
  #call: Call<ProduceRequest, ProduceResponse>;
  /** Uncommitted batches, plus one until all batches have been submitted. */
  #remaining = 1;
  #isComplete = false;
  /** Whether the response does not wait for a batch that may still commit. */
  #hasAbandoned = false;

  constructor(broker: Broker, call: Call<ProduceRequest, ProduceResponse>) {
    this.#broker = broker;
    this.#call = call;
    this.owner = ownerOf(call);
    this.memory = new ProduceMemory(broker.budgets, this.owner, call);
    this.#receivedAt = broker.now;
  }

  traceAppend(slot: Slot): void {
    const { effects, partitions } = this.#broker;
    effects.tracer?.onAppend(this.#call, slot, partitions.endOf(slot));
  }

  get connection(): number {
    return this.#call.connection;
  }

  /** As in Kafka, the timeout bounds the wait for other nodes, not for the local disk. */
  get deadline(): number {
    if (!this.isReplicated && !this.lacksCredit) return Infinity;
    const { timeoutMs } = this.request;
    return (
      this.#receivedAt +
      (this.#broker.hasController ? timeoutMs : Math.min(timeoutMs, isolatedProduceMsMax))
    );
  }

  /**
   * Whether each entry is a batch in flight to this node's disk, which bounds their number and their
   * wait. Tracking such requests for a disconnect would cost a single node much of its throughput.
   */
  get isOnlyOnLocalDisk(): boolean {
    if (this.isReplicated || this.lacksCredit || this.hasWaited || this.hasWaiter) return false;
    let entryCount = 0;
    for (const { partitions } of this.topics) entryCount += Math.max(1, partitions.length);
    return entryCount === this.#remaining;
  }

  get call(): Call {
    return this.#call;
  }
  get request(): ProduceRequest {
    return this.#call.request;
  }
  get validationResults(): Call["validationResults"] {
    return this.#call.validationResults;
  }
  get allowsKeyedProducers(): boolean {
    return this.#call.allowsKeyedProducers === true;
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

  /** Error code for a batch that was appended and commits if the offline replicas return. */
  get quorumOfflineCode(): number {
    return this.#call.atMostOnce
      ? ErrorCode.REQUEST_TIMED_OUT
      : ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND;
  }

  get isComplete(): boolean {
    return this.#isComplete;
  }

  /**
   * Call once a batch has been appended or rejected. If the client will retry it, the producer's later
   * batches must not overtake that retry, even if this node becomes the leader in between. A batch that
   * is still waiting when its request ends is retried too.
   */
  reserveIfRetried(
    slot: Slot | None,
    result: PartitionResult,
    summaries: Float64Array,
    at: number,
  ): void {
    const isRetried = this.#isComplete || passingErrors.has(result.errorCode);
    if (!isRetried || result === this.deferred) return;
    this.#broker.partitions.producers.onRejected(
      slot,
      f64At(summaries, at + BatchSummary.producerId),
      f64At(summaries, at + BatchSummary.producerEpoch),
      f64At(summaries, at + BatchSummary.baseSequence),
    );
  }

  addBatch(): void {
    this.#remaining += 1;
  }

  /** Fails the uncommitted batches, whose results are preset to REQUEST_TIMED_OUT. */
  expire(): void {
    const isEarly = this.#broker.now < this.#receivedAt + this.request.timeoutMs;
    if (isEarly) this.#broker.availability.onProduceExpired(this.connection);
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
    this.#hasAbandoned = true;
    this.#complete();
  }

  /** Like `completeBatch`, for a batch that has its result but is still uncommitted. */
  abandonBatch(): void {
    this.#hasAbandoned = true;
    this.completeBatch();
  }

  #complete(): void {
    this.#respond();
    if (!this.#hasAbandoned) return;
    // An uncommitted batch keeps this object alive, but must not keep the whole request.
    this.#call = { ...this.#call };
    this.#release();
  }

  /** The batches still commit, but no response needs the entries of the request. */
  onConnectionClosed(): void {
    this.#release();
  }

  #release(): void {
    this.topics = [];
    const request = {
      ...this.request,
      transactionalId: null,
      topics: [],
      conditions: [],
      trackedJobs: [],
    };
    Object.assign(this.#call, unvalidated, { request });
  }

  completeBatch(): void {
    this.#remaining -= 1;
    if (this.#remaining === 0 && !this.#isComplete) this.#complete();
  }

  #respond(): void {
    this.#isComplete = true;
    this.memory.onResponse();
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
      this.#broker.effects.close(this.#call.connection, "produce with acks=0 failed", this.#call);
    else this.#broker.effects.reply(this.#call, null);
    this.#call.reservation?.release();
  }

  #hasError(): boolean {
    return this.topics.some((topic) => topic.partitions.some((p) => p.errorCode !== 0));
  }
}

function* hintsOf(topics: readonly TopicResult[]): Iterable<PartitionResult["currentLeader"]> {
  for (const { partitions } of topics)
    for (const { currentLeader } of partitions) yield currentLeader;
}

/** An appended batch that waits to commit. If this node loses leadership first, the seal decides. */
export class PendingBatch implements CommitWaiter, SealWaiter {
  readonly #broker: Broker;
  readonly #pending: PendingProduce;
  readonly #slot: Slot;
  readonly #result: PartitionResult;
  readonly #producerId: number;
  readonly #producerEpoch: number;
  readonly #baseSequence: number;
  #isAbandoned = false;
  #bytes = 0;

  constructor(
    broker: Broker,
    pending: PendingProduce,
    slot: Slot,
    result: PartitionResult,
    summaries: Float64Array,
    at: number,
  ) {
    this.#broker = broker;
    this.#pending = pending;
    this.#slot = slot;
    this.#result = result;
    this.#producerId = f64At(summaries, at + BatchSummary.producerId);
    this.#producerEpoch = f64At(summaries, at + BatchSummary.producerEpoch);
    this.#baseSequence = f64At(summaries, at + BatchSummary.baseSequence);
  }

  get afterSeal(): SealWaiter {
    return this;
  }

  get isCharged(): boolean {
    return true;
  }

  /** `bytes` is the memory that the leader keeps until the outcome. */
  markPending(bytes: number): void {
    this.#bytes = bytes;
    this.#pending.memory.charge(bytes);
    this.#broker.partitions.writeWindow.add(this.#slot, bytes);
    this.#result.errorCode = ErrorCode.REQUEST_TIMED_OUT;
    this.#pending.addBatch();
  }

  /** Whether the result is final, whatever happens to the batch. */
  get #hasResult(): boolean {
    return this.#isAbandoned || this.#pending.isComplete;
  }

  /** Responses are sent in order, so waiting would block the connection's other partitions. */
  stalled(): void {
    if (this.#hasResult) return;
    this.#isAbandoned = true;
    clearOffsets(this.#result);
    reject(this.#result, this.#pending.quorumOfflineCode, quorumOfflineMessage);
    this.#pending.abandonBatch();
  }

  committed(): void {
    this.#broker.partitions.writeWindow.remove(this.#slot, this.#bytes, true);
    this.#pending.memory.charge(-this.#bytes);
    if (this.#hasResult) return;
    this.#result.errorCode = ErrorCode.NONE;
    this.#pending.completeBatch();
  }

  discarded(slot: Slot): void {
    this.#reject(slot, ErrorCode.NOT_LEADER_OR_FOLLOWER);
  }

  failed(slot: Slot): void {
    this.#reject(slot, this.#pending.unknownOutcomeCode);
  }

  #reject(slot: Slot, code: number): void {
    this.#pending.memory.charge(-this.#bytes);
    const { producers, writeWindow } = this.#broker.partitions;
    writeWindow.remove(this.#slot, this.#bytes, false);
    producers.onRejected(slot, this.#producerId, this.#producerEpoch, this.#baseSequence);
    if (this.#hasResult) return;
    clearOffsets(this.#result);
    rejectNotLeader(this.#broker, this.#pending, slot, this.#result);
    reject(this.#result, code, leadershipLostMessage);
    this.#pending.completeBatch();
  }
}

function clearOffsets(result: PartitionResult): void {
  result.baseOffset = none;
  result.logAppendTimeMs = -1;
  result.logStartOffset = none;
}

/** Rejects with NOT_LEADER_OR_FOLLOWER and names the current leader (KIP-951). */
export function rejectNotLeader(
  broker: Broker,
  pending: PendingProduce,
  slot: Slot,
  result: PartitionResult,
): void {
  reject(result, ErrorCode.NOT_LEADER_OR_FOLLOWER, null);
  result.currentLeader = hintOf(broker, slot);
  pending.hasLeaderHint = true;
}

export function reject(result: PartitionResult, code: number, message: string | null): void {
  result.errorCode = code;
  result.errorMessage = message;
}
