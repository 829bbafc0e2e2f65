// A share group consumes the topic that the other workloads write, trim and move.

import { QueueModel } from "../../checkers/queue_model.ts";
import type { Scenario, Task } from "../../scenario.ts";
import { configureGroup, createDeadLetterTopic, runWorkers } from "./queue.ts";

const groupId = "queue";

export function share(scenario: Scenario): void {
  scenario.spawn(groupId, run(scenario));
}

function* run(scenario: Scenario): Task {
  const { random, topic } = scenario;
  const attempts = random.pick([2, 3, 5]);
  const rules = {
    groupId,
    attempts,
    deadLetterTopic: "dlq.events",
    isOrdered: false,
    isDeclared: scenario.random.pick([false, true]),
    repeatsAfterCrash: scenario.parameters.noRepeats === 0,
  };
  const queue = new QueueModel(scenario, topic, rules);
  yield* configureGroup(scenario, queue);
  // The leader may have to create the topic itself.
  if (random.chance(700)) yield* createDeadLetterTopic(scenario, queue);
  else scenario.spawn(groupId, createLater(scenario, queue));
  queue.verify(yield* runWorkers(scenario, queue));
}

function* createLater(scenario: Scenario, queue: QueueModel): Task {
  yield* scenario.sleep(scenario.random.below(1000));
  yield* createDeadLetterTopic(scenario, queue);
}
