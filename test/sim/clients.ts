// Clients of a simulated node. Each sends when it is told to, takes answers, and starts again after
// its connection broke; what it was promised goes into the truth.

import type { FetchResponse } from "../../proto/kafka/01_fetch.ts";
import type { InitProducerIdResponse } from "../../proto/kafka/22_init_producer_id.ts";
import type { ListOffsetsResponse } from "../../proto/kafka/02_list_offsets.ts";
import type { DeleteRecordsResponse } from "../../proto/kafka/21_delete_records.ts";
import type { OffsetCommitResponse } from "../../proto/kafka/08_offset_commit.ts";
import type { OffsetFetchResponse } from "../../proto/kafka/09_offset_fetch.ts";
import type { ProduceResponse } from "../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import { noTopicId } from "../../src/base/ids.ts";
import type { Call } from "../../src/base/node_contract.ts";
import type { Random } from "../../src/base/random.ts";
import { isRefused } from "../../src/wire/refusal.ts";
import { batchBytes } from "../../src/wire/batch.ts";
import { buildBatch, readBatch, type StoredRecord } from "../../src/wire/records.ts";
import type { DataSide } from "./data_side.ts";
import { type Truth, Violation } from "./truth.ts";

export const topic = "t";
export const partitions = 3;
const inFlightMax = 3;
const batchRecordsMax = 4;
/** Some values are long, so that a batch may meet no room where the one behind it finds some. */
const padding = `-${"x".repeat(100)}`;
/** No node stands there. Copies serve who names it as well as leaders do, and nobody sends him on. */
export const farRack = "far";
const encoder = new TextEncoder();

/** Codes of a node that is starting, busy, full or not the one to ask: ask again. */
const retriable: ReadonlySet<number> = new Set([
  ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  ErrorCode.KAFKA_STORAGE_ERROR,
  ErrorCode.NOT_LEADER_OR_FOLLOWER,
  ErrorCode.NOT_ENOUGH_REPLICAS,
  ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
  ErrorCode.REQUEST_TIMED_OUT,
  ErrorCode.OFFSET_NOT_AVAILABLE,
  ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
  ErrorCode.COORDINATOR_NOT_AVAILABLE,
  ErrorCode.NOT_COORDINATOR,
]);

export function expectRetriable(code: number, what: string): void {
  if (!retriable.has(code)) throw new Violation(`${what} was refused with code ${code}`);
}

/** Whom clients ask: a node, or a cluster that finds the one for a partition. */
export interface Servers {
  send(
    name: Parameters<DataSide["send"]>[0],
    version: number,
    request: unknown,
    connection: number,
    partition: number | null,
  ): Call;
}

interface Asked {
  readonly answered: (response: unknown) => void;
  readonly lost: () => void;
}

export abstract class Client {
  protected readonly random: Random;
  protected readonly truth: Truth;
  readonly connection: number;
  #servers: Servers;
  readonly #asked = new Map<Call, Asked>();

  constructor(servers: Servers, truth: Truth, random: Random, connection: number) {
    this.#servers = servers;
    this.truth = truth;
    this.random = random;
    this.connection = connection;
  }

  get inFlight(): number {
    return this.#asked.size;
  }

  /** `lost`: the connection broke, and nobody knows what became of the request. */
  protected ask<R>(
    name: Parameters<Servers["send"]>[0],
    version: number,
    partition: number | null,
    request: unknown,
    answered: (response: R) => void,
    lost: () => void = () => {},
  ): void {
    const call = this.#servers.send(name, version, request, this.connection, partition);
    this.#asked.set(call, { answered: answered as Asked["answered"], lost });
  }

  /** True when the answer was for this client. */
  take(call: Call, response: unknown): boolean {
    const asked = this.#asked.get(call);
    if (asked === undefined) return false;
    this.#asked.delete(call);
    asked.answered(response);
    return true;
  }

  /** The node has died; its successor runs on the same disks. */
  reconnect(servers: Servers): void {
    this.#servers = servers;
    this.broken(() => true);
  }

  /** The connections on which these calls went are gone. */
  broken(isOn: (call: Call) => boolean): void {
    for (const [call, { lost }] of this.#asked) {
      if (!isOn(call)) continue;
      this.#asked.delete(call);
      lost();
    }
  }

