// Workers of a share group consume the shared topic. They accept, release, reject, renew or abandon its
// records, and the group has a dead-letter topic.
//
//   Q1  The current leader never delivers a record after its accept was confirmed.
//   Q2  A leader's state gives a record to a second worker only after the first has let go of it.
//   Q3  The start offset reaches the log end, and passes only records that a worker accepted, that have
//       a dead letter, or that were deleted.
//   Q4  A dead letter has the value of a record that was rejected or ran out of deliveries. If it has
//       a worker's error, that is the error of this record.
//   Q5  No record has both a confirmed accept and a dead letter.
//   Q6  Without faults, a change of leader does not end the lock of a worker that follows its records.
//   Q7  No leader delivers a record before the delay that its worker has chosen.

import { ErrorCode } from "../../../src/base/error_code.ts";
import { partitionIndex, type Slot } from "../../../src/base/ids.ts";
import {
  AcknowledgeType,
  DeadLetterHeader,
  ShareSessionEpoch,
} from "../../../src/contracts/log/share.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { readBatch, type StoredRecord } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { type PartitionModel, TopicModel } from "../checkers/topic_model.ts";
import { Client, isOk } from "../client.ts";
import type { SimNode } from "../node/node.ts";
import { shareLockMs } from "../parameters.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";
import { awaitMetadata, createTopic } from "./topics.ts";

const { accept, release, reject, renew } = AcknowledgeType;
const [groupId, deadLetterTopic] = ["queue", "dlq.events"];
const decoder = new TextDecoder();

/** One delivery of a record. */
interface Lock {
  /** The leader's state that it came from, or undefined if that changed during the request. */
  readonly loaded: unknown;
  /** The leader's time before the request, so the lock lasts until `shareLockMs` after this. */
  readonly requestedAt: number;
  readonly count: number;
  /** Its worker follows it to the next leader. */
  readonly isKept: boolean;
  isGivenUp: boolean;
}

class Job {
  value: string | null = null;
  lock: Lock | null = null;
  isAcceptSent = false;
  isRejectSent = false;
  /** In virtual time. */
  confirmedAt = Infinity;
  /** The last confirmed release with a delay: when it was confirmed, and its end. In virtual time. */
  delay = { confirmedAt: Infinity, endsAt: 0 };
  hasDeadLetter = false;
}

class Queue {
  readonly scenario: Scenario;
  readonly deliveryLimit: number;
  isDrained = false;
  readonly #jobs = new Map<string, Job>();

  constructor(scenario: Scenario) {
    this.scenario = scenario;
    this.deliveryLimit = scenario.random.pick([2, 3, 5]);
  }

  job(partition: number, offset: number): Job {
    const job = this.#jobs.get(`${partition}/${offset}`) ?? new Job();
    this.#jobs.set(`${partition}/${offset}`, job);
    return job;
  }

  get topic() {
    const { cluster, topic } = this.scenario;
    return cluster.image.topicByName(topic.name) ?? fail("the topic is gone");
  }

  /** Whether every change of leader is planned, and no leader drops its state for lack of memory. */
  get isCalm(): boolean {
    return !this.scenario.hasFaults && this.scenario.parameters.tinyPools === null;
  }

  /** A delay is stored from feature level 9 on, and a clock that jumps forward can end it. */
  get keepsDelays(): boolean {
    const { parameters, mayHaveLostData } = this.scenario;
    return parameters.upgrade === 0 && !parameters.faults.includes("clockJump") && !mayHaveLostData;
  }

  /** What the node knows about a partition at this moment. */
  inspect(node: SimNode, partition: number) {
    const broker = node.process?.data.node.broker;
    const index = partitionIndex(partition);
    const slot = broker?.image.topicById(this.topic.id)?.slotOf(index);
    if (broker === undefined || slot === undefined) return { now: 0, isCurrent: false };
    const since = this.scenario.cluster.image.leaderSinceOf(this.topic.slotOf(index) as Slot);
    return {
      now: broker.now,
      loaded: broker.shares.loaded.find(groupId, slot),
      isCurrent: broker.image.leaderSinceOf(slot) === since,
    };
  }
}

export const sessionErrors = [
  ErrorCode.SHARE_SESSION_NOT_FOUND,
  ErrorCode.INVALID_SHARE_SESSION_EPOCH,
  ErrorCode.SHARE_SESSION_LIMIT_REACHED,
];

