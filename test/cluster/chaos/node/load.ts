// Single-node load that records its history: producers, a verifying consumer, offset commits and
// DeleteRecords.

import {
  code,
  deleteRecords,
  fetchPartition,
  initProducerId,
  produce,
} from "../../../harness/kafka/apis.ts";
import {
  encodeBatch,
  readBatches,
  readRecords,
  type Producer,
} from "../../../harness/kafka/batch.ts";
import { Connection, ConnectionLost } from "../../../harness/kafka/connection.ts";
import {
  standaloneCommitter,
  heartbeat,
  joinGroup,
  offsetCommit,
  syncGroup,
  type Committer,
} from "../../../harness/kafka/groups.ts";
import { until } from "../../../harness/until.ts";
import {
  commitMetadata,
  type CommitHistory,
  type PartitionHistory,
  type SentBatch,
  type Verdict,
} from "../../../harness/history.ts";
import { recordOf, type Random } from "../payload.ts";

/** The maximum at which an idempotent producer preserves order. */
const inFlightMax = 5;
const batchRecordsMax = 40;
/** DeleteRecords keeps this many records before the consumer's position. */
const retainedRecords = 2000;
const fetchWaitMs = 5;
/** Intervals, counted in non-empty fetches. */
const commitEvery = 2;
const trimEvery = 29;

/** Errors that guarantee the batch was not appended. After any other, the outcome is unknown. */
const definiteErrors: ReadonlySet<number> = new Set([
  code.corruptMessage,
  code.unknownTopicOrPartition,
  code.messageTooLarge,
  18, // RECORD_LIST_TOO_LARGE
  21, // INVALID_REQUIRED_ACKS
  29, // TOPIC_AUTHORIZATION_FAILED
  32, // INVALID_TIMESTAMP
  45, // OUT_OF_ORDER_SEQUENCE_NUMBER
  47, // INVALID_PRODUCER_EPOCH
  48, // INVALID_TXN_STATE
  code.invalidRecord,
]);

export interface Topic {
  readonly name: string;
  /** Whether the producer is idempotent and retries unacknowledged batches. */
  readonly idempotent: boolean;
  readonly partitions: readonly PartitionHistory[];
}

export interface Group {
  readonly name: string;
  /** Whether commits come from a group member rather than a standalone consumer. */
  readonly joins: boolean;
  /** By topic name, then partition. */
  readonly commits: ReadonlyMap<string, readonly CommitHistory[]>;
}

/** Client state that persists across server restarts. */
export class Workload {
  readonly topics: readonly Topic[];
  readonly groups: readonly Group[];
  readonly verdict: Verdict;
  producerId: { readonly id: number; readonly epoch: number } | undefined;
  readonly members = new Map<string, Committer>();

  constructor(topics: readonly Topic[], groups: readonly Group[], verdict: Verdict) {
    this.topics = topics;
    this.groups = groups;
    this.verdict = verdict;
  }

  get partitions(): PartitionHistory[] {
    return this.topics.flatMap((topic) => topic.partitions);
  }

  /** Returns where the consumer resumes: the first group's committed offset. */
  startOf(partition: PartitionHistory): number {
    const { topic, partition: index } = partition.source;
    const committed = this.groups[0]?.commits.get(topic)?.[index]?.position ?? 0;
    return Math.max(committed, partition.requestedLogStart);
  }
}

/** One period of load, which lasts until the server dies or `stop` is called. */
export class Load {
  readonly #workload: Workload;
  readonly #random: Random;
  readonly #connections: Connection[];
  readonly #loops: Promise<void>[];
  #stopping = false;
  /** A response counts only if no power loss occurred since its request was sent. */
  #powerLosses = 0;
  #failure: Error | undefined;
  ackedBytes = 0;
  ackedRecords = 0;
  /** Active producer loops. A loop ends when its connection closes. */
  writers = 0;
  /** Batch counts by retriable error code. */
  readonly retriableErrors = new Map<number, number>();