  /** Perhaps sends a request. */
  abstract act(): void;
}

interface Sent {
  readonly partition: number;
  readonly values: readonly string[];
  readonly sequence: number;
  /** The end of the log, as far as it was known when it was first sent. */
  readonly from: number;
  state: "waiting" | "in-flight";
  /** Everything before it was acknowledged when it was sent: it cannot be out of order. */
  isExpected: boolean;
}

/** Keeps several batches in flight and repeats them, in order, until they are acknowledged. */
export class Producer extends Client {
  readonly #name: string;
  readonly #idempotent: boolean;
  #id = -1;
  #asksForId = false;
  #number = 0;
  readonly #sequences = new Array<number>(partitions).fill(0);
  readonly #unacknowledged: Sent[] = [];
  /** Batches that met no room, or were behind one that did. */
  refusals = 0;

  constructor(
    servers: Servers,
    truth: Truth,
    random: Random,
    connection: number,
    idempotent: boolean,
  ) {
    super(servers, truth, random, connection);
    this.#idempotent = idempotent;
    this.#name = `${idempotent ? "once" : "plain"}${connection}`;
  }

  /** Batches that are not acknowledged yet. */
  get owes(): number {
    return this.#unacknowledged.length;
  }

  act(): void {
    if (this.#idempotent && this.owes === 0 && this.random.below(4) === 0) this.#beginAgain();
    if (this.#idempotent && this.#id < 0) return this.#askForId();
    if (this.#unacknowledged.length < inFlightMax) this.#newBatch();
    this.repeat();
  }

  /** Sends what waits, without anything new. */
  repeat(): void {
    if (this.#idempotent && this.#id < 0) return;
    for (const sent of this.#unacknowledged) if (sent.state === "waiting") this.#send(sent);
  }

  /** A new life of the application: partitions do not know its producer id. */
  #beginAgain(): void {
    this.#id = -1;
    this.#sequences.fill(0);
  }

  #askForId(): void {
    if (this.#asksForId) return;
    this.#asksForId = true;
    const request = { transactionalId: null, transactionTimeoutMs: 60_000 };
    const lost = (): void => {
      this.#asksForId = false;
    };
    const answered = (response: InitProducerIdResponse): void => {
      this.#asksForId = false;
      if (response.errorCode === ErrorCode.NONE) this.#id = response.producerId;
      else expectRetriable(response.errorCode, "InitProducerId");
    };
    this.ask("InitProducerId", 1, null, request, answered, lost);
  }

  #newBatch(): void {
    const partition = this.random.below(partitions);
    const values = Array.from(
      { length: 1 + this.random.below(batchRecordsMax) },
      () => `${this.#name}-${this.#number++}${this.random.below(4) === 0 ? padding : ""}`,
    );
    const sequence = this.#sequences[partition] ?? 0;
    this.#sequences[partition] = sequence + values.length;
    this.truth.sent(partition, values);
    const from = this.truth.highWatermark(partition);
    this.#unacknowledged.push({
      partition,
      values,
      sequence,
      from,
      state: "waiting",
      isExpected: false,
    });
  }

  #send(sent: Sent): void {
    sent.state = "in-flight";
    sent.isExpected =
      this.#unacknowledged.find((each) => each.partition === sent.partition) === sent;
    const records = buildBatch(
      sent.values.map((value, i) => ({
        key: null,
        value: encoder.encode(value),
        timestamp: 1_700_000_000_000 + sent.sequence + i,
      })),
      this.#idempotent
        ? { producerId: this.#id, producerEpoch: 0, baseSequence: sent.sequence }
        : {},
    );
    const request = {
      transactionalId: null,
      acks: -1,
      timeoutMs: 1000,
      topics: [
        {
          name: this.truth.topic,
          topicId: noTopicId,
          partitions: [{ index: sent.partition, records: new Uint8Array(records) }],
        },
      ],
    };
    const lost = (): void => {
      sent.state = "waiting";
    };
    const answered = (response: ProduceResponse): void => {
      const answer = response.topics[0]?.partitions[0];

      if (answer === undefined) throw new Violation("a Produce was answered without its partition");
      if (answer.errorCode === ErrorCode.NONE) {
        this.truth.acknowledged(sent.partition, answer.baseOffset, sent.values);
        this.#unacknowledged.splice(this.#unacknowledged.indexOf(sent), 1);
        return;
      }
      if (answer.errorCode === ErrorCode.KAFKA_STORAGE_ERROR) this.refusals += 1;
      // A batch behind one that was refused is out of order until that one is repeated.
      if (answer.errorCode !== ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
        expectRetriable(answer.errorCode, `Produce of ${sent.values.join(", ")}`);
      else if (this.#isDeleted(sent))
        this.#unacknowledged.splice(this.#unacknowledged.indexOf(sent), 1);
      else if (sent.isExpected)
        throw new Violation(
          `partition ${sent.partition}: the batch that comes next is out of order`,
        );
      sent.state = "waiting";
    };
    this.ask("Produce", 9, sent.partition, request, answered, lost);
  }

  /**
   * Nothing of the producer comes before it, and still it is out of order: it was stored, nobody heard
   * of it, and somebody deleted it with all that a new leader could know it by. An application would
   * begin a new epoch of the producer (KIP-360).
   */
  #isDeleted(sent: Sent): boolean {
    const { partition, from, values } = sent;
    const first = this.#unacknowledged.find((each) => each.partition === partition);
    return sent === first && this.truth.mayBeDeleted(partition, from, values);
  }
}

/** Reads somewhere, asks where the log begins and ends, and now and then deletes its beginning. */
export class Reader extends Client {
  act(): void {
    if (this.inFlight >= inFlightMax) return;
    const partition = this.random.below(partitions);
    switch (this.random.below(12)) {
      case 0:
        return this.#delete(partition);
      case 1:
      case 2:
        return this.#list(partition);
      default:
        return this.#fetch(partition);
    }
  }

  #fetch(partition: number): void {
    const asked = this.truth.highWatermark(partition);
    const start = this.truth.logStart(partition);
    const from = start + this.random.below(Math.max(1, asked - start + 1));
    const request = {
      replicaId: -1,
      maxWaitMs: this.random.below(200),
      minBytes: [0, 1, 400][this.random.below(3)],
      maxBytes: 1 + this.random.below(4096),
      isolationLevel: 0,
      sessionId: 0,
      sessionEpoch: -1,
      topics: [
        {
          topic: this.truth.topic,
          topicId: noTopicId,
          partitions: [
            {
              partition,
              currentLeaderEpoch: -1,
              fetchOffset: from,
              lastFetchedEpoch: -1,
              logStartOffset: -1,
              partitionMaxBytes: 1 + this.random.below(4096),
            },
          ],
        },
      ],
      forgottenTopicsData: [],
      rackId: farRack,
    };
    this.ask<FetchResponse>("Fetch", 12, partition, request, (response) => {
      const answer = response.responses[0]?.partitions[0];
      if (answer === undefined) throw new Violation("a Fetch was answered without its partition");
      if (answer.errorCode === ErrorCode.OFFSET_OUT_OF_RANGE) {
        if (!this.truth.mayBeGone(partition, from) && from <= answer.highWatermark)
          throw new Violation(`partition ${partition}: offset ${from} is said to be out of range`);
        return;
      }
      if (answer.errorCode !== ErrorCode.NONE) return expectRetriable(answer.errorCode, "Fetch");
      this.truth.watermarks(partition, asked, answer.highWatermark, answer.logStartOffset);
      const records = recordsOf(answer.records);
      if ((records.at(-1)?.offset ?? -1) >= answer.highWatermark)
        throw new Violation(`partition ${partition}: a record above the high watermark was read`);
      this.truth.read(partition, from, records);
    });
  }

  #list(partition: number): void {
    const asked = this.truth.highWatermark(partition);
    const timestamp = [-1, -2, 1_700_000_000_000 + this.random.below(50)][this.random.below(3)];
    const request = {
      replicaId: -1,
      isolationLevel: 0,
      topics: [
        {
          name: this.truth.topic,
          partitions: [{ partitionIndex: partition, currentLeaderEpoch: -1, timestamp }],
        },
      ],
      timeoutMs: 1000,
    };
    this.ask<ListOffsetsResponse>("ListOffsets", 7, partition, request, (response) => {
      const answer = response.topics[0]?.partitions[0];
      if (answer === undefined) throw new Violation("ListOffsets was answered without a partition");
      if (answer.errorCode !== ErrorCode.NONE)
        return expectRetriable(answer.errorCode, "ListOffsets");
      if (timestamp === -1)
        this.truth.watermarks(partition, asked, answer.offset, this.truth.logStart(partition));
    });
  }

