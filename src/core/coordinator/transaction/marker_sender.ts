// The coordinator's side of the second phase: sends a prepared transaction's markers until each is
// committed or its topic is deleted. One request carries the due markers for one leader.
//
// A marker in flight takes far more memory and time than its transaction is charged for. So each
// owner has a window, which its transactions enter in order, and a large one over several ticks.

import type { TransactionMessage } from "../../../../proto/records/transaction_messages.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, type PartitionIndex, type Slot, type TopicId } from "../../../base/ids.ts";
import { isOnline, logPartition, type PeerRequest } from "../../partition/partition.ts";
import type { CoordinatorHost } from "../runtime/shard_log.ts";
import { responseTimeoutMs, retryBackoffMs, send } from "./messages.ts";
import type { Transaction } from "./records.ts";
import type { TopicPartition } from "./shard.ts";

interface Target {
  readonly slot: Slot;
  readonly topicId: TopicId;
  readonly partition: PartitionIndex;
  /** The epoch named in the latest request. */
  leaderEpoch: number;
  /** Monotonic ms. */
  retryAt: number;
}

interface Delivery {
  readonly shard: Slot;
  readonly request: PeerRequest;
  readonly message: Omit<TransactionMessage<"marker-request">, "partitions">;
  /** The markers that have started and are not committed. */
  readonly remaining: Map<Slot, Target>;
  /** The partitions that wait for room in the window, or null once all have started. */
  unstarted: Iterator<TopicPartition> | null;
  readonly done: () => void;
}

/** The markers that an owner may start in one tick. Their leader appends them in one step. */
const markersPerTickMax = 500;
/** The owners divide a window of one marker for this many bytes of the `replication` pool. */
const poolBytesPerMarker = 4096;
/** An owner's uncommitted markers, including those for offline leaders, which are outside its window. */
const startedMarkersMax = 50_000;

/** The markers of one owner. */
interface Pace {
  /** How many more it may start before the next tick. */
  room: number;
  /** The delivery that used up the room before all its markers had started. */
  partial: Delivery | null;
  waiting: Prepared[];
  /** Until the tick after they end. */
  readonly deliveries: Set<Delivery>;
}

type Prepared = [shard: Slot, transaction: Transaction, owner: string, done: () => void];

export class MarkerSender {
  readonly #host: CoordinatorHost;
  readonly #owners = new Map<string, Pace>();

  constructor(host: CoordinatorHost) {
    this.#host = host;
  }

  /** Transactions that wait for markers. */
  get count(): number {
    const started = this.#host.partitions.peers.requests.countOf("marker-response");
    return this.#owners.values().reduce((sum, { waiting }) => sum + waiting.length, started);
  }

