// A queue whose jobs have expired under the default retention when they are sent, so only its hold keeps
// them (ADR 210). It is declared while the producers and retention are already running. Its workers are
// slower than the producers, and it drops failed jobs.
//
//   J1  Once the hold has committed, the log start offset passes only jobs that a worker has accepted or
//       rejected, or that have used up their attempts.
//   J2  In the end, retention deletes the finished jobs.

import { partitionIndex } from "../../../../src/base/ids.ts";
import type { Topic } from "../../../../src/core/metadata/metadata.ts";
import { QueueModel } from "../../checkers/queue_model.ts";
import { type PartitionModel, TopicModel } from "../../checkers/topic_model.ts";
import { Client } from "../../client.ts";
import type { Scenario, Task } from "../../scenario.ts";
import { fail } from "../../violation.ts";
import { awaitMetadata } from "../topics.ts";
import { createOwnTopic, groupConfigsOf, runWorkers, sendJobs } from "./queue.ts";

const name = "held";
const groupId = "holder";

export function heldQueue(scenario: Scenario): void {
  scenario.spawn(groupId, run(scenario));
}

function* run(scenario: Scenario): Task {
  const { random, cluster, parameters } = scenario;
  const model = new TopicModel(scenario, name, Math.min(2, parameters.partitions));
  const rules = {
    groupId,
    attempts: random.pick([3, 5]),
    deadLetterTopic: "",
    isOrdered: false,
    isDeclared: true,
  };
  const queue = new QueueModel(scenario, model, rules);
  const topic = yield* createOwnTopic(scenario, model);
  const deletions = new Deletions(scenario, topic, model);
  cluster.observers.push(deletions);
  for (const partition of model.partitions) scenario.spawn(groupId, produce(scenario, partition));
  yield* scenario.sleep(random.below(600));
  yield* declare(scenario, queue);
  const ends = yield* runWorkers(scenario, queue, random.pick([4, 15]));
  for (const { partition, offset, time } of deletions.held)
    partition.check(
      queue.mayBeFinished(partition, offset, time),
      () => `J1: retention deleted the unfinished job at offset ${offset}`,
    );
  queue.verify(ends);
  // Records in the bucket expire in whole chunks, and the others wait for their upload.
  const isDeleted = (end: number, index: number): boolean =>
    cluster.image.isUploading(slotOf(topic, index)) ||
    cluster.image.logStartOf(slotOf(topic, index)) >= end;
  yield* scenario.waitFor(() =>
    ends.every(isDeleted) || scenario.mayHaveLostData ? null : "J2: finished jobs are left",
  );
}

function* produce(scenario: Scenario, partition: PartitionModel): Task {
  const client = new Client(scenario);
  const job = { key: null, value: new Uint8Array(10), timestamp: 1 };
  for (; scenario.isActive; yield* scenario.think())
    yield* sendJobs(client, partition, Array(1 + scenario.random.below(3)).fill(job));
}

function* declare(scenario: Scenario, queue: QueueModel): Task {
  const client = new Client(scenario);
  const request = { groupId, topic: name, groupConfigs: groupConfigsOf(scenario, queue) };
  for (; ; yield* scenario.think()) {
    const coordinator = yield* client.findCoordinator(groupId);
    const response = yield* client.request(coordinator, "DeclareQueue", 0, request);
    if (response?.isHeld === true) return yield* awaitMetadata(scenario);
  }
}

/** Follows the log start offsets in the metadata. */
class Deletions {
  /** The jobs that were deleted after the hold had committed. */
  readonly held: { partition: PartitionModel; offset: number; time: number }[] = [];
  readonly #scenario: Scenario;
  readonly #topic: Topic;
  readonly #model: TopicModel;
  #isHeld = false;

  constructor(scenario: Scenario, topic: Topic, model: TopicModel) {
    this.#scenario = scenario;
    this.#topic = topic;
    this.#model = model;
  }

  onCommitted(): void {
    const { image, clock } = this.#scenario.cluster;
    for (const partition of this.#model.partitions) {
      const logStart = image.logStartOf(slotOf(this.#topic, partition.index));
      for (let offset = partition.logStart; this.#isHeld && offset < logStart; offset += 1) {
        this.#scenario.count("heldJobsExpired");
        this.held.push({ partition, offset, time: clock.now });
      }
      partition.logStart = logStart;
      if (!this.#isHeld) partition.requestedLogStart = logStart;
    }
    this.#isHeld ||= image.topicById(this.#topic.id)?.hasHolds === true;
  }
}

function slotOf(topic: Topic, index: number) {
  return topic.slotOf(partitionIndex(index)) ?? fail("a partition disappeared");
}
