// Puts the model of a queue together for the runner, and says how often each step occurs.

import * as fc from "fast-check";
import type { Steps, Subject } from "../harness/subject.ts";
import * as deadJobs from "./dead_job_steps.ts";
import { openDifferences } from "./open_differences.ts";
import { newTopic } from "./model.ts";
import * as operator from "./operations.ts";
import * as removals from "./removals.ts";
import type { QueueStep, State } from "./step.ts";
import * as steps from "./steps.ts";
import { System } from "./system.ts";
import { views } from "./views.ts";

type Line = QueueStep | Steps<State, System>;

function weighted<T>(...choices: (readonly [weight: number, arbitrary: fc.Arbitrary<T>])[]) {
  return fc.oneof(...choices.map(([weight, arbitrary]) => ({ weight, arbitrary })));
}

const work = fc.oneof(steps.startOverHttp, steps.finishOldest);
const sends = weighted([4, steps.send], [1, steps.produce], [3, steps.sendLater]);
/**
 * Two concurrent steps are not both a worker's, because the steps find workers by their order. Nor are they
 * both cancels: a cancel takes the delayed job and then the queued ones, so two cancels can share the count.
 */
const concurrent = fc
  .oneof(
    fc.tuple(sends, sends),
    fc.tuple(weighted([2, sends], [1, work]), steps.cancel),
    fc.tuple(work, sends),
  )
  .filter(([a, b]) => a.value === undefined || a.value !== b.value);

/** Most of the other operations start a node, or wait for a timer. */
const cheapOperations: Partial<Record<string, number>> = {
  trim: 30,
  reset: 20,
  deleteGroup: 5,
  deleteTopic: 5,
  deny: 5,
  compaction: 3,
};

/** A step that is not enabled costs nothing, so the steps that need a certain state weigh more. */
const lines = weighted<Line>(
  [300, steps.send],
  [50, steps.produce],
  [50, steps.sendLater],
  [6, steps.schedule],
  [400, steps.passTime],
  [400, steps.startOverHttp],
  [100, steps.startInClient],
  [15, steps.hang],
  [60, steps.abandon],
  [350, steps.finishOldest],
  [100, steps.finishNewest],
  [10, steps.passOnHeaders],
  [60, steps.cancel],
  [200, steps.cancelDelayed],
  [100, steps.retry],
  [50, steps.reject],
  [100, steps.retryAll],
  [80, deadJobs.redrive],
  [30, deadJobs.deleteDead],
  [30, deadJobs.concurrent],
  [90, concurrent],
  [50, operator.declare],
  [4, operator.declareForAnotherTopic],
  [25, removals.clear],
  [5, removals.deleteQueue],
  [8, removals.previewTopicLoss],
  [10, operator.configure],
  [10, operator.pause],
  [400, operator.resume],
  [8, operator.addPartition],
  [6, operator.restart],
  ...Object.entries(operator.operations).map(
    ([name, step]) => [cheapOperations[name] ?? 2, step] as const,
  ),
);

export const queue: Subject<State, System> = {
  initialState: () => ({ topic: newTopic(), values: new Set(), stepCount: 0 }),
  async setUp(deployment) {
    const system = new System(deployment);
    await system.createTopic();
    return system;
  },
  steps: lines,
  stepsMax: 2000,
  views,
  openDifferences,
};