  #delete(partition: number): void {
    const start = this.truth.logStart(partition);
    const room = this.truth.highWatermark(partition) - start;
    const before = start + this.random.below(Math.floor(room / 4) + 1);
    this.truth.deleting(partition, before);
    const request = {
      topics: [
        { name: this.truth.topic, partitions: [{ partitionIndex: partition, offset: before }] },
      ],
      timeoutMs: 1000,
    };
    this.ask<DeleteRecordsResponse>("DeleteRecords", 1, partition, request, (response) => {
      const answer = response.topics[0]?.partitions[0];
      if (answer === undefined) throw new Violation("DeleteRecords lost its partition");
      if (answer.errorCode === ErrorCode.NONE)
        return this.truth.deleted(partition, answer.lowWatermark);
      // The high watermark of a node that is starting is not known to the client yet.
      expectRetriable(answer.errorCode, "DeleteRecords");
    });
  }
}

/** Commits and reads back the offsets of one group, one request at a time. */
export class Committer extends Client {
  readonly #group: string;
  /** Committed offsets that it was told. */
  answered = 0;

  constructor(servers: Servers, truth: Truth, random: Random, connection: number) {
    super(servers, truth, random, connection);
    this.#group = `group-${connection}`;
  }

  act(): void {
    if (this.inFlight > 0) return;
    const partition = this.random.below(partitions);
    if (this.random.below(3) === 0) this.fetch(partition);
    else this.#commit(partition);
  }

