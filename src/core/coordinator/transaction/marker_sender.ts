// The coordinator's side of the second phase: sends a prepared transaction's markers until each is
// committed or its topic is deleted. One request carries the due markers for one leader.
//
// A marker in flight takes far more memory than its transaction is charged for, so a delivery first
// waits for room in the `replication` pool. A transactional ID has one prepared transaction at a time,
// so the order in which deliveries start does not matter. One that takes long moves to the `stalled`
// budget, so that a partition without a quorum does not hold up its owner's other transactions.

import type { Holding, Reservation } from "../../../limits/budget.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import type { TransactionMessage } from "../../../../proto/records/transaction_messages.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, type PartitionIndex, type Slot, type TopicId } from "../../../base/ids.ts";
import type { PeerWait } from "../../../base/link_progress.ts";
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
  /** Follows the latest request until its response, and postpones `retryAt` (ADR 360). */
  wait: PeerWait | null;
}

interface Delivery {
  readonly shard: Slot;
  readonly request: PeerRequest;
  readonly message: Omit<TransactionMessage<"marker-request">, "partitions">;
  /** The markers that are not committed. */
  readonly remaining: Map<Slot, Target>;
  readonly reservation: Reservation;
  /** When it counts as stalled, in monotonic ms. */
  readonly stalledAt: number;
  readonly done: () => void;
}

/** Estimates for one marker, including its append if this node leads the partition. */
const markerBytes = 1024;
const markerCost = 200;

export class MarkerSender {
  readonly #host: CoordinatorHost;
  /** The memory of each delivery that has not ended, and its shard. It is also its scope of work. */
  readonly #reservations = new Map<Reservation, { shard: Slot; stalled: Holding }>();

  constructor(host: CoordinatorHost) {
    this.#host = host;
  }

  /** Transactions that wait for markers. */
  get count(): number {
    return this.#reservations.size;
  }

  /** The Prepare record must be committed. Calls `done` unless the shard is canceled first. */
  start(shard: Slot, transaction: Transaction, owner: string, done: () => void): void {
    const { budgets, work } = this.#host;
    // The delivery itself counts as one more marker.
    const count = transaction.partitions.values().reduce((sum, { size }) => sum + size, 1);
    const deliver = (): void =>
      this.#deliver(shard, transaction, reservation, () => {
        this.#end(reservation);
        done();
      });
    const reservation: Reservation = budgets.replication.reserve(owner, markerBytes * count, () =>
      work.defer(owner, reservation, markerCost * count, deliver),
    );
    this.#reservations.set(reservation, { shard, stalled: budgets.stalled.hold(nodeOwner) });
    if (reservation.isGranted) work.run(owner, reservation, markerCost * count, deliver);
  }

  /** The shard was unloaded. Its next load starts the deliveries again. */
  cancel(shard: Slot): void {
    for (const [reservation, each] of this.#reservations)
      if (each.shard === shard) this.#end(reservation);
    this.#host.partitions.peers.requests.cancel(shard, "marker-response");
  }

  #end(reservation: Reservation): void {
    this.#reservations.get(reservation)?.stalled.resize(0);
    this.#reservations.delete(reservation);
    this.#host.work.cancel(reservation);
    reservation.release();
  }

  #deliver(
    shard: Slot,
    transaction: Transaction,
    reservation: Reservation,
    done: () => void,
  ): void {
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
    const remaining = this.#targetsOf(transaction);
    const stalledAt = this.#host.now + responseTimeoutMs;
    const delivery: Delivery = { shard, request, message, remaining, reservation, stalledAt, done };
    request.send();
  }

  #targetsOf({ partitions }: Transaction): Map<Slot, Target> {
    const targets = new Map<Slot, Target>();
    for (const [name, indexes] of partitions) {
      const topic = this.#host.image.topicByName(name);
      for (const partition of indexes) {
        const slot = topic?.slotOf(partition);
        // A coordinator adds only partitions that it knows, so an unknown one has been deleted.
        if (topic === undefined || slot === undefined) continue;
        const topicId = topic.id;
        targets.set(slot, { slot, topicId, partition, leaderEpoch: none, retryAt: 0, wait: null });
      }
    }
    return targets;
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
      target.retryAt = this.#host.now + retryBackoffMs;
      target.wait = null;
    }
    this.#finishIfDone(delivery);
  }

  #advance(delivery: Delivery): void {
    const { image, now } = this.#host;
    if (now >= delivery.stalledAt) this.#moveToStalled(delivery);
    const due: Target[] = [];
    for (const [slot, target] of delivery.remaining) {
      const retryAt = target.retryAt + (target.wait?.delayMs() ?? 0);
      if (image.slotTopic(slot)?.id !== target.topicId) delivery.remaining.delete(slot);
      else if (now >= retryAt || image.epochOf(slot) !== target.leaderEpoch) {
        target.leaderEpoch = image.epochOf(slot);
        target.retryAt = now + responseTimeoutMs;
        due.push(target);
      }
    }
    for (const [leader, partitions] of Map.groupBy(due, ({ slot }) => image.leaderOf(slot))) {
      send(this.#host, leader, delivery.shard, { ...delivery.message, partitions });
      const wait = this.#host.partitions.peers.watch(leader);
      for (const target of partitions) target.wait = wait;
    }
    this.#finishIfDone(delivery);
  }

  #moveToStalled({ reservation, remaining }: Delivery): void {
    const bytes = markerBytes * (1 + remaining.size);
    if (!reservation.isGranted || !this.#host.budgets.stalled.canCharge(nodeOwner, bytes)) return;
    this.#reservations.get(reservation)?.stalled.resize(bytes);
    reservation.release();
  }

  #finishIfDone(delivery: Delivery): void {
    if (delivery.remaining.size > 0) return;
    delivery.request.end();
    delivery.done();
  }
}
