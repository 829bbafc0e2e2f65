// Writers race for a few keys of one partition with conditional writes (ADR 237), beside a plain
// producer. Their versions are fresh or as old as their last write of the key, and share batches.
//
//   V1  No record of its key lies between a stored write's version and its offset. So a version has at
//       most one winner.
//   V2  A conflict is real: a record of the key that had been sent by then follows the version.
//   V3  An acknowledged write is stored once, at its offset, and one that had a conflict is not stored.

import { ErrorCode } from "../../../src/base/error_code.ts";
import { partitionIndex, type TopicId } from "../../../src/base/ids.ts";
import { keyPartitionerConfig } from "../../../src/contracts/operations/keys.ts";
import { viewOf } from "../../../src/base/arrays.ts";
import { batchEndOffset, batchesOf, batchLeaderEpoch } from "../../../src/wire/batch.ts";
import { digestOfKey } from "../../../src/wire/record_keys.ts";
import { buildBatch, readBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { TopicModel } from "../checkers/topic_model.ts";
import { Client, isOk } from "../client.ts";
import { wallClockStartMs } from "../node/node.ts";
import { fullStateErrorsOf } from "../pools.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";
import { awaitMetadata, createTopic } from "./topics.ts";

const name = "wallet";
const partition = partitionIndex(0);
const keys = Array.from({ length: 10 }, (_, i) => `k${i}`);
const writerCount = 3;

interface Position {
  readonly leaderEpoch: number;
  readonly position: number;
}

interface Write {
  /** In the order of sending. It is the record's value. */
  readonly id: number;
  readonly key: string;
  /** Null for a plain write. */
  readonly version: Position | null;
  /** The acknowledged offset, or the number of writes that had been sent at its conflict. */
  outcome?: { readonly offset: number } | { readonly sentCount: number };
}

export function conditionalWrites(scenario: Scenario): void {
  scenario.spawn("conditional writes", start(scenario));
}

function* start(scenario: Scenario): Task {
  const { image } = scenario.cluster;
  yield* awaitMetadata(scenario);
  yield* createTopic(scenario, new TopicModel(scenario, name, 1), {
    [keyPartitionerConfig]: "murmur2",
  });
  const { id } = image.topicByName(name) ?? fail("a topic disappeared");
  // The model of the other workloads knows only the records that they send.
  scenario.createdTopics.delete(id);
  const ledger = new Ledger(scenario, id);
  scenario.spawn("ledger producer", ledger.produce());
  for (let i = 0; i < writerCount; i += 1) scenario.spawn("ledger writer", ledger.write());
  yield* ledger.follow();
  if (!scenario.mayHaveLostData) ledger.verify();
}

class Ledger {
  readonly #scenario: Scenario;
  readonly #topicId: TopicId;
  readonly #writes: Write[] = [];
  readonly #log: { readonly offset: number; readonly write: Write }[] = [];
  /** How far the log has been read. */
  #read: Position = { leaderEpoch: 0, position: 0 };
  #runningCount = writerCount;

  constructor(scenario: Scenario, topicId: TopicId) {
    this.#scenario = scenario;
    this.#topicId = topicId;
  }

  *produce(): Task {
    const scenario = this.#scenario;
    const { random } = scenario;
    const client = new Client(scenario);
    for (; scenario.isActive; yield* scenario.think(2)) {
      const others = Array.from({ length: random.below(6) }, () => `other${random.below(30)}`);
      const writes = [random.pick(keys), ...others].map((key) => this.#add(key, null));
      yield* this.#send(client, writes, -1, -1);
    }
  }

  /** Follows the rules of client/keys/conditional_writes.ts. */
  *write(): Task {
    const scenario = this.#scenario;
    const { random } = scenario;
    const client = new Client(scenario);
    const versions = new Map<string, Position>();
    let producerId = -1;
    let sequence = 0;
    let writes: Write[] = [];
    for (; scenario.isActive || writes.length > 0; yield* scenario.think(0.3)) {
      if (producerId < 0) {
        const response = yield* client.request(client.anyNode(), "InitProducerId", 1, {});
        if (response && isOk(response)) [producerId, sequence] = [response.producerId, 0];
        continue;
      }
      if (writes.length === 0)
        writes = random.sample(keys, 1 + random.below(3)).map((key) => {
          if (random.chance(300) || !versions.has(key)) versions.set(key, this.#read);
          return this.#add(key, versions.get(key) ?? null);
        });
      const { result, attemptCount } = yield* this.#sendUntilFinal(
        client,
        writes,
        producerId,
        sequence,
      );
      if (result.errorCode === ErrorCode.NONE) {
        const { leaderEpoch } = result.keyedLog ?? fail("a keyed topic reported no epoch");
        for (const [i, write] of writes.entries()) {
          write.outcome = { offset: result.baseOffset + i };
          versions.set(write.key, { leaderEpoch, position: result.baseOffset + i + 1 });
        }
        sequence += writes.length;
        scenario.count("conditionalWrites", writes.length);
        writes = [];
        continue;
      }
      if (result.errorCode === ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER) {
        scenario.checkDurable(false, () => "V3: a retry was out of order");
        writes = [];
      }
      for (const { batchIndex } of result.recordErrors) {
        const write = writes[batchIndex] ?? fail("a conflict names no record");
        write.outcome = { sentCount: this.#writes.length };
        versions.delete(write.key);
        scenario.count("versionConflicts");
      }
      writes = writes.filter(({ outcome }) => outcome === undefined);
      if (attemptCount > 1 || result.recordErrors.length === 0) producerId = -1;
    }
    this.#runningCount -= 1;
  }

  *#sendUntilFinal(client: Client, writes: readonly Write[], producerId: number, sequence: number) {
    const scenario = this.#scenario;
    const final: number[] = [ErrorCode.OFFSET_OUT_OF_RANGE, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER];
    for (let attemptCount = 1; ; attemptCount += 1) {
      const result = yield* this.#send(client, writes, producerId, sequence);
      if (
        result &&
        (final.includes(result.errorCode) || isOk(result, ...fullStateErrorsOf(scenario)))
      ) {
        // A client can miss any response.
        if (!scenario.isActive || !scenario.random.chance(100)) return { result, attemptCount };
      }
      if (result?.errorCode === ErrorCode.OFFSET_NOT_AVAILABLE) scenario.count("undecidedWrites");
      yield* scenario.think(0.3);
    }
  }

  #add(key: string, version: Position | null): Write {
    const write = { id: this.#writes.length, key, version };
    this.#writes.push(write);
    return write;
  }

  *#send(client: Client, writes: readonly Write[], producerId: number, baseSequence: number) {
    const timestamp = wallClockStartMs + Math.floor(this.#scenario.cluster.clock.now);
    const records = buildBatch(
      writes.map(({ id, key }) => ({
        key: Buffer.from(key),
        value: Buffer.from(`${id}`),
        timestamp,
      })),
      { producerId, producerEpoch: producerId < 0 ? -1 : 0, baseSequence },
    );
    const conditions = writes.flatMap(({ key, version }, batchIndex) => {
      const keyDigest = digestOfKey(Buffer.from(key));
      const id = { topicId: this.#topicId, partition, keyDigest };
      return version === null ? [] : [{ entry: 0, batchIndex, version: { ...id, ...version } }];
    });
    const topics = [{ name, partitions: [{ index: partition, records }] }];
    const request = { acks: -1, timeoutMs: 300, topics, conditions };
    const response = yield* client.request(
      client.guessLeader(name, partition),
      "Produce",
      9,
      request,
    );
    return response?.topics[0]?.partitions[0];
  }

  /** Reads the log until the writers have finished, and then to its end. */
  *follow(): Task {
    const scenario = this.#scenario;
    const client = new Client(scenario);
    for (; ; yield* scenario.think(scenario.isActive ? 0.5 : 0.05)) {
      const node = client.guessLeader(name, partition);
      const hasLed = client.watchLeader(node, name, partition);
      const isLast = this.#runningCount === 0;
      if (isLast && scenario.mayHaveLostData) return;
      const fetchOffset = this.#read.position;
      const response = yield* client.request(node, "Fetch", 12, {
        maxBytes: 100_000,
        topics: [
          { topic: name, partitions: [{ partition, fetchOffset, partitionMaxBytes: 100_000 }] },
        ],
      });
      const result = response?.responses[0]?.partitions[0];
      if (result?.errorCode !== ErrorCode.NONE) continue;
      for (const batch of batchesOf(result.records ?? new Uint8Array(0))) this.#onBatch(batch);
      if (isLast && hasLed() && this.#read.position >= result.highWatermark) return;
    }
  }

  #onBatch(batch: Uint8Array): void {
    const records = readBatch(batch);
    if (isRejected(records)) return fail("a batch is malformed");
    for (const { offset, value } of records) {
      const write = this.#writes[Number(Buffer.from(value ?? []).toString())];
      if (offset >= this.#read.position)
        this.#log.push({ offset, write: write ?? fail("a record is invented") });
    }
    const view = viewOf(batch);
    this.#read = { leaderEpoch: batchLeaderEpoch(view, 0), position: batchEndOffset(view, 0) };
    this.#scenario.onProgress("conditional writes");
  }

  verify(): void {
    const byKey = Map.groupBy(this.#log, ({ write }) => write.key);
    for (const write of this.#writes) {
      const { id, key, version, outcome } = write;
      if (version === null || outcome === undefined) continue;
      const records = byKey.get(key) ?? [];
      const later = records.filter(({ offset }) => offset >= version.position);
      const stored = records.flatMap((each) => (each.write === write ? [each.offset] : []));
      const subject = `write ${id} of ${key} with position ${version.position}`;
      if (stored.length > 0 && later[0]?.write !== write)
        fail(`V1: ${subject} is stored at ${stored.join()}, after a record at ${later[0]?.offset}`);
      if (stored.join() !== ("offset" in outcome ? `${outcome.offset}` : ""))
        fail(`V3: ${subject} had ${JSON.stringify(outcome)}, and is stored at [${stored.join()}]`);
      if ("sentCount" in outcome && !later.some((each) => each.write.id < outcome.sentCount))
        fail(`V2: ${subject} had a false conflict`);
    }
  }
}