  #commit(partition: number): void {
    const at = this.random.below(1000);
    this.truth.committing(this.#group, partition, at);
    const request = {
      groupId: this.#group,
      generationIdOrMemberEpoch: -1,
      memberId: "",
      groupInstanceId: null,
      retentionTimeMs: -1,
      topics: [
        {
          name: this.truth.topic,
          topicId: noTopicId,
          partitions: [
            {
              partitionIndex: partition,
              committedOffset: at,
              committedLeaderEpoch: -1,
              committedMetadata: "",
            },
          ],
        },
      ],
    };
    this.ask<OffsetCommitResponse>("OffsetCommit", 8, null, request, (response) => {
      const code = response.topics[0]?.partitions[0]?.errorCode ?? -1;
      if (code === ErrorCode.NONE) this.truth.committed(this.#group, partition, at);
      else expectRetriable(code, "OffsetCommit");
    });
  }

  fetch(partition: number): void {
    const request = {
      groups: [
        {
          groupId: this.#group,
          topics: [{ name: this.truth.topic, topicId: noTopicId, partitionIndexes: [partition] }],
        },
      ],
      requireStable: false,
    };
    this.ask<OffsetFetchResponse>("OffsetFetch", 8, null, request, (response) => {
      const group = response.groups[0];
      if (group === undefined) throw new Violation("OffsetFetch was answered without its group");
      if (group.errorCode !== ErrorCode.NONE)
        return expectRetriable(group.errorCode, "OffsetFetch");
      const answer = group.topics[0]?.partitions[0];
      if (answer?.errorCode !== ErrorCode.NONE)
        return expectRetriable(answer?.errorCode ?? -1, "OffsetFetch");
      this.truth.fetchedCommit(this.#group, partition, answer.committedOffset);
      this.answered += 1;
    });
  }
}

/** The first question for a coordinator makes the topic that keeps what groups commit. */
export function makeOffsetsTopic(node: DataSide): void {
  node.ask("FindCoordinator", 4, { key: "", keyType: 0, coordinatorKeys: ["group"] });
  node.settle();
}

/** All records of the batches; bytes that are no batches are a contradiction. */
export function recordsOf(bytes: Uint8Array | null): readonly StoredRecord[] {
  if (bytes === null) return [];
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const records: StoredRecord[] = [];
  for (let at = 0; at < bytes.byteLength; at += batchBytes(view, at)) {
    const batch = readBatch(bytes, at);
    if (isRefused(batch)) throw new Violation(`what was read is no batch: ${batch.refusal}`);
    records.push(...batch);
  }
  return records;
}
