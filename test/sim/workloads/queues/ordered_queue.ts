// A queue that is ordered by key (ADR 232), on a topic of its own whose log is trimmed. In a fifth of the
// runs, an operator keeps turning the order off and on.

import { QueueConfig } from "../../../../src/contracts/log/share.ts";
import { keyPartitionerConfig } from "../../../../src/contracts/operations/keys.ts";
import { ConfigResource } from "../../../../src/core/metadata/metadata.ts";
import { partitionOfKey } from "../../../../src/wire/murmur2.ts";
import { QueueModel } from "../../checkers/queue_model.ts";
import { type PartitionModel, TopicModel } from "../../checkers/topic_model.ts";
import { Client } from "../../client.ts";
import type { Scenario, Task } from "../../scenario.ts";
import {
  configureGroup,
  createDeadLetterTopic,
  createOwnTopic,
  runWorkers,
  sendJobs,
} from "./queue.ts";

const name = "ordered";
const groupId = "in-order";

export function orderedQueue(scenario: Scenario): void {
  scenario.spawn(groupId, run(scenario));
}

function* run(scenario: Scenario): Task {
  const { random, parameters } = scenario;
  const topic = new TopicModel(scenario, name, parameters.partitions);
  const attempts = random.pick([2, 3, 5]);
  const rules = {
    groupId,
    attempts,
    deadLetterTopic: "dlq.ordered",
    isOrdered: true,
    isDeclared: true,
    repeatsAfterCrash: scenario.parameters.noRepeats === 0,
  };
  const queue = new QueueModel(scenario, topic, rules);
  yield* createDeadLetterTopic(scenario, queue);
  yield* createOwnTopic(scenario, topic, { [keyPartitionerConfig]: "murmur2" });
  for (const partition of topic.partitions) scenario.spawn(groupId, produce(scenario, partition));
  yield* configureGroup(scenario, queue);
  if (random.chance(200)) scenario.spawn(groupId, switchOrder(scenario, queue));
  queue.verify(yield* runWorkers(scenario, queue, 0.1));
}

function* produce(scenario: Scenario, partition: PartitionModel): Task {
  const { random } = scenario;
  const { index, topic } = partition;
  const client = new Client(scenario);
  // The workers fail every job whose key begins with 0.
  const keys = Array.from({ length: random.pick([2, 4, 12]) }, (_, first) => {
    const key = Uint8Array.of(first, 0);
    for (let i = 1; partitionOfKey(key, topic.partitions.length) !== index; i += 1) key[1] = i;
    return key;
  });
  const trimsPerMille = random.pick([0, 0, 50]);
  for (; scenario.areOperatorsActive; yield* scenario.think(0.5 * topic.partitions.length)) {
    const jobs = Array.from({ length: 1 + random.below(4) }, () => ({
      key: random.chance(100) ? null : random.pick(keys),
      value: new TextEncoder().encode(`job ${scenario.count("orderedJobs")}`),
      timestamp: -1,
    }));
    if (!(yield* sendJobs(client, partition, jobs)) || !random.chance(trimsPerMille)) continue;
    const offset = random.below(partition.highWatermark);
    partition.requestedLogStart = Math.max(partition.requestedLogStart, offset);
    yield* client.request(client.guessLeader(name, index), "DeleteRecords", 2, {
      topics: [{ name, partitions: [{ partitionIndex: index, offset }] }],
      timeoutMs: 300,
    });
  }
}

function* switchOrder(scenario: Scenario, queue: QueueModel): Task {
  const client = new Client(scenario);
  for (yield* scenario.think(5); scenario.areOperatorsActive; yield* scenario.think(5)) {
    const configs = [{ name: QueueConfig.order, value: scenario.random.pick(["key", "none"]) }];
    const resources = [{ resourceType: ConfigResource.group, resourceName: groupId, configs }];
    queue.hasSwitched = true;
    yield* client.request(client.anyNode(), "IncrementalAlterConfigs", 1, { resources });
    scenario.count("orderSwitches");
  }
}