  /** The Prepare record must be committed. Calls `done` unless the shard is canceled first. */
  start(...prepared: Prepared): void {
    const [shard, transaction, owner, done] = prepared;
    const pace: Pace = this.#owners.get(owner) ?? {
      room: markersPerTickMax,
      partial: null,
      waiting: [],
      deliveries: new Set(),
    };
    this.#owners.set(owner, pace);
    if (pace.room <= 0) return void pace.waiting.push(prepared);
    const delivery = this.#open(shard, transaction, done);
    pace.deliveries.add(delivery);
    this.#startMarkers(pace, delivery);
  }

  tick(): void {
    for (const [owner, pace] of this.#owners) {
      for (const each of pace.deliveries) if (isDone(each)) pace.deliveries.delete(each);
      if (pace.waiting.length + pace.deliveries.size === 0) this.#owners.delete(owner);
      pace.room = this.#roomOf(pace);
      if (pace.room > 0 && pace.partial !== null) this.#startMarkers(pace, pace.partial);
      while (pace.room > 0) {
        const next = pace.waiting.shift();
        if (next === undefined) break;
        this.start(...next);
      }
    }
  }

  #roomOf({ deliveries }: Pace): number {
    const { budgets, image } = this.#host;
    let started = 0;
    let inFlight = 0;
    for (const { remaining } of deliveries) {
      started += remaining.size;
      for (const slot of remaining.keys())
        if (isOnline(this.#host, image.leaderOf(slot))) inFlight += 1;
    }
    const share = budgets.replication.capacity / poolBytesPerMarker / (this.#owners.size || 1);
    const window = Math.max(markersPerTickMax, Math.floor(share));
    return Math.min(markersPerTickMax, window - inFlight, startedMarkersMax - started);
  }

  /** Finding the end of the partitions takes room too, so a transaction without any is paced. */
  #startMarkers(pace: Pace, delivery: Delivery): void {
    for (; pace.room > 0 && delivery.unstarted !== null; pace.room -= 1) {
      const next = delivery.unstarted.next();
      if (next.done === true) delivery.unstarted = null;
      else this.#addTarget(delivery, next.value);
    }
    pace.partial = delivery.unstarted === null ? null : delivery;
    delivery.request.send();
  }

  #addTarget({ remaining }: Delivery, { topic: name, partition }: TopicPartition): void {
    const topic = this.#host.image.topicByName(name);
    const slot = topic?.slotOf(partition);
    // A coordinator adds only partitions that it knows, so an unknown one has been deleted.
    if (topic === undefined || slot === undefined) return;
    remaining.set(slot, { slot, topicId: topic.id, partition, leaderEpoch: none, retryAt: 0 });
  }

  #open(shard: Slot, transaction: Transaction, done: () => void): Delivery {
    const { partitions, settings } = this.#host;
    const request = partitions.peers.requests.open({
      slot: shard,
      responses: ["marker-response"],
      // Each target has its own timer.
      resendMs: 0,
      send: () => this.#advance(delivery),
      onResponse: (_, response: TransactionMessage<"marker-response">) =>
        this.#onResponse(delivery, response),
    });
    const message: Delivery["message"] = {
      kind: "marker-request",
      bootId: settings.bootId,
      request: request.id,
      stateOffset: partitions.highWatermarkOf(shard),
      coordinatorEpoch: partitions.epochOf(shard),
      producerId: transaction.producerId,
      producerEpoch: transaction.producerEpoch,
      isCommit: transaction.state === "PrepareCommit",
      transactionVersion: transaction.version,
    };
    const unstarted = partitionsOf(transaction);
    const delivery: Delivery = {
      shard,
      request,
      message,
      remaining: new Map(),
      unstarted,
      done,
    };
    return delivery;
  }

  /** The shard was unloaded. Its next load starts the deliveries again. */
  cancel(shard: Slot): void {
    for (const pace of this.#owners.values()) {
      if (pace.partial?.shard === shard) pace.partial = null;
      pace.waiting = pace.waiting.filter(([each]) => each !== shard);
      for (const each of pace.deliveries) if (each.shard === shard) pace.deliveries.delete(each);
    }
    this.#host.partitions.peers.requests.cancel(shard, "marker-response");
  }

  #onResponse(delivery: Delivery, response: TransactionMessage<"marker-response">): void {
    let hasLogged = false;
    for (const { topicId, partition, leaderEpoch, code } of response.partitions) {
      const slot = this.#host.image.topicById(topicId)?.slotOf(partition);
      const target = slot === undefined ? undefined : delivery.remaining.get(slot);
      // A request to a newer epoch may still be in flight. If the old leader could accept the next
      // transaction, its successor would not recognize that request as stale.
      if (target?.leaderEpoch !== leaderEpoch) continue;
      const isFenced =
        code === ErrorCode.INVALID_PRODUCER_EPOCH ||
        code === ErrorCode.TRANSACTION_COORDINATOR_FENCED;
      // No retry can succeed. If this coordinator was deposed, it cannot commit its Complete record.
      if (isFenced && !hasLogged)
        logPartition(this.#host, target.slot, "warn", "transaction-marker-fenced", {
          producerId: delivery.message.producerId,
          code,
        });
      hasLogged ||= isFenced;
      if (code === ErrorCode.NONE || isFenced) delivery.remaining.delete(target.slot);
      else target.retryAt = this.#host.now + retryBackoffMs;
    }
    this.#finishIfDone(delivery);
  }

  #advance(delivery: Delivery): void {
    const { image, now } = this.#host;
    const due: Target[] = [];
    for (const [slot, target] of delivery.remaining) {
      if (image.slotTopic(slot)?.id !== target.topicId) delivery.remaining.delete(slot);
      else if (now >= target.retryAt || image.epochOf(slot) !== target.leaderEpoch) {
        target.leaderEpoch = image.epochOf(slot);
        target.retryAt = now + responseTimeoutMs;
        due.push(target);
      }
    }
    for (const [leader, partitions] of Map.groupBy(due, ({ slot }) => image.leaderOf(slot)))
      send(this.#host, leader, delivery.shard, { ...delivery.message, partitions });
    this.#finishIfDone(delivery);
  }

  #finishIfDone(delivery: Delivery): void {
    if (!isDone(delivery)) return;
    delivery.request.end();
    delivery.done();
  }
}

function isDone({ remaining, unstarted }: Delivery): boolean {
  return remaining.size === 0 && unstarted === null;
}

function* partitionsOf({ partitions }: Transaction): Iterator<TopicPartition> {
  for (const [topic, indexes] of partitions)
    for (const partition of indexes) yield { topic, partition };
}