export function share(scenario: Scenario): void {
  scenario.spawn("share group", run(new Queue(scenario)));
}

function* run(queue: Queue): Task {
  const { scenario } = queue;
  const { cluster, random } = scenario;
  const letters = new TopicModel(scenario, deadLetterTopic, 1);
  yield* configure(queue);
  // Until the topic exists, rejected records wait for it.
  const createsEarly = random.chance(700);
  const create = () =>
    createTopic(scenario, letters, {
      "errors.deadletterqueue.group.enable": "true",
      // A batch must fit into the smallest staging ring.
      "max.message.bytes": "2000",
    });
  if (createsEarly) yield* create();
  for (const partition of scenario.topic.partitions)
    for (let i = 2 + random.below(2); i > 0; i -= 1)
      scenario.spawn(
        `share worker ${partition.index}-${i}`,
        work(queue, partition, `w${partition.index}-${i}`),
      );
  yield* scenario.sleep(random.below(1000));
  if (!createsEarly) yield* create();
  // The model of the other workloads knows only the records that they send.
  scenario.createdTopics.delete(cluster.image.topicByName(deadLetterTopic)?.id ?? fail("no topic"));
  while (scenario.isActive) yield* scenario.sleep(50);
  const ends = yield* awaitDrained(queue);
  queue.isDrained = true;
  yield* readDeadLetters(scenario, deadLetterTopic, (letter) => {
    checkDeadLetter(queue, letter);
    scenario.onProgress("share group");
  });
  for (const partition of scenario.topic.partitions)
    for (let at = partition.requestedLogStart; at < (ends[partition.index] ?? 0); at += 1) {
      const { isAcceptSent, hasDeadLetter } = queue.job(partition.index, at);
      partition.check(
        isAcceptSent || hasDeadLetter,
        () => `Q3: offset ${at} was finished without an accept or a dead letter`,
      );
    }
}

function* configure({ scenario, deliveryLimit }: Queue): Task {
  const { random } = scenario;
  const client = new Client(scenario);
  const configs = Object.entries({
    "share.auto.offset.reset": "earliest",
    "share.delivery.count.limit": `${deliveryLimit}`,
    "pyralog.share.retry.backoff.ms": random.pick(["0", "0", "30"]),
    "errors.deadletterqueue.topic.name": deadLetterTopic,
    "errors.deadletterqueue.copy.record.enable": "true",
  }).map(([name, value]) => ({ name, value }));
  const resources = [{ resourceType: 32, resourceName: groupId, configs }];
  for (;;) {
    const response = yield* client.request(client.anyNode(), "IncrementalAlterConfigs", 1, {
      resources,
    });
    if (isOk(response?.responses[0])) break;
    yield* scenario.think();
  }
  yield* awaitMetadata(scenario);
}

