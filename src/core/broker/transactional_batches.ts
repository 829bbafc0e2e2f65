// Admits produced transactional batches (KIP-890). The coordinator must confirm the first batch that a
// transaction writes to a partition; otherwise a late batch could open a transaction that no marker
// ever ends. The producer's later batches wait behind it, and other producers are not delayed.

import { ErrorCode } from "../../base/error_code.ts";
import type { Slot } from "../../base/ids.ts";
import { NameMap } from "../../base/name_map.ts";
import { run, type Steps, waitFor } from "../../base/steps.ts";
import type { ClusterImage, Topic } from "../metadata/metadata.ts";
import type { Partitions } from "../partition/partition.ts";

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

/** One verification can resume the batches of many requests, outside their owner's time slices. */
export const resumedPerTickMax = 5000;

export class TransactionalBatches {
  readonly #host: AdmissionHost;
  /**
   * By transactional ID, so that a client cannot delay another one by using its producer ID, and then by
   * `keyOf`. The first batch of a queue is being checked.
   */
  readonly #queues = new NameMap<string, Map<string, Admission[]>>();
  /** By owner: the batches that have resumed in this tick, and the queues that wait for a later one. */
  readonly #turns = new NameMap<string, { count: number; readonly waiting: (() => void)[] }>();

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
    const queues = this.#queues.get(transactionalId) ?? new NameMap<string, Admission[]>();
    const queue = queues.get(key);
    if (queue !== undefined) return void queue.push(admission);
    const created = [admission];
    this.#queues.set(transactionalId, queues.set(key, created));
    run(this.#drain(created, this.#host.image.slotTopic(slot)), () => {
      queues.delete(key);
      if (queues.size === 0) this.#queues.delete(transactionalId);
    });
  }

  tick(): void {
    for (const [owner, turn] of this.#turns) {
      turn.count = 0;
      if (turn.waiting.length === 0) this.#turns.delete(owner);
      while (turn.count < resumedPerTickMax && turn.waiting.length > 0) turn.waiting.shift()?.();
    }
  }

  /** Counts a batch that has waited behind another. Returns true if it has waited for a tick too. */
  *#awaitTurn(owner: string): Steps<boolean> {
    const turn = this.#turns.get(owner) ?? { count: 0, waiting: [] };
    this.#turns.set(owner, turn);
    const mustWait = turn.count >= resumedPerTickMax;
    if (mustWait) yield (resume) => void turn.waiting.push(resume);
    turn.count += 1;
    return mustWait;
  }

  *#drain(queue: Admission[], topic: Topic | undefined): Steps {
    const { transactions } = this.#host.partitions;
    let isFirst = true;
    while (queue.length > 0) {
      /**
       * Holds for every batch that was queued before it was requested, which saves their round trips. A
       * success holds only until the next wait, during which a marker may be appended.
       */
      let verified:
        | { readonly epoch: number; readonly mode: string; readonly code: number }
        | undefined;
      for (const [slot, producer, mode, then] of queue.splice(0)) {
        const { producerId, producerEpoch: epoch } = producer;
        if (
          !isFirst &&
          (yield* this.#awaitTurn(producer.owner)) &&
          verified?.code === ErrorCode.NONE
        )
          verified = undefined;
        isFirst = false;
        // Another topic can get the slot while the batch waits.
        if (this.#host.image.slotTopic(slot) !== topic) {
          then(ErrorCode.NOT_LEADER_OR_FOLLOWER);
          continue;
        }
        let code: number = ErrorCode.NONE;
        if (verified?.code !== ErrorCode.NONE || !transactions.isReady(slot)) {
          if (verified?.code === ErrorCode.NONE) verified = undefined;
          code = yield* waitFor<number>((done) =>
            transactions.whenReady(slot, done, producer.owner),
          );
        }
        code ||= transactions.checkEpoch(slot, producerId, epoch);
        if (code !== ErrorCode.NONE || transactions.hasOpenTransaction(slot, producerId, epoch))
          then(code);
        else if (verified?.epoch === epoch && verified.mode === mode) then(verified.code);
        else {
          code = yield* waitFor<number>((done) =>
            this.#host.transactions.verify(slot, producer, mode, done),
          );
          verified = { epoch, mode, code };
          then(code);
        }
      }
    }
  }
}

function keyOf(slot: Slot, producerId: number): string {
  return `${slot}/${producerId}`;
}
