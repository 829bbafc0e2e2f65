// A queue that is ordered by key (ADR 232). Its workers accept, release, reject, renew and abandon jobs,
// and take their locks to the next leader. The jobs of one key always fail, and the log is trimmed. In a
// fifth of the runs, an operator keeps turning the order off and on, and only Q10 applies from then on.
//
// A lock is live for its worker from the response until a lock duration after the request, unless the
// worker has sent an outcome.
//
//   Q8   A job is never delivered after a later job of its key, or after its accept was confirmed.
//   Q9   A job is never delivered while a job of its key has a live lock.
//   Q10  The lag reaches 0, and every acknowledged job was then accepted, has a dead letter, or was deleted.

import { ErrorCode } from "../../../src/base/error_code.ts";
import {
  AcknowledgeType,
  DeadLetterHeader,
  putBackType,
  QueueConfig,
  ShareSessionEpoch,
} from "../../../src/contracts/log/share.ts";
import { keyPartitionerConfig } from "../../../src/contracts/operations/keys.ts";
import { ConfigResource, type Topic } from "../../../src/core/metadata/metadata.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { TopicModel } from "../checkers/topic_model.ts";
import { Client, isOk } from "../client.ts";
import type { SimNode } from "../node/node.ts";
import { shareLockMs } from "../parameters.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";
import { readDeadLetters, recordsOf, sessionErrors } from "./share.ts";
import { awaitMetadata, createTopic } from "./topics.ts";

const [name, groupId, deadLetterTopic] = ["ordered", "in-order", "dlq.ordered"];
const { accept, release, reject, renew } = AcknowledgeType;
const deadKey = 0;
/** A node reads its clock at each tick, so a lock can begin that much before its request. */
const liveMs = shareLockMs - 100;

interface Lock {
  readonly offset: number;
  readonly key: number | null;
  /** In virtual time. */
  requestedAt: number;
  hasOutcome: boolean;
}

export function orderedQueue(scenario: Scenario): void {
  scenario.spawn("ordered queue", start(scenario));
}

function* start(scenario: Scenario): Task {
  // A batch must fit into the smallest staging ring.
  const letters = { [QueueConfig.acceptsDeadLetters]: "true", "max.message.bytes": "2000" };
  yield* createTopic(scenario, new TopicModel(scenario, deadLetterTopic, 1), letters);
  yield* createTopic(scenario, new TopicModel(scenario, name, 1));
  const [topic, letterTopic] = [name, deadLetterTopic].map((each) =>
    scenario.cluster.image.topicByName(each),
  );
  if (topic === undefined || letterTopic === undefined) return fail("a topic disappeared");
  // The model of the other workloads knows only the records that they send.
  for (const { id } of [topic, letterTopic]) scenario.createdTopics.delete(id);
  const queue = new OrderedQueue(scenario, topic);
  scenario.spawn("ordered queue producer", queue.produce());
  if (!(yield* queue.configure())) return;
  for (let i = 2 + scenario.random.below(3); i > 0; i -= 1)
    scenario.spawn("ordered queue worker", queue.work());
  if (scenario.random.chance(200)) scenario.spawn("ordered queue operator", queue.switchOrder());
  yield* queue.verify();
}

class OrderedQueue {
  readonly #scenario: Scenario;
  readonly #topic: Topic;
  /** The offsets of the acknowledged jobs, of those whose accept was sent, and of those where it succeeded. */
  readonly #produced = new Set<number>();
  readonly #accepted = new Set<number>();
  readonly #confirmed = new Set<number>();
  /** By key, its last lock that was live on arrival. */
  readonly #locks = new Map<number, Lock>();
  #requestedLogStart = 0;
  #isProducing = true;
  #isDrained = false;
  #hasSwitched = false;

  constructor(scenario: Scenario, topic: Topic) {
    this.#scenario = scenario;
    this.#topic = topic;
  }

  /** Returns false if the faults end first, because the configs have to wait for an upgrade. */
  *configure(): Task<boolean> {
    const scenario = this.#scenario;
    const { random } = scenario;
    const client = new Client(scenario);
    const group = {
      [QueueConfig.order]: "key",
      [QueueConfig.offsetReset]: "earliest",
      [QueueConfig.attempts]: random.pick(["2", "5"]),
      [QueueConfig.backoffMs]: random.pick(["0", "20", "100"]),
      [QueueConfig.backoffMsMax]: "100",
      [QueueConfig.deadLetterTopic]: deadLetterTopic,
    };
    const resources = [
      [ConfigResource.topic, name, { [keyPartitionerConfig]: "murmur2" }] as const,
      [ConfigResource.group, groupId, group] as const,
    ].map(([resourceType, resourceName, values]) => {
      const configs = Object.entries(values).map(([key, value]) => ({ name: key, value }));
      return { resourceType, resourceName, configs };
    });
    do {
      const node = client.anyNode();
      const response = yield* client.request(node, "IncrementalAlterConfigs", 1, { resources });
      if (response?.responses.every((each) => isOk(each, ErrorCode.INVALID_CONFIG))) {
        yield* awaitMetadata(scenario);
        return true;
      }
      yield* scenario.think();
    } while (scenario.isActive);
    return false;
  }