function* work(queue: Queue, partition: PartitionModel, memberId: string): Task {
  const { scenario } = queue;
  const { random, cluster } = scenario;
  const client = new Client(scenario);
  const hasSession = random.chance(700);
  const isKept = !hasSession || random.chance(500);
  const epochs = new Map<SimNode, number>();
  const member = (node: SimNode) => {
    const shareSessionEpoch = hasSession ? (epochs.get(node) ?? 0) : ShareSessionEpoch.sessionless;
    epochs.set(node, shareSessionEpoch + 1);
    return { groupId, memberId, shareSessionEpoch };
  };
  const isServed = (node: SimNode, response: { errorCode: number } | null): boolean => {
    if (isOk(response, ...sessionErrors)) return true;
    epochs.delete(node);
    return false;
  };
  const topics = (
    acknowledgementBatches: {
      firstOffset: number;
      lastOffset: number;
      acknowledgeTypes: number[];
      failure: string;
      delayMs: number;
    }[],
  ) => [
    {
      topicId: queue.topic.id,
      partitions: [{ partitionIndex: partition.index, acknowledgementBatches }],
    },
  ];
  for (; !queue.isDrained; yield* scenario.think(0.3)) {
    const node = client.guessLeader(partition.topic.name, partition.index);
    const [before, sentAt] = [queue.inspect(node, partition.index), cluster.clock.now];
    const limits = { maxBytes: random.pick([1, 100_000]), maxRecords: random.pick([1, 3, 50]) };
    // Small fetches fall behind the producers, and an outage leaves a fixed time for the backlog.
    const isCatchingUp = !scenario.isActive && scenario.faultyNodes.size > 0;
    const fetched = yield* client.request(node, "ShareFetch", 2, {
      ...member(node),
      maxWaitMs: 50,
      minBytes: 1,
      ...(isCatchingUp ? { maxBytes: 100_000, maxRecords: 50 } : limits),
      shareAcquireMode: random.below(2),
      keepsLocks: isKept,
      topics: topics([]),
    });
    const result = fetched?.responses[0]?.partitions[0];
    if (!isServed(node, fetched) || !result || !isOk(result, ErrorCode.UNKNOWN_TOPIC_ID)) continue;
    const after = queue.inspect(node, partition.index);
    const loaded = before.loaded === after.loaded ? after.loaded : undefined;
    const records = recordsOf(result.records);
    const held = result.acquiredRecords.flatMap(
      ({ firstOffset, lastOffset, deliveryCount: count }) =>
        Array.from({ length: lastOffset + 1 - firstOffset }, (_, i) => {
          const offset = firstOffset + i;
          const job = queue.job(partition.index, offset);
          const record = records.find((each) => each.offset === offset);
          partition.check(
            record !== undefined,
            () => `offset ${offset} was acquired but not returned`,
          );
          job.value = decoder.decode(record?.value ?? undefined);
          partition.check(
            !before.isCurrent || sentAt <= job.confirmedAt,
            () => `Q1: offset ${offset} was delivered after its accept`,
          );
          const { lock: other } = job;
          const isLocked =
            other?.isGivenUp === false && after.now < other.requestedAt + shareLockMs;
          if (isLocked && loaded !== undefined && other.loaded === loaded && count >= other.count)
            fail(`Q2: ${partition.name}: offset ${offset} has two holders`);
          // A lock that runs out counts as a delivery, and one that was forgotten does not.
          partition.check(
            !(queue.isCalm && other?.isKept && !other.isGivenUp && count === other.count),
            () => `Q6: offset ${offset} has lost its lock`,
          );
          const isDelayed = before.isCurrent && sentAt > job.delay.confirmedAt && queue.keepsDelays;
          partition.check(
            !isDelayed || cluster.clock.now >= job.delay.endsAt,
            () => `Q7: offset ${offset} was delivered before the end of its delay`,
          );
          const lock = { loaded, requestedAt: before.now, count, isKept, isGivenUp: false };
          job.lock = lock;
          scenario.count(count > 1 ? "shareRedeliveries" : "shareDeliveries");
          return { offset, job, lock };
        }),
    );
    if (held.length === 0 || (scenario.isActive && random.chance(50))) continue;
    if (scenario.isActive) yield* scenario.think(random.pick([0.1, 0.1, 0.5, 3]));
    const choices = scenario.isActive
      ? [accept, accept, accept, release, release, reject, renew]
      : [accept];
    const settled = held.map((each) => ({ ...each, type: random.pick(choices) }));
    for (const { job, lock, type } of settled) {
      lock.isGivenUp = type !== renew;
      job.isAcceptSent ||= type === accept;
      job.isRejectSent ||= type === reject;
    }
    const delayMs = random.pick([-1, -1, -1, 0, 400, 1500]);
    const request = {
      isRenewAck: true,
      topics: topics(
        settled.map(({ offset, type }) => ({
          firstOffset: offset,
          lastOffset: offset,
          acknowledgeTypes: [type],
          failure: `error at ${offset}`,
          delayMs,
        })),
      ),
    };
    // A node's time is that of its last tick.
    const timeAt = (at: SimNode) =>
      cluster.clock.now - (at.nowMs - queue.inspect(at, partition.index).now) - 2;
    let releasedAt = timeAt(node);
    let acknowledged = yield* client.request(node, "ShareAcknowledge", 2, {
      ...member(node),
      ...request,
    });
    if (!isServed(node, acknowledged)) continue;
    let outcome = acknowledged?.responses[0]?.partitions[0];
    if (isKept && outcome?.errorCode === ErrorCode.NOT_LEADER_OR_FOLLOWER) {
      const next = client.guessLeader(partition.topic.name, partition.index);
      const shareSessionEpoch = ShareSessionEpoch.sessionless;
      releasedAt = timeAt(next);
      acknowledged = yield* client.request(next, "ShareAcknowledge", 2, {
        groupId,
        memberId,
        shareSessionEpoch,
        ...request,
      });
      outcome = acknowledged?.responses[0]?.partitions[0];
      if (outcome?.errorCode === ErrorCode.NONE) scenario.count("shareLocksFollowed");
    }
    // Locks expire, and a new leader has delivered nothing yet (KIP-932).
    const expected = [
      ErrorCode.INVALID_RECORD_STATE,
      ErrorCode.INVALID_REQUEST,
      ErrorCode.UNKNOWN_TOPIC_ID,
    ];
    if (!isOk(outcome, ...expected)) continue;
    for (const { job } of settled.filter(({ type }) => type === release))
      job.delay = { confirmedAt: cluster.clock.now, endsAt: releasedAt + delayMs };
    for (const { job } of settled.filter(({ type }) => type === accept)) {
      job.confirmedAt = Math.min(job.confirmedAt, cluster.clock.now);
      scenario.count("shareAccepts");
    }
  }
}

