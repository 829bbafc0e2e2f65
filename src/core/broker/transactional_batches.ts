// Admits produced transactional batches (KIP-890). The coordinator must confirm the first batch that a
// transaction writes to a partition; otherwise a late batch could open a transaction that no marker
// ever ends. The producer's later batches wait behind it, and other producers are not delayed.

import { ErrorCode } from "../../base/error_code.ts";
import type { Slot } from "../../base/ids.ts";
import type { Partitions } from "../partition/partition.ts";

interface Producer {
  readonly transactionalId: string;
  readonly producerId: number;
  readonly producerEpoch: number;
}

type Admission = [
  slot: Slot,
  producer: Producer,
  mode: "verify" | "add",
  then: (code: number) => void,
];

interface AdmissionHost {
  readonly partitions: Partitions;
  readonly transactions: { verify(...admission: Admission): void };
}

export class TransactionalBatches {
  readonly #host: AdmissionHost;
  /** By slot and producer id. The first batch of a queue is being checked. */
  readonly #queues = new Map<string, Admission[]>();

  constructor(host: AdmissionHost) {
    this.#host = host;
  }

  /** Whether a batch continues an open transaction and has no batch waiting before it. */
  canAppend(slot: Slot, producerId: number, epoch: number): boolean {
    const { transactions } = this.#host.partitions;
    if (this.#queues.size > 0 && this.#queues.has(`${slot}/${producerId}`)) return false;
    return transactions.isReady(slot) && transactions.hasOpenTransaction(slot, producerId, epoch);
  }

  /** Calls `then` once, with the partition's or the coordinator's error. On NONE it must append at once. */
  admit(...admission: Admission): void {
    const key = `${admission[0]}/${admission[1].producerId}`;
    const queue = this.#queues.get(key) ?? [];
    this.#queues.set(key, queue);
    if (queue.push(admission) === 1) this.#checkFirst(key, queue);
  }

  #checkFirst(key: string, queue: Admission[]): void {
    if (queue[0] === undefined) return void this.#queues.delete(key);
    const [slot, producer, mode, then] = queue[0];
    const { producerId, producerEpoch } = producer;
    const { transactions } = this.#host.partitions;
    const finish = (code: number): void => {
      then(code);
      queue.shift();
      this.#checkFirst(key, queue);
    };
    transactions.whenReady(slot, (readiness) => {
      const code = readiness || transactions.checkEpoch(slot, producerId, producerEpoch);
      if (
        code !== ErrorCode.NONE ||
        transactions.hasOpenTransaction(slot, producerId, producerEpoch)
      )
        finish(code);
      else this.#host.transactions.verify(slot, producer, mode, finish);
    });
  }
}
