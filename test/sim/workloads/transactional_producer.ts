// One transactional id, in either protocol version. Each transaction writes to a few partitions, may
// commit its own number as a group offset, and then commits, aborts or is abandoned.

import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { type TransactionalLog, TransactionModel } from "../checkers/transactions.ts";
import { Client, isOk } from "../client.ts";
import { type SimNode, wallClockStartMs } from "../node/node.ts";
import { fullStateErrorsOf } from "../pools.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";

type Result = { readonly errorCode: number } | null | undefined;

/** The coordinator has aborted the transaction, here always after its timeout. */
const abortErrors: readonly number[] = [
  ErrorCode.PRODUCER_FENCED,
  ErrorCode.INVALID_PRODUCER_EPOCH,
  ErrorCode.INVALID_TXN_STATE,
  ErrorCode.TRANSACTION_ABORTABLE,
];
const transactionKey = 1;

export class TransactionalProducer {
  readonly #scenario: Scenario;
  readonly #client: Client;
  readonly #logs: readonly TransactionalLog[];
  /** Version 2 adds partitions implicitly and has an epoch per transaction (KIP-890). */
  readonly #isVersion2: boolean;
  readonly #identity = { transactionalId: "", producerId: -1, producerEpoch: -1 };
  readonly #sequences = new Map<TransactionalLog, number>();
  /** The transactions whose TxnOffsetCommit was acknowledged. */
  readonly #offsetCommits: TransactionModel[] = [];
  /** By key type. */
  readonly #coordinators = new Map<number, SimNode>();

  constructor(scenario: Scenario, logs: readonly TransactionalLog[]) {
    this.#scenario = scenario;
    this.#client = new Client(scenario);
    this.#logs = logs;
    this.#isVersion2 = scenario.random.chance(500);
    this.#identity.transactionalId = `txn-${scenario.count("transactionalIds")}`;
  }