/** Returns the start offsets once no partition has lag. */
function* awaitDrained({ scenario }: Queue): Task<number[]> {
  const client = new Client(scenario);
  for (; ; yield* scenario.sleep(100)) {
    const coordinator = yield* client.findCoordinator(groupId);
    const response = yield* client.request(coordinator, "DescribeShareProgress", 0, { groupId });
    if (!response || !isOk(response, ErrorCode.GROUP_ID_NOT_FOUND)) continue;
    const drained = response.partitions.filter(
      ({ lag, archiving }) => lag === 0 && archiving === 0,
    );
    if (drained.length === scenario.topic.partitions.length)
      return drained.map(({ startOffset }) => startOffset);
  }
}

export function* readDeadLetters(
  scenario: Scenario,
  topic: string,
  onLetter: (letter: StoredRecord) => void,
): Task {
  const { cluster } = scenario;
  const client = new Client(scenario);
  // A deposed leader could report an early end.
  const { index } = cluster.image;
  for (let fetchOffset = 0; ; yield* scenario.think(0.1)) {
    const node = client.guessLeader(topic, 0);
    if ((node.process?.data.image.index ?? 0) < index) continue;
    const topics = [
      {
        topic,
        partitions: [{ partition: 0, fetchOffset, partitionMaxBytes: 100_000 }],
      },
    ];
    const response = yield* client.request(node, "Fetch", 12, { maxBytes: 100_000, topics });
    const result = response?.responses[0]?.partitions[0];
    if (result === undefined || !isOk(result)) continue;
    for (const letter of recordsOf(result.records)) {
      fetchOffset = letter.offset + 1;
      onLetter(letter);
    }
    if (fetchOffset >= result.highWatermark || scenario.mayHaveLostData) return;
  }
}

function checkDeadLetter(queue: Queue, { headers, value }: StoredRecord): void {
  const text = (name: string) =>
    decoder.decode(headers.find(({ key }) => key === name)?.value ?? undefined);
  const header = (name: string) => Number(text(name));
  const partition =
    queue.scenario.topic.partitions[header(DeadLetterHeader.partition)] ??
    fail("Q4: unknown partition");
  const offset = header(DeadLetterHeader.offset);
  const job = queue.job(partition.index, offset);
  job.hasDeadLetter = true;
  queue.scenario.count("deadLetters");
  const isExhausted = header(DeadLetterHeader.deliveryCount) >= queue.deliveryLimit;
  partition.check(
    job.isRejectSent || isExhausted,
    () => `Q4: offset ${offset} has a dead letter without a cause`,
  );
  partition.check(
    job.confirmedAt === Infinity,
    () => `Q5: offset ${offset} has a dead letter, but its accept was confirmed`,
  );
  const isCopy =
    value === null
      ? offset < partition.requestedLogStart
      : decoder.decode(value) === (job.value ?? decoder.decode(value));
  partition.check(isCopy, () => `Q4: the dead letter of offset ${offset} has another value`);
  const message = text(DeadLetterHeader.message);
  partition.check(
    !message.startsWith("error at") || message === `error at ${offset}`,
    () => `Q4: the dead letter of offset ${offset} has another record's error`,
  );
}

export function recordsOf(bytes: Uint8Array | null): StoredRecord[] {
  return [...batchesOf(bytes ?? new Uint8Array(0))].flatMap((batch) => {
    const records = readBatch(batch);
    return isRejected(records) ? fail("a batch is malformed") : records;
  });
}
