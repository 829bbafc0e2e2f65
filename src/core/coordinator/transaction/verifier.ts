// Before a leader appends the first batch of a transaction, it has the coordinator verify or add the
// partition (KIP-890). Otherwise no marker would follow, and the last stable offset would be stuck.
// The partitions of one Produce request share one message.

import type { TransactionMessage } from "../../../../proto/records/transaction_messages.ts";
import { elementAt } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { noTopicId, type Slot } from "../../../base/ids.ts";
import { isCoordinatorUnavailable } from "../../../base/retriable.ts";
import type { CoordinatorHost } from "../runtime/shard_log.ts";
import type { MessageOrder } from "./message_order.ts";
import { responseTimeoutMs, retryBackoffMs, send } from "./messages.ts";
import type { OwnedProducer } from "./shard.ts";

/** Long enough to hide a coordinator failover from the producer. */
const verificationTimeoutMs = 5000;

/**
 * The coordinator has no memory for the partitions. The producer retries instead of the leader, because
 * its requests alternate with those of other owners.
 */
export const noMemoryCode = ErrorCode.KAFKA_STORAGE_ERROR;

interface Verification {
  readonly shard: Slot;
  readonly producer: OwnedProducer;
  readonly verifyOnly: boolean;
  readonly waiters: {
    readonly slot: Slot;
    readonly leaderEpoch: number;
    readonly then: (code: number) => void;
  }[];
}

export class Verifier {
  readonly #host: CoordinatorHost;
  readonly #order: MessageOrder;
  readonly #unsent: Verification[] = [];

  constructor(host: CoordinatorHost, order: MessageOrder) {
    this.#host = host;
    this.#order = order;
  }

  start(
    shard: Slot,
    slot: Slot,
    producer: OwnedProducer,
    verifyOnly: boolean,
    then: (code: number) => void,
  ): void {
    const waiter = { slot, leaderEpoch: this.#host.partitions.epochOf(slot), then };
    const last = this.#unsent.at(-1);
    if (last?.verifyOnly === verifyOnly && isSameProducer(last.producer, producer))
      return void last.waiters.push(waiter);
    this.#unsent.push({ shard, producer, verifyOnly, waiters: [waiter] });
  }

  /** Sends this step's requests. Returns false if there were none. */
  flush(): boolean {
    if (this.#unsent.length === 0) return false;
    for (const verification of this.#unsent.splice(0)) this.#request(verification);
    return true;
  }

  #request(verification: Verification): void {
    const { image, settings } = this.#host;
    const { shard, producer, verifyOnly, waiters } = verification;
    const finish = (codeOf: (index: number) => number): void => {
      request.end();
      this.#finish(verification, codeOf);
    };
    const fail = (): void => finish(() => ErrorCode.COORDINATOR_NOT_AVAILABLE);
    const request = this.#host.partitions.peers.requests.open({
      responses: ["verify-response"],
      resendMs: responseTimeoutMs,
      timeoutMs: verificationTimeoutMs,
      route: () => image.epochOf(shard),
      send: () => {
        const partitions = waiters.map(({ slot }) => ({
          topicId: image.slotTopic(slot)?.id ?? noTopicId,
          partition: image.slotPartition(slot),
        }));
        // The coordinator cannot tell a deleted topic from one that it has not heard of yet.
        if (partitions.some(({ topicId }) => topicId === noTopicId)) return fail();
        const id = { bootId: settings.bootId, request: request.id };
        const message = { ...producer, ...id, verifyOnly, partitions };
        send(this.#host, image.leaderOf(shard), shard, { ...message, kind: "verify-request" });
        request.watch(image.leaderOf(shard));
      },
      onResponse: (_, { stateOffset, codes }: TransactionMessage<"verify-response">) => {
        if (codes.length !== waiters.length) return;
        const isStale =
          codes.includes(ErrorCode.NONE) &&
          !this.#order.admit("verification", producer.producerId, stateOffset);
        if (isStale || isCoordinatorUnavailable(elementAt(codes, 0)))
          request.resendAt = this.#host.now + retryBackoffMs;
        else if (codes.includes(noMemoryCode)) fail();
        else finish((index) => elementAt(codes, index));
      },
      onFailure: fail,
    });
    request.send();
  }

  #finish({ waiters }: Verification, codeOf: (index: number) => number): void {
    const { partitions } = this.#host;
    for (const [index, { slot, leaderEpoch, then }] of waiters.entries()) {
      // Another leader may have written the transaction's marker in the meantime.
      const isSameEpoch =
        partitions.transactions.isReady(slot) && partitions.epochOf(slot) === leaderEpoch;
      const code = isSameEpoch ? codeOf(index) : ErrorCode.NOT_LEADER_OR_FOLLOWER;
      then(code === ErrorCode.PRODUCER_FENCED ? ErrorCode.INVALID_PRODUCER_EPOCH : code);
    }
  }
}

function isSameProducer(a: OwnedProducer, b: OwnedProducer): boolean {
  return (
    a.producerId === b.producerId &&
    a.producerEpoch === b.producerEpoch &&
    a.transactionalId === b.transactionalId
  );
}