  /** Returns when the faults end, or earlier to leave a transaction or a late batch behind. */
  *run(): Task {
    const { random } = this.#scenario;
    yield* this.#init();
    do {
      const transaction = new TransactionModel(this.#scenario.count("transactions"));
      const isWritten = yield* this.#write(transaction);
      if (random.chance(60)) return;
      if (isWritten && random.chance(100)) return yield* this.#abortDuringProduce(transaction);
      const isEnded =
        isWritten && random.chance(930) && (yield* this.#end(transaction, random.chance(600)));
      if (!isEnded) yield* this.#init();
      if (!this.#scenario.allowsStaleReads) yield* this.checkOffset();
      yield* this.#scenario.think(0.3);
    } while (this.#scenario.isActive);
  }

  /** The stable offset names the last committed transaction that had one. */
  *checkOffset(): Task {
    if (this.#offsetCommits.length === 0) return;
    const client = this.#client;
    const groupId = this.#identity.transactionalId;
    const groups = [
      { groupId, topics: [{ name: this.#scenario.topic.name, partitionIndexes: [0] }] },
    ];
    let offset = -1;
    yield* this.#atCoordinator(0, function* (node) {
      const group = (yield* client.request(node, "OffsetFetch", 8, { groups, requireStable: true }))
        ?.groups[0];
      const result = group?.topics[0]?.partitions[0];
      offset = result?.committedOffset ?? -1;
      return isOk(group) ? result : null;
    });
    if (offset >= 0 && !this.#offsetCommits.some(({ id }) => id === offset))
      fail(`T1: group ${groupId} has the offset of failed transaction ${offset}`);
    for (const each of this.#offsetCommits)
      if (each.id >= offset)
        each.observe(each.id === offset ? "committed" : "aborted", `group ${groupId}`);
  }

  /** Retries until the request succeeds, or returns false if the transaction was aborted. */
  *#retry(attempt: () => Task<Result>): Task<boolean> {
    for (;;) {
      const result = yield* attempt();
      if (result && abortErrors.includes(result.errorCode)) return false;
      if (
        isOk(
          result,
          ErrorCode.CONCURRENT_TRANSACTIONS,
          ErrorCode.UNSTABLE_OFFSET_COMMIT,
          ErrorCode.UNKNOWN_TOPIC_ID,
          ...fullStateErrorsOf(this.#scenario),
        )
      )
        return true;
      this.#coordinators.clear();
      yield* this.#scenario.think(0.3);
    }
  }

  #atCoordinator(keyType: number, send: (node: SimNode) => Task<Result>): Task<boolean> {
    const client = this.#client;
    const coordinators = this.#coordinators;
    const key = this.#identity.transactionalId;
    return this.#retry(function* () {
      const node = coordinators.get(keyType) ?? (yield* client.findCoordinator(key, keyType));
      coordinators.set(keyType, node);
      return yield* send(node);
    });
  }

  /** Restarts the producer, which aborts its transaction. */
  *#init(): Task {
    const request = {
      transactionalId: this.#identity.transactionalId,
      transactionTimeoutMs: this.#scenario.random.pick([300, 1500]),
    };
    const send = (node: SimNode) =>
      this.#adopt(this.#client.request(node, "InitProducerId", 5, request));
    if (!(yield* this.#atCoordinator(transactionKey, send))) fail("a new producer was fenced");
  }

  *#adopt(
    request: Task<{ errorCode: number; producerId: number; producerEpoch: number } | null>,
  ): Task<Result> {
    const response = yield* request;
    if (response?.errorCode === ErrorCode.NONE && response.producerId >= 0) {
      this.#identity.producerId = response.producerId;
      this.#identity.producerEpoch = response.producerEpoch;
      this.#sequences.clear();
    }
    return response;
  }

  *#write(transaction: TransactionModel): Task<boolean> {
    const { random } = this.#scenario;
    for (let left = 1 + random.below(3); left > 0; left -= 1) {
      const log = random.pick(this.#logs);
      if (!(yield* this.#addPartition(log))) return false;
      const batches = Array.from({ length: 1 + random.below(2) }, () =>
        this.#createBatch(transaction, log),
      );
      if (!(yield* this.#retry(() => this.#produce(log, batches)))) return false;
    }
    return random.chance(600) || (yield* this.#commitOffset(transaction));
  }

  *#addPartition({ partition }: TransactionalLog): Task<boolean> {
    if (this.#isVersion2) return true;
    const client = this.#client;
    const transactions = [
      {
        ...this.#identity,
        topics: [{ name: partition.topic.name, partitions: [partition.index] }],
      },
    ];
    return yield* this.#atCoordinator(transactionKey, function* (node) {
      const response = yield* client.request(node, "AddPartitionsToTxn", 5, { transactions });
      const result = response?.resultsByTransaction[0]?.topicResults[0]?.resultsByPartition[0];
      return result && { errorCode: result.partitionErrorCode };
    });
  }

  #createBatch(transaction: TransactionModel, log: TransactionalLog): Batch {
    const { random } = this.#scenario;
    const baseSequence = this.#sequences.get(log) ?? 0;
    const values = Array.from(
      { length: 1 + random.below(2) },
      (_, i) => `${transaction.id}.${baseSequence + i}`,
    );
    this.#sequences.set(log, baseSequence + values.length);
    const records = values.map((value) => {
      const key = `k${random.below(8)}`;
      log.writes.set(value, { transaction, key, offset: -1 });
      return { key: Buffer.from(key), value: Buffer.from(value), timestamp: wallClockStartMs };
    });
    return {
      values,
      offsetMin: log.partition.highWatermark,
      records: buildBatch(records, {
        ...this.#identity,
        baseSequence,
        attributes: Attribute.transactional,
      }),
    };
  }

  /** Pipelines the batches and returns the first error. */
  *#produce(log: TransactionalLog, batches: readonly Batch[]): Task<Result> {
    const { topic, index } = log.partition;
    const leader = this.#client.guessLeader(topic.name, index);
    const results: Result[] = [];
    yield (resume) => {
      for (const { values, records } of batches) {
        const topics = [{ name: topic.name, partitions: [{ index, records }] }];
        const request = { ...this.#identity, acks: -1, timeoutMs: 1000, topics };
        this.#client.send(leader, "Produce", this.#isVersion2 ? 12 : 11, request, (response) => {
          const result = response?.topics[0]?.partitions[0];
          if (result?.errorCode === ErrorCode.NONE)
            for (const [i, value] of values.entries()) log.onStored(value, result.baseOffset + i);
          if (results.push(result) === batches.length) resume();
        });
      }
    };
    const first = results.findIndex((each) => each?.errorCode !== ErrorCode.NONE);
    const result = results.at(first);
    // librdkafka aborts the transaction if any of its batches is out of order.
    const isForgotten = results.some(
      (each) => each?.errorCode === ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    );
    log.partition.check(
      !isForgotten ||
        abortErrors.includes(result?.errorCode ?? 0) ||
        batches.some(({ values, offsetMin }) => log.partition.mayHaveForgotten(values, offsetMin)),
      () =>
        `node ${leader.id} rejected a batch of ${this.#identity.transactionalId} as out of order`,
    );
    return isForgotten ? { errorCode: ErrorCode.TRANSACTION_ABORTABLE } : result;
  }

  *#commitOffset(transaction: TransactionModel): Task<boolean> {
    const client = this.#client;
    const topics = [
      { name: this.#scenario.topic.name, partitions: [{ committedOffset: transaction.id }] },
    ];
    const request = { ...this.#identity, groupId: this.#identity.transactionalId, topics };
    const add = (node: SimNode) => client.request(node, "AddOffsetsToTxn", 4, request);
    if (!this.#isVersion2 && !(yield* this.#atCoordinator(transactionKey, add))) return false;
    const version = this.#isVersion2 ? 5 : 4;
    const isAcknowledged = yield* this.#atCoordinator(0, function* (node) {
      return (yield* client.request(node, "TxnOffsetCommit", version, request))?.topics[0]
        ?.partitions[0];
    });
    if (isAcknowledged) this.#offsetCommits.push(transaction);
    return isAcknowledged;
  }

  /** A commit that ends with an error must not take effect either. */
  *#end(transaction: TransactionModel, committed: boolean): Task<boolean> {
    transaction.mayCommit = committed;
    const request = { ...this.#identity, committed };
    const send = (node: SimNode) =>
      this.#adopt(this.#client.request(node, "EndTxn", this.#isVersion2 ? 5 : 4, request));
    const isEnded = yield* this.#atCoordinator(transactionKey, send);
    transaction.observe(isEnded && committed ? "committed" : "aborted", "its producer");
    this.#scenario.count(isEnded && committed ? "transactionCommits" : "transactionAborts");
    return isEnded;
  }

  /** The batch races with the marker. If it reopened the transaction, nothing would end it. */
  *#abortDuringProduce(transaction: TransactionModel): Task {
    const scenario = this.#scenario;
    const log = scenario.random.pick(this.#logs);
    if (!(yield* this.#addPartition(log))) return;
    const batch = this.#createBatch(transaction, log);
    scenario.spawn("abort", this.#end(transaction, false));
    yield* scenario.sleep(scenario.random.pick([0, 5, 100]));
    yield* this.#produce(log, [batch]);
  }
}

interface Batch {
  readonly values: readonly string[];
  /** The batch cannot have been stored below this offset. */
  readonly offsetMin: number;
  readonly records: Uint8Array;
}
