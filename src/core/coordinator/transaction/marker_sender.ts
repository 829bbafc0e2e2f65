// The coordinator's side of the second phase: sends a prepared transaction's markers until each is
// committed or its topic is deleted. One request carries all markers for one leader.

import type { TransactionMessage } from "../../../../proto/records/transaction_messages.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, type PartitionIndex, type Slot, type TopicId } from "../../../base/ids.ts";
import { NameMap, NameSet } from "../../../base/name_map.ts";
import { logPartition, type PeerRequest } from "../../partition/partition.ts";
import type { CoordinatorHost } from "../runtime/shard_log.ts";
import { responseTimeoutMs, retryBackoffMs, send } from "./messages.ts";
import type { Transaction } from "./records.ts";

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
  readonly remaining: Map<Slot, Target>;
  readonly done: () => void;
}

/** Once an owner has started this many markers in a tick, its other transactions wait for the next. */
const markersPerTickMax = 5000;
/** Or this many are uncommitted. A marker in flight takes far more memory than its transaction is charged. */
const markersInFlightMax = 50_000;
/** Completing a transaction costs as much as several markers, even if it has none. */
const transactionCost = 10;

/** The markers of one owner. */
interface Pace {
  /** How many more it may start before the next tick. */
  room: number;
  waiting: Prepared[];
  /** Until the tick after they end. */
  readonly deliveries: Set<Delivery>;
}

type Prepared = [shard: Slot, transaction: Transaction, owner: string, done: () => void];

export class MarkerSender {
  readonly #host: CoordinatorHost;
  readonly #owners = new NameMap<string, Pace>();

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
      waiting: [],
      deliveries: new NameSet(),
    };
    this.#owners.set(owner, pace);
    if (pace.room <= 0) return void pace.waiting.push(prepared);
    const count = transaction.partitions.values().reduce((sum, { size }) => sum + size, 0);
    pace.room -= Math.max(count, transactionCost);
    pace.deliveries.add(this.#deliver(shard, transaction, done));
  }

  tick(): void {
    for (const [owner, pace] of this.#owners) {
      let inFlight = 0;
      for (const delivery of pace.deliveries) {
        inFlight += delivery.remaining.size;
        if (delivery.remaining.size === 0) pace.deliveries.delete(delivery);
      }
      if (pace.waiting.length + inFlight === 0) this.#owners.delete(owner);
      pace.room = Math.min(markersPerTickMax, markersInFlightMax - inFlight);
      while (pace.room > 0) {
        const next = pace.waiting.shift();
        if (next === undefined) break;
        this.start(...next);
      }
    }
  }

  #deliver(shard: Slot, transaction: Transaction, done: () => void): Delivery {
    const { image, partitions, settings } = this.#host;
    const remaining = new Map<Slot, Target>();
    for (const [name, indexes] of transaction.partitions) {
      // A coordinator adds only partitions that it knows, so an unknown one has been deleted.
      const topic = image.topicByName(name);
      if (topic === undefined) continue;
      for (const partition of indexes) {
        const slot = topic.slotOf(partition);
        if (slot !== undefined)
          remaining.set(slot, {
            slot,
            topicId: topic.id,
            partition,
            leaderEpoch: none,
            retryAt: 0,
          });
      }
    }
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
    const delivery: Delivery = { shard, request, message, remaining, done };
    request.send();
    return delivery;
  }

  /** The shard was unloaded. Its next load starts the deliveries again. */
  cancel(shard: Slot): void {
    for (const pace of this.#owners.values()) {
      pace.waiting = pace.waiting.filter(([each]) => each !== shard);
      for (const each of pace.deliveries) if (each.shard === shard) pace.deliveries.delete(each);
    }
    this.#host.partitions.peers.requests.cancel(shard, "marker-response");
  }

  #onResponse(delivery: Delivery, response: TransactionMessage<"marker-response">): void {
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
      if (isFenced)
        logPartition(this.#host, target.slot, "warn", "transaction-marker-fenced", {
          producerId: delivery.message.producerId,
          code,
        });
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
    for (const [leader, partitions] of NameMap.groupBy(due, ({ slot }) => image.leaderOf(slot)))
      send(this.#host, leader, delivery.shard, { ...delivery.message, partitions });
    this.#finishIfDone(delivery);
  }

  #finishIfDone({ remaining, request, done }: Delivery): void {
    if (remaining.size > 0) return;
    request.end();
    done();
  }
}