  *switchOrder(): Task {
    const scenario = this.#scenario;
    const client = new Client(scenario);
    for (yield* scenario.think(5); scenario.areOperatorsActive; yield* scenario.think(5)) {
      const configs = [{ name: QueueConfig.order, value: scenario.random.pick(["key", "none"]) }];
      const resources = [{ resourceType: ConfigResource.group, resourceName: groupId, configs }];
      this.#hasSwitched = true;
      yield* client.request(client.anyNode(), "IncrementalAlterConfigs", 1, { resources });
      scenario.count("orderSwitches");
    }
  }

  *produce(): Task {
    const scenario = this.#scenario;
    const { random } = scenario;
    const client = new Client(scenario);
    const keyCount = random.pick([2, 4, 12]);
    const trimsPerMille = random.pick([0, 0, 50]);
    for (; scenario.areOperatorsActive; yield* scenario.think(0.5)) {
      const jobs = Array.from({ length: 1 + random.below(4) }, () => {
        const key = random.chance(100) ? null : Uint8Array.of(random.below(keyCount));
        return { key, value: new Uint8Array(10), timestamp: -1 };
      });
      const topics = [{ name, partitions: [{ index: 0, records: buildBatch(jobs) }] }];
      const request = { acks: -1, timeoutMs: 300, topics };
      const response = yield* client.request(client.guessLeader(name, 0), "Produce", 9, request);
      const result = response?.topics[0]?.partitions[0];
      if (result?.errorCode !== ErrorCode.NONE) continue;
      for (const i of jobs.keys()) this.#produced.add(result.baseOffset + i);
      if (!random.chance(trimsPerMille)) continue;
      const offset = random.below(result.baseOffset + 1);
      this.#requestedLogStart = Math.max(this.#requestedLogStart, offset);
      yield* client.request(client.guessLeader(name, 0), "DeleteRecords", 2, {
        topics: [{ name, partitions: [{ partitionIndex: 0, offset }] }],
        timeoutMs: 300,
      });
    }
    this.#isProducing = false;
  }

