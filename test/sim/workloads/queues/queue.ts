// What the workloads of all queues share: their setup, their workers, and the check of the outcome.
// checkers/queue_model.ts has the invariants. Every task of a queue is named after its group.

import { ErrorCode } from "../../../../src/base/error_code.ts";
import { QueueConfig } from "../../../../src/contracts/log/share.ts";
import { ConfigResource, type Topic } from "../../../../src/core/metadata/metadata.ts";
import { buildBatch, type NewRecord, type StoredRecord } from "../../../../src/wire/records.ts";
import type { QueueModel } from "../../checkers/queue_model.ts";
import { type PartitionModel, TopicModel } from "../../checkers/topic_model.ts";
import { Client, isOk } from "../../client.ts";
import type { Scenario, Task } from "../../scenario.ts";
import { fail } from "../../violation.ts";
import { awaitMetadata, createTopic } from "../topics.ts";
import { recordsOf, Worker } from "./worker.ts";

type Configs = Readonly<Record<string, string>>;

/** The checkers of the other workloads know only the records that those send, so they skip this topic. */
export function* createOwnTopic(
  scenario: Scenario,
  model: TopicModel,
  configs: Configs = {},
): Task<Topic> {
  yield* createTopic(scenario, model, configs);
  const topic = scenario.cluster.image.topicByName(model.name) ?? fail("a topic disappeared");
  scenario.createdTopics.delete(topic.id);
  return topic;
}

export function* createDeadLetterTopic(scenario: Scenario, { rules }: QueueModel): Task {
  // A batch must fit into the smallest staging ring.
  const configs = { [QueueConfig.acceptsDeadLetters]: "true", "max.message.bytes": "2000" };
  yield* createOwnTopic(scenario, new TopicModel(scenario, rules.deadLetterTopic, 1), configs);
}

/** The group's configs for the model's rules, and a random backoff. */
export function groupConfigsOf({ random }: Scenario, { rules }: QueueModel) {
  return Object.entries({
    [QueueConfig.offsetReset]: "earliest",
    [QueueConfig.attempts]: `${rules.attempts}`,
    [QueueConfig.backoffMs]: random.pick(["0", "0", "20", "100"]),
    [QueueConfig.backoffMsMax]: "100",
    [QueueConfig.deadLetterTopic]: rules.deadLetterTopic,
    [QueueConfig.copiesRecords]: "true",
    ...(rules.isDeclared && { [QueueConfig.acquireMode]: "record_limit" }),
    ...(rules.repeatsAfterCrash === false && { [QueueConfig.repeatsAfterCrash]: "false" }),
    ...(rules.isOrdered && { [QueueConfig.order]: "key" }),
  }).map(([name, value]) => ({ name, value }));
}

export function* configureGroup(scenario: Scenario, queue: QueueModel, more: Configs = {}): Task {
  const client = new Client(scenario);
  const configs = [
    ...groupConfigsOf(scenario, queue),
    ...Object.entries(more).map(([name, value]) => ({ name, value })),
  ];
  const resources = [
    { resourceType: ConfigResource.group, resourceName: queue.rules.groupId, configs },
  ];
  for (; ; yield* scenario.think()) {
    const node = client.anyNode();
    const response = yield* client.request(node, "IncrementalAlterConfigs", 1, { resources });
    if (isOk(response?.responses[0])) return yield* awaitMetadata(scenario);
  }
}

/** Returns whether the jobs were acknowledged. */
export function* sendJobs(
  client: Client,
  partition: PartitionModel,
  jobs: NewRecord[],
): Task<boolean> {
  const { topic, index } = partition;
  const topics = [{ name: topic.name, partitions: [{ index, records: buildBatch(jobs) }] }];
  const request = { acks: -1, timeoutMs: 300, topics };
  const response = yield* client.request(
    client.guessLeader(topic.name, index),
    "Produce",
    9,
    request,
  );
  const result = response?.topics[0]?.partitions[0];
  if (result?.errorCode !== ErrorCode.NONE) return false;
  partition.highWatermark = Math.max(partition.highWatermark, result.baseOffset + jobs.length);
  return true;
}

/**
 * Runs workers until the faults have ended and the queue is empty, and then reads its dead letters. The
 * workers pause `pause` times as long as other clients. Returns the offsets for `QueueModel.verify`.
 */
export function* runWorkers(scenario: Scenario, queue: QueueModel, pause = 0.3): Task<number[]> {
  let ends: number[] | null = null;
  let runningCount = 0;
  function* work(worker: Worker): Task {
    for (; ends === null; yield* scenario.think(scenario.isActive ? pause : 0.2))
      yield* worker.poll();
    runningCount -= 1;
  }
  for (const partition of queue.topic.partitions)
    for (let i = 2 + scenario.random.below(2); i > 0; i -= 1) {
      runningCount += 1;
      scenario.spawn(queue.rules.groupId, work(new Worker(scenario, queue, partition)));
    }
  while (scenario.isActive) yield* scenario.sleep(50);
  ends = yield* awaitDrained(scenario, queue);
  yield* scenario.waitFor(() => (runningCount === 0 ? null : "the workers to stop"));
  const { groupId, deadLetterTopic } = queue.rules;
  if (deadLetterTopic !== "")
    yield* readTopic(scenario, groupId, deadLetterTopic, (letter) => queue.onDeadLetter(letter));
  return ends;
}

/** Returns the start offsets once they have passed every acknowledged job, and no partition has lag. */
function* awaitDrained(
  scenario: Scenario,
  { rules: { groupId }, topic }: QueueModel,
): Task<number[]> {
  const client = new Client(scenario);
  for (; ; yield* scenario.sleep(100)) {
    const ends = topic.partitions.map((each) =>
      scenario.mayHaveLostData ? 0 : each.highWatermark,
    );
    const coordinator = yield* client.findCoordinator(groupId);
    const response = yield* client.request(coordinator, "DescribeShareProgress", 0, { groupId });
    if (!response || !isOk(response, ErrorCode.GROUP_ID_NOT_FOUND)) continue;
    const drained = response.partitions.filter(
      ({ lag, archiving, startOffset }, i) =>
        lag === 0 && archiving === 0 && startOffset >= (ends[i] ?? 0),
    );
    if (drained.length === ends.length) return drained.map(({ startOffset }) => startOffset);
  }
}

/** Reads the first partition of a topic, which is not trimmed beyond `from`. */
export function* readTopic(
  scenario: Scenario,
  groupId: string,
  topic: string,
  visit: (record: StoredRecord) => void,
  from = 0,
): Task {
  const client = new Client(scenario);
  // A deposed leader could report an early end.
  const { index } = scenario.cluster.image;
  for (let fetchOffset = from; ; yield* scenario.think(0.1)) {
    const node = client.guessLeader(topic, 0);
    if ((node.process?.data.image.index ?? 0) < index) continue;
    const topics = [
      { topic, partitions: [{ partition: 0, fetchOffset, partitionMaxBytes: 100_000 }] },
    ];
    const response = yield* client.request(node, "Fetch", 12, { maxBytes: 100_000, topics });
    const result = response?.responses[0]?.partitions[0];
    if (scenario.mayHaveLostData && from > 0) return;
    if (result === undefined || !isOk(result)) continue;
    for (const record of recordsOf(result.records)) {
      fetchOffset = record.offset + 1;
      visit(record);
      scenario.onProgress(groupId);
    }
    if (fetchOffset >= result.highWatermark || scenario.mayHaveLostData) return;
  }
}