  private constructor(workload: Workload, random: Random, connections: Connection[]) {
    this.#workload = workload;
    this.#random = random;
    this.#connections = connections;
    const topics = workload.topics;
    const loops = topics.flatMap((topic, index) => [
      this.#write(topic, this.#connection(2 * index)),
      this.#read(topic, this.#connection(2 * index + 1)),
    ]);
    this.#loops = loops.map((loop) =>
      loop.catch((error: unknown) => {
        this.#failure ??= error instanceof Error ? error : new Error(String(error));
        for (const connection of connections) connection.close();
      }),
    );
  }

  static async start(address: string, workload: Workload, random: Random): Promise<Load> {
    const count = 2 * workload.topics.length; // a producer and a consumer per topic
    const connections = await Promise.all(
      Array.from({ length: count }, () => Connection.open(address)),
    );
    return new Load(workload, random, connections);
  }

  #connection(index: number): Connection {
    const connection = this.#connections[index];
    if (connection === undefined) throw new Error(`no connection ${index}`);
    return connection;
  }

  /** Resolves when every loop has ended: each connection broke, or `stop` was called. */
  async waitForExit(): Promise<void> {
    await Promise.all(this.#loops);
    for (const connection of this.#connections) connection.close();
    this.check();
  }

  /** Rethrows a client error or a protocol violation. */
  check(): void {
    if (this.#failure !== undefined) throw this.#failure;
  }

  /**
   * Call just before cutting power. Consumers stop, and in-flight requests keep an unknown outcome
   * even if acknowledged, because their sync may race with the shutdown. Later requests count
   * again, because their sync starts after the shutdown and must fail.
   */
  markInFlightUnknown(): void {
    this.#powerLosses += 1;
  }

  /** Sends nothing more and waits for what is in flight. */
  async stop(): Promise<void> {
    this.#stopping = true;
    await this.waitForExit();
  }

  #isActive(connection: Connection): boolean {
    return !this.#stopping && !connection.isClosed;
  }

  async #write(topic: Topic, connection: Connection): Promise<void> {
    const identity = topic.idempotent ? await this.#identity(connection) : undefined;
    if (topic.idempotent && identity === undefined) return;
    const retries = topic.idempotent
      ? topic.partitions.flatMap((partition) =>
          partition.pending.map((batch) => ({ partition, batch })),
        )
      : [];
    const inFlight = new Set<Promise<void>>();
    this.writers += 1;
    while (this.#isActive(connection)) {
      if (inFlight.size >= inFlightMax) {
        await Promise.race(inFlight);
        continue;
      }
      const { partition, batch } = retries.shift() ?? this.#nextBatch(topic);
      const producer = identity && { ...identity, sequence: batch.first };
      const sent = this.#send(connection, partition, batch, producer).finally(() =>
        inFlight.delete(sent),
      );
      inFlight.add(sent);
    }
    this.writers -= 1;
    await Promise.all(inFlight);
  }

  /** Keeps the producer ID across restarts, so the server must recover its sequence numbers. */
  async #identity(connection: Connection): Promise<{ id: number; epoch: number } | undefined> {
    if (this.#workload.producerId === undefined) {
      try {
        await until("a producer id", async () => {
          const { error, id, epoch } = await initProducerId(connection);
          if (error === code.none) this.#workload.producerId = { id, epoch };
          return error === code.none;
        });
      } catch (error) {
        if (!(error instanceof ConnectionLost)) throw error;
      }
    }
    return this.#workload.producerId;
  }

  #nextBatch(topic: Topic): { partition: PartitionHistory; batch: SentBatch } {
    const partition = topic.partitions[this.#random.below(topic.partitions.length)];
    if (partition === undefined) throw new Error(`${topic.name} has no partitions`);
    return { partition, batch: partition.recordSend(1 + this.#random.below(batchRecordsMax)) };
  }

  async #send(
    connection: Connection,
    partition: PartitionHistory,
    batch: SentBatch,
    producer: Producer | undefined,
  ): Promise<void> {
    const { source } = partition;
    const records = Array.from({ length: batch.count }, (_, index) =>
      recordOf(source, batch.first + index),
    );
    const bytes = encodeBatch(records, producer ? { producer } : {});
    const powerLosses = this.#powerLosses;
    try {
      const response = await produce(connection, source.topic, source.partition, bytes);
      if (response.error === code.none && powerLosses !== this.#powerLosses) return;
      if (response.error === code.none) {
        partition.recordAck(batch, response.baseOffset);
        this.ackedBytes += bytes.length;
        this.ackedRecords += batch.count;
      } else if (definiteErrors.has(response.error)) {
        partition.recordRejection(batch, `error ${response.error}`);
        connection.close();
      } else {
        this.retriableErrors.set(
          response.error,
          (this.retriableErrors.get(response.error) ?? 0) + 1,
        );
        // The disk is failing or full, or the server is stopping. Close the connection so that
        // later batches cannot overtake the one to be retried.
        connection.close();
      }
    } catch (error) {
      if (!(error instanceof ConnectionLost)) throw error;
    }
  }

  /** Consumes each partition in turn, commits in every group, and deletes old records. */
  async #read(topic: Topic, connection: Connection): Promise<void> {
    const positions = topic.partitions.map((each) => this.#workload.startOf(each));
    try {
      if (topic === this.#workload.topics[0]) await this.#join(connection);
      for (let turn = 0; ;) {
        for (const [index, partition] of topic.partitions.entries()) {
          if (!this.#isActive(connection) || this.#powerLosses > 0) return;
          const position = positions[index] ?? 0;
          const next = await this.#readOnce(connection, partition, position);
          positions[index] = next;
          if (next === position) continue;
          turn += 1;
          if (turn % commitEvery === 0) await this.#commit(connection, topic, partition, next);
          if (turn % trimEvery === 0) await this.#trim(connection, partition, next);
        }
      }
    } catch (error) {
      if (!(error instanceof ConnectionLost)) throw error;
    }
  }

  async #readOnce(
    connection: Connection,
    partition: PartitionHistory,
    position: number,
  ): Promise<number> {
    const { topic, partition: index } = partition.source;
    const found = await fetchPartition(connection, topic, index, position, {
      maxWaitMs: fetchWaitMs,
      minBytes: 1,
      partitionMaxBytes: 512 * 1024,
    });
    if (this.#powerLosses > 0) return position;
    if (found.error === code.offsetOutOfRange) return found.logStart;
    if (found.error !== code.none) {
      connection.close(); // the full read after the restart verifies the data
      return position;
    }
    let next = position;
    for (const batch of readBatches(found.bytes)) {
      const location = `${topic}/${index} batch at ${batch.baseOffset}`;
      if (!batch.isCrcValid) {
        this.#workload.verdict.addViolation("wrong", `${location}: checksum`);
        continue;
      }
      for (const record of readRecords(batch)) {
        if (record.offset < next) continue; // the batch began before the position
        if (record.offset !== next)
          this.#workload.verdict.addViolation("gaps", `${location}: expected offset ${next}`);
        partition.recordRead(record);
        next = record.offset + 1;
      }
    }
    return next;
  }

  /**
   * Joins each group, reusing the member ID and generation across restarts. Rejoins if the
   * coordinator has forgotten the member, since only committed offsets must be durable.
   */
  async #join(connection: Connection): Promise<void> {
    for (const group of this.#workload.groups.filter((each) => each.joins)) {
      const before = this.#workload.members.get(group.name);
      let memberId = before?.memberId ?? "";
      if (before !== undefined) {
        const error = await heartbeat(connection, group.name, before.generation, before.memberId);
        if (error === code.none) continue;
        this.#workload.members.delete(group.name);
        if (error === code.unknownMemberId) memberId = "";
      }
      const joined = await joinGroup(connection, group.name, {
        memberId,
        sessionTimeoutMs: 30_000,
        rebalanceTimeoutMs: 6_000,
        topics: this.#workload.topics.map((topic) => topic.name),
      });
      if (joined.error !== code.none) continue; // commits nothing this time
      const { generation } = joined;
      const assignment = new Map([[joined.memberId, Buffer.from("everything")]]);
      await syncGroup(connection, group.name, generation, joined.memberId, assignment);
      this.#workload.members.set(group.name, {
        group: group.name,
        generation,
        memberId: joined.memberId,
      });
    }
  }

  async #commit(
    connection: Connection,
    topic: Topic,
    partition: PartitionHistory,
    offset: number,
  ): Promise<void> {
    const { partition: index } = partition.source;
    for (const group of this.#workload.groups) {
      const committer = group.joins
        ? this.#workload.members.get(group.name)
        : standaloneCommitter(group.name);
      const history = group.commits.get(topic.name)?.[index];
      if (committer === undefined || history === undefined) continue;
      history.recordSend(offset);
      const commit = { partition: index, offset, metadata: commitMetadata(offset) };
      const codes = await offsetCommit(connection, committer, topic.name, [commit]);
      const error = codes.get(index);
      if (error === code.none) {
        if (this.#powerLosses === 0) history.recordAck(offset);
      } else if (group.joins) {
        this.#workload.members.delete(group.name);
      }
    }
  }

  async #trim(
    connection: Connection,
    partition: PartitionHistory,
    position: number,
  ): Promise<void> {
    const offset = position - retainedRecords;
    if (offset <= partition.requestedLogStart) return;
    partition.requestedLogStart = offset;
    const { topic, partition: index } = partition.source;
    await deleteRecords(connection, topic, index, offset);
  }
}
