// The liveness check for transactions (T5).

import { expect, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { TransactionalLog } from "../checkers/transactions.ts";
import { Client } from "../client.ts";
import { drawParameters } from "../parameters.ts";
import { SimRandom } from "../random.ts";
import { Scenario, type Task } from "../scenario.ts";
import { fail } from "../violation.ts";
import { createTopic } from "./topics.ts";
import { TransactionalProducer } from "./transactional_producer.ts";
import { awaitSettled } from "./transactions.ts";

/** Ends one transaction, then restarts the only node with unreadable batch headers. */
function failPreload() {
  const random = new SimRandom(1);
  const scenario = new Scenario(
    drawParameters(
      random,
      { nodes: 1 },
      { faults: [], outageFaults: [], diskMistakes: [], workloads: [] },
    ),
    random,
    null,
  );
  const { cluster, topic } = scenario;
  const run = (task: Task<unknown>): void => {
    scenario.spawn("test", task);
    scenario.finishTasks();
  };
  const node = cluster.node(1);
  scenario.isActive = false;
  node.start();
  run(createTopic(scenario, topic));
  const log = new TransactionalLog(cluster, elementAt(topic.partitions, 0));
  const settle = (): void => run(awaitSettled(scenario, new Client(scenario), log));
  run(new TransactionalProducer(scenario, [log]).run());
  run(scenario.sleep(3000));

  node.crash();
  node.start();
  const { data } = node.process ?? fail("the node did not start");
  data.store.producerSnapshotStatus = "corrupt";
  data.store.headersStatus = "corrupt";
  run(scenario.sleep(3000));
  expect(data.node.broker.partitions.producers.isLoaded(log.slot)).toBe(false);
  return { store: data.store, settle };
}

test("T5: an idle partition passes if its leader's preload failed only temporarily", () => {
  const { store, settle } = failPreload();
  store.headersStatus = "ok";
  expect(settle).not.toThrow();
});

test("T5: a partition fails if its leader can never load its state", () => {
  expect(failPreload().settle).toThrow("T5");
});
