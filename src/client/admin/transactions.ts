// Transaction administration (KIP-664): list and describe transactions, and find and abort hanging
// ones. This library's producer is not transactional.

import { isDeepStrictEqual } from "node:util";
import { ErrorCode } from "../../base/error_code.ts";
import { none, partitionIndex, producerId } from "../../base/ids.ts";
import { apis } from "../../wire/apis.ts";
import { KafkaError } from "../errors.ts";
import type { Network } from "../network/network.ts";
import { atLeader, keyOf, type PartitionId } from "../consumer/offsets.ts";
import type {
  OpenTransaction,
  TransactionDescription,
  TransactionSummary,
} from "../../admin/admin.ts";
import * as admin from "../../admin/admin.ts";

export type { OpenTransaction };

const stateTopic = "__transaction_state";

/**
 * Inspects the transactions of Kafka producers.
 * @example
 * const transactions = await client.admin.transactions.list();
 */
export class Transactions {
  readonly #network: Network;

  constructor(network: Network) {
    this.#network = network;
  }

  /** Sorted by id. @throws KafkaError COORDINATOR_NOT_AVAILABLE if the list would be incomplete. */
  async list(): Promise<readonly TransactionSummary[]> {
    return this.#network.withRetries(async () => {
      const leaders = await this.#coordinators();
      const found: TransactionSummary[] = [];
      for (const node of new Set(leaders.map(({ leader }) => leader))) {
        if (node < 0) throw new KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "transactions");
        found.push(...(await admin.listTransactions(await this.#network.node(node))));
      }
      if (!isDeepStrictEqual(leaders, await this.#coordinators()))
        throw new KafkaError(
          ErrorCode.COORDINATOR_NOT_AVAILABLE,
          "transactions",
          "a coordinator moved",
        );
      return found.sort((a, b) => (a.transactionalId < b.transactionalId ? -1 : 1));
    });
  }

  async #coordinators(): Promise<readonly { leader: number; leaderEpoch: number }[]> {
    const { topics, nodes } = await this.#network.cluster([stateTopic]);
    // The topic is hidden from a user who may not describe it, so any node may be a coordinator.
    return (
      topics[0]?.partitions.map(({ leader, leaderEpoch }) => ({ leader, leaderEpoch })) ??
      nodes.map(({ id }) => ({ leader: id, leaderEpoch: none }))
    );
  }

  /** @throws KafkaError TRANSACTIONAL_ID_NOT_FOUND */
  describe(id: string): Promise<TransactionDescription> {
    return this.#network.atCoordinator(
      id,
      (node) => admin.describeTransaction(node, id),
      "transaction",
    );
  }

  /** Fences the id's producer, which aborts its ongoing transaction in all partitions. */
  async fence(id: string): Promise<void> {
    await this.#fence(await this.describe(id));
  }

  /**
   * Aborts the transaction that `describe` has returned, and fences its producer.
   * @throws KafkaError INVALID_TXN_STATE if it has ended, even if the producer has begun another.
   */
  async abort(seen: Pick<TransactionDescription, "transactionalId" | "startedAt">): Promise<void> {
    const { transactionalId: id, startedAt } = seen;
    const find = (node: admin.Endpoint) => admin.findAbortable(node, id, startedAt);
    await this.#fence(await this.#network.atCoordinator(id, find, "transaction"));
  }

  async #fence(found: TransactionDescription): Promise<void> {
    await this.#network.atCoordinator(
      found.transactionalId,
      (node) => admin.fenceProducer(node, found),
      "transaction",
    );
  }

  /** Returns the transactions that hold back the partition's last stable offset. */
  open(id: PartitionId): Promise<readonly OpenTransaction[]> {
    return atLeader(this.#network, id, (node) => admin.openTransactions(node, id));
  }

  /**
   * Returns the open transactions of these partitions that no coordinator is going to end.
   * @throws KafkaError TRANSACTIONAL_ID_AUTHORIZATION_FAILED if ACLs may be hiding a live one.
   */
  async findHanging(partitions: readonly PartitionId[]): Promise<readonly OpenTransaction[]> {
    const candidates: OpenTransaction[] = [];
    for (const each of partitions) candidates.push(...(await this.open(each)));
    const host: admin.TransactionHost = {
      open: (id) => this.open(id),
      list: () => this.list(),
      describe: (id) => this.describe(id),
      canDescribe: (id) => this.#canDescribe(id),
      errorOf: (code, subject, message) => new KafkaError(code, subject, message),
    };
    return admin.selectHanging(host, candidates);
  }

  async #canDescribe(id: string): Promise<boolean> {
    try {
      await this.describe(id);
    } catch (error) {
      const code = error instanceof KafkaError ? error.code : null;
      if (code === ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED) return false;
      if (code !== ErrorCode.TRANSACTIONAL_ID_NOT_FOUND) throw error;
    }
    return true;
  }

  /** Writes an abort marker to one partition. Use it only on a result of `findHanging`. */
  async abortHanging(open: OpenTransaction): Promise<void> {
    const marker = {
      producerId: producerId(open.producerId),
      producerEpoch: open.producerEpoch,
      coordinatorEpoch: Math.max(0, open.coordinatorEpoch),
      transactionResult: false,
      transactionVersion: 0,
      topics: [{ name: open.topic, partitionIndexes: [partitionIndex(open.partition)] }],
    };
    await atLeader(this.#network, open, async (connection) => {
      // A repeated marker could abort the producer's next transaction.
      if (!(await this.open(open)).some(({ startOffset }) => startOffset === open.startOffset))
        return;
      const { markers } = await connection.request(apis.WriteTxnMarkers, 1, { markers: [marker] });
      admin.checkResult(connection, markers[0]?.topics[0]?.partitions[0], keyOf(open));
    });
  }
}
