// Admits produced transactional batches (KIP-890). The coordinator must confirm the first batch that a
// transaction writes to a partition; otherwise a late batch could open a transaction that no marker
// ever ends. The producer's later batches wait behind it, and other producers are not delayed.

import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import { run, type Steps, waitFor } from "../../../base/steps.ts";
import type { ClusterImage, Topic } from "../../metadata/metadata.ts";
import type { Partitions } from "../../partition/partition.ts";

interface Producer {
  readonly transactionalId: string;
  readonly producerId: number;
  readonly producerEpoch: number;
  /** Who is charged if the transaction grows. */
  readonly owner: string;
}

type Admission = [
  slot: Slot,
  producer: Producer,
  mode: "verify" | "add",
  then: (code: number) => void,
];

interface AdmissionHost {
  readonly image: ClusterImage;
  readonly partitions: Partitions;
  readonly transactions: { verify(...admission: Admission): void };
}

/**
 * The last verification of a queue. It holds for every batch that was queued before it was requested,
 * which saves their round trips. A success holds only until the next wait, during which a marker may be
 * appended.
 */
interface Verified {
  last?: { readonly epoch: number; readonly mode: string; readonly code: number } | undefined;
}

export class TransactionalBatches {
  readonly #host: AdmissionHost;
  /**
   * By transactional ID, so that a client cannot delay another one by using its producer ID, and then by
   * `keyOf`. The first batch of a queue is being checked.
   */
  readonly #queues = new Map<string, Map<string, Admission[]>>();

  constructor(host: AdmissionHost) {
    this.#host = host;
  }

  /** Whether a batch continues an open transaction and has no batch waiting before it. */
  canAppend(slot: Slot, transactionalId: string, producerId: number, epoch: number): boolean {
    const { transactions } = this.#host.partitions;
    if (this.#queues.size > 0 && this.#queues.get(transactionalId)?.has(keyOf(slot, producerId)))
      return false;
    return transactions.isReady(slot) && transactions.hasOpenTransaction(slot, producerId, epoch);
  }

  /** Calls `then` once, with the partition's or the coordinator's error. On NONE it must append at once. */
  admit(...admission: Admission): void {
    const [slot, { transactionalId, producerId }] = admission;
    const key = keyOf(slot, producerId);
    const queues = this.#queues.get(transactionalId) ?? new Map<string, Admission[]>();
    const queue = queues.get(key);
    if (queue !== undefined) return void queue.push(admission);
    const created = [admission];
    this.#queues.set(transactionalId, queues.set(key, created));
    run(this.#drain(created, this.#host.image.slotTopic(slot)), () => {
      queues.delete(key);
      if (queues.size === 0) this.#queues.delete(transactionalId);
    });
  }

  *#drain(queue: Admission[], topic: Topic | undefined): Steps {
    while (queue.length > 0) {
      const verified: Verified = {};
      for (const admission of queue.splice(0)) {
        const [, , , then] = admission;
        then(yield* this.#check(admission, topic, verified));
      }
    }
  }

  *#check(
    [slot, producer, mode]: Admission,
    topic: Topic | undefined,
    verified: Verified,
  ): Steps<number> {
    const { transactions } = this.#host.partitions;
    const { producerId, producerEpoch: epoch } = producer;
    // Another topic can get the slot while the batch waits.
    if (this.#host.image.slotTopic(slot) !== topic) return ErrorCode.NOT_LEADER_OR_FOLLOWER;
    let code: number = ErrorCode.NONE;
    if (verified.last?.code !== ErrorCode.NONE || !transactions.isReady(slot)) {
      if (verified.last?.code === ErrorCode.NONE) verified.last = undefined;
      code = yield* waitFor<number>((done) => transactions.whenReady(slot, done));
    }
    code ||= transactions.checkEpoch(slot, producerId, epoch);
    if (code !== ErrorCode.NONE || transactions.hasOpenTransaction(slot, producerId, epoch))
      return code;
    if (verified.last?.epoch === epoch && verified.last.mode === mode) return verified.last.code;
    code = yield* waitFor<number>((done) =>
      this.#host.transactions.verify(slot, producer, mode, done),
    );
    verified.last = { epoch, mode, code };
    return code;
  }
}

function keyOf(slot: Slot, producerId: number): string {
  return `${slot}/${producerId}`;
}