  /** After a failure it is a new member, so that no late request applies to a later lock of the same job. */
  *work(): Task {
    const scenario = this.#scenario;
    const { random, cluster } = scenario;
    const client = new Client(scenario);
    const hasSession = random.chance(500);
    let memberId = "";
    let epoch = 0;
    for (let last: SimNode | null = null; !this.#isDrained; yield* scenario.think(0.1)) {
      const node: SimNode = client.guessLeader(name, 0);
      if (node !== last || !hasSession) [memberId, epoch] = [`w${scenario.count("members")}`, 0];
      const requestedAt = cluster.clock.now;
      const fetched = yield* client.request(node, "ShareFetch", 2, {
        ...{ groupId, memberId, maxWaitMs: 30, minBytes: 1 },
        shareSessionEpoch: hasSession ? epoch++ : ShareSessionEpoch.sessionless,
        maxBytes: scenario.isActive ? random.pick([1, 100_000, 100_000]) : 100_000,
        maxRecords: scenario.isActive ? random.pick([1, 3, 50]) : 50,
        topics: this.#topicsOf([]),
      });
      last = node;
      if (!isOk(fetched, ...sessionErrors)) last = null;
      const result = fetched?.responses[0]?.partitions[0];
      if (!result || !isOk(result, ErrorCode.UNKNOWN_TOPIC_ID)) continue;
      const offsets = result.acquiredRecords.flatMap(({ firstOffset, lastOffset }) =>
        Array.from({ length: lastOffset + 1 - firstOffset }, (_, i) => firstOffset + i),
      );
      const records = recordsOf(result.records).filter(
        ({ offset }) => !this.#hasSwitched || offsets.includes(offset),
      );
      if (records.map(({ offset }) => offset).join() !== offsets.join())
        fail(`offsets ${offsets.join()} were acquired, but others were returned`);
      const locks = records.map(({ offset, key }) => {
        return { offset, key: key?.[0] ?? null, requestedAt, hasOutcome: false };
      });
      for (const lock of locks) this.#onDelivery(lock);
      const isAbandoned = scenario.isActive && random.chance(50);
      if (locks.length > 0 && (isAbandoned || !(yield* this.#run(client, memberId, locks))))
        last = null;
    }
  }

  #isLive({ requestedAt, hasOutcome }: Lock): boolean {
    const { cluster, monotonicJumpAt } = this.#scenario;
    const isExpired = cluster.clock.now >= requestedAt + liveMs || monotonicJumpAt >= requestedAt;
    return !hasOutcome && !isExpired;
  }

  #onDelivery(lock: Lock): void {
    const scenario = this.#scenario;
    const { offset, key } = lock;
    scenario.count("orderedDeliveries");
    if (!this.#isLive(lock) || this.#hasSwitched) return;
    scenario.checkDurable(
      !this.#confirmed.has(offset),
      () => `Q8: offset ${offset} was delivered after its accept`,
    );
    if (key === null) return;
    const before = this.#locks.get(key);
    this.#locks.set(key, lock);
    if (before === undefined) return;
    scenario.checkDurable(
      !this.#isLive(before),
      () =>
        `Q9: offset ${offset} was delivered while offset ${before.offset} of its key was locked`,
    );
    scenario.checkDurable(
      offset >= before.offset,
      () => `Q8: offset ${offset} was delivered after offset ${before.offset} of its key`,
    );
  }

  /** Runs the jobs, and sends their outcomes. Returns false if a request may still be in flight. */
  *#run(client: Client, memberId: string, locks: readonly Lock[]): Task<boolean> {
    const scenario = this.#scenario;
    const { random, cluster } = scenario;
    let isCertain = true;
    for (let rounds = scenario.isActive ? random.pick([0, 0, 0, 1, 6]) : 0; rounds > 0; rounds--) {
      yield* scenario.sleep(random.below(liveMs / 2));
      const requestedAt = cluster.clock.now;
      const code = yield* this.#acknowledge(client, memberId, locks, () => renew);
      isCertain &&= code === ErrorCode.NONE;
      // A lock that was not live may have ended, but a successful renewal shows that it has not.
      if (code === ErrorCode.NONE) for (const lock of locks) lock.requestedAt = requestedAt;
    }
    const types = new Map<Lock, number>();
    for (const lock of locks) {
      const failures = [release, release, reject, putBackType];
      const fails = scenario.isActive && random.chance(lock.key === deadKey ? 1000 : 200);
      types.set(lock, fails ? random.pick(failures) : accept);
      lock.hasOutcome = true;
      if (!fails) this.#accepted.add(lock.offset);
    }
    for (let attempt = 0; attempt < 3; attempt += 1) {
      const code = yield* this.#acknowledge(client, memberId, locks, (lock) => types.get(lock));
      if (code === ErrorCode.INVALID_RECORD_STATE) return isCertain;
      isCertain &&= code === ErrorCode.NONE;
      if (code !== ErrorCode.NONE) continue;
      for (const [{ offset }, type] of types) if (type === accept) this.#confirmed.add(offset);
      scenario.onProgress("ordered queue");
      scenario.onProgress("ordered queue worker");
      break;
    }
    return isCertain;
  }

  /** Returns the partition's error code, or null without a response. */
  *#acknowledge(
    client: Client,
    memberId: string,
    locks: readonly Lock[],
    typeOf: (lock: Lock) => number | undefined,
  ): Task<number | null> {
    const batches = locks.map((lock) => {
      return {
        firstOffset: lock.offset,
        lastOffset: lock.offset,
        acknowledgeTypes: [typeOf(lock)],
      };
    });
    const response = yield* client.request(client.guessLeader(name, 0), "ShareAcknowledge", 2, {
      ...{ groupId, memberId, shareSessionEpoch: ShareSessionEpoch.sessionless, isRenewAck: true },
      topics: this.#topicsOf(batches),
    });
    const result = response?.responses[0]?.partitions[0];
    isOk(result, ErrorCode.INVALID_RECORD_STATE, ErrorCode.UNKNOWN_TOPIC_ID);
    return result?.errorCode ?? null;
  }

  #topicsOf(acknowledgementBatches: object[]) {
    const partitions = [{ partitionIndex: 0, acknowledgementBatches }];
    return [{ topicId: this.#topic.id, partitions }];
  }

  *verify(): Task {
    const scenario = this.#scenario;
    const client = new Client(scenario);
    while (this.#isProducing || scenario.isActive) yield* scenario.sleep(50);
    for (; !this.#isDrained; yield* scenario.sleep(100)) {
      const coordinator = yield* client.findCoordinator(groupId);
      const response = yield* client.request(coordinator, "DescribeShareProgress", 0, { groupId });
      const [progress] = response?.partitions ?? [];
      this.#isDrained = progress?.lag === 0 && progress.archiving === 0;
    }
    const dead = new Set<number>();
    yield* readDeadLetters(scenario, deadLetterTopic, ({ headers }) => {
      const header = headers.find(({ key }) => key === DeadLetterHeader.offset);
      dead.add(Number(new TextDecoder().decode(header?.value ?? undefined)));
      scenario.count("orderedDeadLetters");
      scenario.onProgress("ordered queue");
    });
    for (const offset of this.#produced)
      scenario.checkDurable(
        offset < this.#requestedLogStart || this.#accepted.has(offset) || dead.has(offset),
        () => `Q10: offset ${offset} was finished without an accept or a dead letter`,
      );
  }
}
