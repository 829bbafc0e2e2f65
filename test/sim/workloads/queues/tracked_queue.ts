// A tracked queue (ADR 300) with random limits, on a topic of its own. Its jobs share a few IDs and keys,
// and an operator cancels them and looks them up. checkers/job_model.ts has the invariants.

import { ErrorCode } from "../../../../src/base/error_code.ts";
import { JobAction, JobHeader } from "../../../../src/contracts/log/jobs.ts";
import { QueueConfig } from "../../../../src/contracts/log/share.ts";
import { textHeader } from "../../../../src/wire/delayed_records.ts";
import type { StoredRecord } from "../../../../src/wire/records.ts";
import { JobModel, type Span } from "../../checkers/job_model.ts";
import { QueueModel } from "../../checkers/queue_model.ts";
import { type PartitionModel, TopicModel } from "../../checkers/topic_model.ts";
import { Client, isOk } from "../../client.ts";
import type { Scenario, Task } from "../../scenario.ts";
import { keyPartitionerConfig } from "../../../../src/contracts/operations/keys.ts";
import {
  configureGroup,
  createDeadLetterTopic,
  createOwnTopic,
  readTopic,
  runWorkers,
  sendJobs,
} from "./queue.ts";

const [name, groupId] = ["tracked", "tracking"];
const encoder = new TextEncoder();

export function trackedQueue(scenario: Scenario): void {
  scenario.spawn(groupId, run(scenario));
}

function* run(scenario: Scenario): Task {
  const { random } = scenario;
  const topic = new TopicModel(scenario, name, 1);
  const queue = new QueueModel(scenario, topic, {
    ...{ groupId, attempts: random.pick([2, 3, 5]), deadLetterTopic: "dlq.tracked" },
    ...{ isOrdered: random.chance(250), isDeclared: true },
  });
  const limits = {
    ...{ concurrency: random.pick([0, 0, 4]), concurrencyPerKey: random.pick([0, 1, 2]) },
    ...{ rateLimitMax: random.pick([0, 0, 10]), rateLimitPerMs: 300 },
  };
  const jobs = (queue.jobs = new JobModel(scenario, queue, limits));
  yield* createDeadLetterTopic(scenario, queue);
  yield* createOwnTopic(scenario, topic, { [keyPartitionerConfig]: "murmur2" });
  yield* configureGroup(scenario, queue, {
    [QueueConfig.tracksJobs]: "true",
    [QueueConfig.fairBy]: random.pick(["none", "key"]),
    [QueueConfig.concurrency]: `${limits.concurrency}`,
    [QueueConfig.concurrencyPerKey]: `${limits.concurrencyPerKey}`,
    [QueueConfig.rateLimitMax]: `${limits.rateLimitMax}`,
    [QueueConfig.rateLimitPerMs]: `${limits.rateLimitPerMs}`,
  });
  const idCount = random.pick([3, 10, 40]);
  for (const partition of topic.partitions) {
    scenario.spawn(groupId, produce(scenario, jobs, partition, idCount));
    scenario.spawn(groupId, operate(scenario, jobs, partition, idCount));
  }
  const ends = yield* runWorkers(scenario, queue, 0.1);
  const log: StoredRecord[] = [];
  yield* readTopic(scenario, groupId, name, (record) => log.push(record));
  queue.verify(ends, jobs.verify(log.filter(({ offset }) => offset < (ends[0] ?? 0))));
}

function* produce(
  scenario: Scenario,
  jobs: JobModel,
  partition: PartitionModel,
  idCount: number,
): Task {
  const { random, cluster } = scenario;
  const client = new Client(scenario);
  for (; scenario.areOperatorsActive; yield* scenario.think(0.7)) {
    const span: Span = { sentAt: cluster.clock.now, endedAt: Infinity };
    const records = Array.from({ length: 1 + random.below(3) }, () => {
      const value = `job ${scenario.count("trackedJobs")}`;
      const headers = [
        textHeader(JobHeader.priority, 1 + random.below(5)),
        textHeader(JobHeader.id, random.below(idCount)),
        textHeader(JobHeader.ifExists, random.pick(["skip", "rerun", "rerun", "replace"])),
      ].slice(0, random.pick([0, 1, 2, 3, 3, 3, 3]));
      jobs.sends.set(value, span);
      // The workers fail every job whose key is 0.
      const key = random.chance(200) ? null : Uint8Array.of(random.below(8));
      return { key, value: encoder.encode(value), headers, timestamp: -1 };
    });
    if (yield* sendJobs(client, partition, records)) span.endedAt = cluster.clock.now;
  }
}

/** Cancels only every third ID, because a cancel excuses the loss of any job of its ID. */
function* operate(
  scenario: Scenario,
  jobs: JobModel,
  partition: PartitionModel,
  idCount: number,
): Task {
  const { random, cluster } = scenario;
  const client = new Client(scenario);
  const queue = { groupId, topic: name, key: null };
  // A node can lack the topic or the configs.
  const early = [ErrorCode.INVALID_REQUEST, ErrorCode.GROUP_ID_NOT_FOUND];
  for (; scenario.areOperatorsActive; yield* scenario.think(0.5)) {
    const [node, sentAt] = [client.guessLeader(name, 0), cluster.clock.now];
    // Before its first worker, the queue has no state that could remember a cancel.
    if (random.chance(300) && jobs.hasStarted) {
      const id = `${3 * random.below(Math.ceil(idCount / 3))}`;
      const span: Span = { sentAt, endedAt: Infinity };
      jobs.cancels.getOrInsert(id, []).push(span);
      const request = { ...queue, ids: [encoder.encode(id)], action: JobAction.cancel };
      if (isOk(yield* client.request(node, "AlterJobs", 0, request), ...early))
        span.endedAt = cluster.clock.now;
      continue;
    }
    const end = partition.highWatermark;
    const offsets = Array.from({ length: Math.min(end, 20) }, (_, i) => end - 1 - i);
    const ids = [encoder.encode(`${random.below(idCount)}`)];
    const response = yield* client.request(node, "DescribeJobs", 0, { ...queue, ids, offsets });
    if (!response || !isOk(response, ...early)) continue;
    for (const { offset, state, result } of response.jobs)
      jobs.onReport(offset, state, result, sentAt);
  }
}
