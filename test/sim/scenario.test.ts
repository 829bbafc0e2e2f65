// The liveness bound of a scenario's tasks.

import { expect, test } from "bun:test";
import { drawParameters } from "./parameters.ts";
import { SimRandom } from "./random.ts";
import { Scenario, type Task } from "./scenario.ts";

/** Spawns a task that reports progress every 30 s for 5 minutes, and then waits for `idleMs`. */
function createScenario(idleMs: number): Scenario {
  const random = new SimRandom(1);
  const names = { faults: [], outageFaults: [], diskMistakes: [], workloads: [] };
  const scenario = new Scenario(drawParameters(random, { nodes: 1 }, names), random, null);
  function* run(): Task {
    for (let step = 0; step < 10; step += 1) {
      yield* scenario.sleep(30_000);
      scenario.onProgress("backlog");
    }
    yield* scenario.sleep(idleMs);
  }
  scenario.spawn("backlog", run());
  return scenario;
}

test("scenario: a task may exceed the liveness bound while it reports progress", () => {
  const scenario = createScenario(0);
  scenario.finishTasks();
  expect(scenario.cluster.clock.now).toBe(300_000);
});

test("scenario: a task is stuck once its progress ends", () => {
  expect(() => createScenario(60_000).finishTasks()).toThrow("liveness: stuck: backlog");
});

test("scenario: the progress of one task does not extend the bound of another", () => {
  const scenario = createScenario(0);
  scenario.spawn("other", scenario.sleep(60_000));
  expect(() => scenario.finishTasks()).toThrow("liveness: stuck: backlog, other");
});
