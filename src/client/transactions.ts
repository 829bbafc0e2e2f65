// Transaction administration (KIP-664): list and describe transactions, and find and abort hanging
// ones. This library's producer is not transactional.

import { ErrorCode } from "../base/error_code.ts";
import { none, partitionIndex, producerId } from "../base/ids.ts";
import { apis } from "../wire/apis.ts";
import type { Connection } from "./connection.ts";
import { KafkaError } from "./errors.ts";
import type { Network } from "./network.ts";
import { keyOf, leaderOf, type PartitionId } from "./offsets.ts";
import { check, firstEntry } from "./responses.ts";

export interface TransactionSummary {
  readonly transactionalId: string;
  /** "Ongoing", "PrepareCommit", "CompleteAbort", ... */
  readonly state: string;
  readonly producerId: number;
}

export interface TransactionDescription extends TransactionSummary {
  readonly producerEpoch: number;
  readonly timeoutMs: number;
  /** Unix ms; -1 before the producer's first transaction. */
  readonly startedAt: number;
  /** Empty once the transaction is complete. */
  readonly partitions: readonly PartitionId[];
}

/** A transaction that has records but no marker in a partition. */
export interface OpenTransaction extends PartitionId {
  readonly producerId: number;
  readonly producerEpoch: number;
  /** Of the producer's previous marker, or -1. */
  readonly coordinatorEpoch: number;
  readonly startOffset: number;
  readonly lastSequence: number;
  /** Of the producer's last batch, in Unix ms. */
  readonly lastTimestamp: number;
}

const stateTopic = "__transaction_state";

export class Transactions {
  readonly #network: Network;

  constructor(network: Network) {
    this.#network = network;
  }

  /** Sorted by id. @throws KafkaError COORDINATOR_NOT_AVAILABLE if the list would be incomplete. */
  async list(): Promise<readonly TransactionSummary[]> {
    return this.#network.withRetries(async () => {
      const leaders = await this.#coordinators();
      const request = {
        stateFilters: [],
        producerIdFilters: [],
        durationFilter: -1,
        transactionalIdPattern: null,
      };
      const found: TransactionSummary[] = [];
      for (const node of new Set(leaders.map(({ leader }) => leader))) {
        if (node < 0) throw new KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "transactions");
        const connection = await this.#network.node(node);
        const response = await connection.request(apis.ListTransactions, 0, request);
        check(response.errorCode, "transactions");
        for (const { transactionState: state, ...ids } of response.transactionStates)
          found.push({ ...ids, state });
      }
      if (!Bun.deepEquals(leaders, await this.#coordinators()))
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
  async describe(transactionalId: string): Promise<TransactionDescription> {
    const subject = `transaction ${transactionalId}`;
    const describe = async (connection: Connection): Promise<TransactionDescription> => {
      const response = await connection.request(apis.DescribeTransactions, 0, {
        transactionalIds: [transactionalId],
      });
      const found = firstEntry(response.transactionStates, subject);
      check(found.errorCode, subject);
      return {
        transactionalId,
        state: found.transactionState,
        producerId: found.producerId,
        producerEpoch: found.producerEpoch,
        timeoutMs: found.transactionTimeoutMs,
        startedAt: found.transactionStartTimeMs,
        partitions: found.topics.flatMap(({ topic, partitions }) =>
          partitions.map((partition) => ({ topic, partition })),
        ),
      };
    };
    return this.#network.atCoordinator(transactionalId, describe, "transaction");
  }

  /** Fences the id's producer, which aborts its ongoing transaction in all partitions. */
  async fence(transactionalId: string): Promise<void> {
    const { timeoutMs: transactionTimeoutMs } = await this.describe(transactionalId);
    const request = { transactionalId, transactionTimeoutMs, producerId: none, producerEpoch: -1 };
    const init = async (connection: Connection): Promise<void> => {
      const response = await connection.request(
        apis.InitProducerId,
        connection.versionOf(apis.InitProducerId),
        request,
      );
      check(response.errorCode, `transaction ${transactionalId}`);
    };
    await this.#network.atCoordinator(transactionalId, init, "transaction");
  }

  /** Returns the transactions that hold back the partition's last stable offset. */
  async open({ topic, partition }: PartitionId): Promise<readonly OpenTransaction[]> {
    return this.#atLeader({ topic, partition }, async (connection, subject) => {
      const topics = [{ name: topic, partitionIndexes: [partitionIndex(partition)] }];
      const response = await connection.request(apis.DescribeProducers, 0, { topics });
      const found = firstEntry(firstEntry(response.topics, subject).partitions, subject);
      check(found.errorCode, subject, found.errorMessage);
      return found.activeProducers.flatMap(({ currentTxnStartOffset: startOffset, ...producer }) =>
        startOffset < 0 ? [] : [{ topic, partition, startOffset, ...producer }],
      );
    });
  }

  /**
   * Returns the open transactions of these partitions that no coordinator is going to end.
   * @throws KafkaError TRANSACTIONAL_ID_AUTHORIZATION_FAILED if ACLs may be hiding a live one.
   */
  async findHanging(partitions: readonly PartitionId[]): Promise<readonly OpenTransaction[]> {
    const candidates: OpenTransaction[] = [];
    for (const each of partitions) candidates.push(...(await this.open(each)));
    if (candidates.length === 0) return [];
    const ids = new Map((await this.list()).map((each) => [each.producerId, each.transactionalId]));
    const hanging: OpenTransaction[] = [];
    for (const each of candidates) {
      const id = ids.get(each.producerId);
      const included = id === undefined ? [] : (await this.describe(id)).partitions;
      if (included.map(keyOf).includes(keyOf(each))) continue;
      // The transaction may have completed normally since the first request.
      hanging.push(
        ...(await this.open(each)).filter(({ startOffset }) => startOffset === each.startOffset),
      );
    }
    if (hanging.some((each) => !ids.has(each.producerId))) await this.#requireDescribeOnAll();
    return hanging;
  }

  /** `list` silently omits the ids that the user may not describe. Only a wildcard covers a random id. */
  async #requireDescribeOnAll(): Promise<void> {
    try {
      await this.describe(crypto.randomUUID());
    } catch (error) {
      const code = error instanceof KafkaError ? error.code : null;
      if (code === ErrorCode.TRANSACTIONAL_ID_NOT_FOUND) return;
      if (code !== ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED) throw error;
      throw new KafkaError(
        code,
        "transactions",
        'a live transaction would look hanging; grant Describe on the transactional id "*"',
      );
    }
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
    await this.#atLeader(open, async (connection, subject) => {
      // A repeated marker could abort the producer's next transaction.
      if (!(await this.open(open)).some(({ startOffset }) => startOffset === open.startOffset))
        return;
      const { markers } = await connection.request(apis.WriteTxnMarkers, 1, { markers: [marker] });
      check(firstEntry(markers[0]?.topics[0]?.partitions ?? [], subject).errorCode, subject);
    });
  }

  #atLeader<T>(
    id: PartitionId,
    use: (connection: Connection, subject: string) => Promise<T>,
  ): Promise<T> {
    return this.#network.withRetries(async () => {
      try {
        return await use(await this.#network.node(await leaderOf(this.#network, id)), keyOf(id));
      } catch (error) {
        this.#network.invalidate(id.topic);
        throw error;
      }
    });
  }
}
