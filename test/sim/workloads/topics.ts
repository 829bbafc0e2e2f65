// Topic creation, and a workload that repeatedly deletes and recreates a topic under traffic.

import { ErrorCode } from "../../../src/base/error_code.ts";
import { duringOutage } from "../checkers/convergence.ts";
import { TopicModel } from "../checkers/topic_model.ts";
import { Client, isOk } from "../client.ts";
import type { SimNode } from "../node/node.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";
import { consume } from "./consumers.ts";
import { produce } from "./producers.ts";

/** Creates the topic, with retries, and waits until every ready node knows it. */
export function* createTopic(
  scenario: Scenario,
  model: TopicModel,
  configs: Readonly<Record<string, string>> = {},
  onCommitted = (): void => {},
): Task {
  const { image } = scenario.cluster;
  const client = new Client(scenario);
  const { name, partitions } = model;
  const { parameters, random } = scenario;
  model.isTiered = parameters.bucket === 1 && random.chance(parameters.tieredPerMille);
  const tiering = model.isTiered
    ? {
        "remote.storage.enable": "true",
        [random.pick(["local.retention.ms", "local.retention.bytes"])]: random.pick(["0", "400"]),
      }
    : {};
  const topic = {
    name,
    numPartitions: partitions.length,
    replicationFactor: scenario.parameters.replicationFactor,
    configs: Object.entries<string>({ ...tiering, ...configs }).map(([key, value]) => ({
      name: key,
      value,
    })),
  };
  while (image.topicByName(name) === undefined) {
    const response = yield* client.request(client.anyNode(), "CreateTopics", 7, {
      topics: [topic],
      timeoutMs: 1000,
    });
    if (
      !isOk(
        response?.topics[0],
        ErrorCode.TOPIC_ALREADY_EXISTS,
        ErrorCode.INVALID_REPLICATION_FACTOR,
      )
    )
      yield* scenario.think();
    else if (image.topicByName(name) === undefined)
      fail(`topic ${name} was acknowledged but not committed`);
  }
  scenario.count("topicsCreated");
  scenario.createdTopics.set(image.topicByName(name)?.id ?? fail("a topic disappeared"), model);
  onCommitted();
  // Requests that name a topic can reach an older one of that name on a lagging node (KIP-516).
  yield* awaitMetadata(scenario);
}

/** Waits until the metadata committed so far has reached every node that an outage lets it reach. */
export function* awaitMetadata(scenario: Scenario): Task {
  const { image, nodes } = scenario.cluster;
  const { index } = image;
  /** A snapshot from the controller applies only once it is durable, which a faulty disk delays. */
  const restoring = new Set<SimNode>();
  yield* scenario.waitFor(() => {
    for (const node of scenario.faultyNodes.keys())
      if (image.nodeOf(node.id)?.isDiskImpaired && node.process?.control.core.isLoadingSnapshot)
        restoring.add(node);
    const stale = nodes.find(
      (node) =>
        node.isReady &&
        (node.process?.data.image.index ?? index) < index &&
        !(scenario.faultyNodes.has(node) && image.nodeOf(node.id)?.state !== "active"),
    );
    if (stale === undefined) return null;
    const isExcused = restoring.has(stale) && scenario.faultyNodes.has(stale);
    return isExcused ? duringOutage : `node ${stale.id} has stale metadata`;
  });
}

export function topicChurn(scenario: Scenario): void {
  scenario.spawn("topic churn", churn(scenario));
}

function* churn(scenario: Scenario): Task {
  const { image } = scenario.cluster;
  const client = new Client(scenario);
  let runningClients = 0;
  function* track(task: Task): Task {
    runningClients += 1;
    yield* task;
    runningClients -= 1;
  }
  while (scenario.isActive) {
    // A faulty node can keep serving a deleted topic under its name.
    const suffix = scenario.faultyNodes.size > 0 ? `-${scenario.cluster.clock.steps}` : "";
    const topic = new TopicModel(scenario, `temporary${suffix}`, 2);
    yield* createTopic(scenario, topic);
    const topicId = image.topicByName(topic.name)?.id ?? fail("a topic disappeared");
    for (const partition of topic.partitions) {
      scenario.spawn("churn producer", track(produce(scenario, partition, true)));
      scenario.spawn("churn consumer", track(consume(scenario, topic)));
    }
    yield* scenario.think(12);
    if (!scenario.isActive) return void scenario.topics.add(topic);
    while (image.topicById(topicId) !== undefined) {
      const response = yield* client.request(client.anyNode(), "DeleteTopics", 6, {
        topics: [{ topicId }],
        timeoutMs: 1000,
      });
      if (!isOk(response?.responses[0], ErrorCode.UNKNOWN_TOPIC_ID)) yield* scenario.think();
    }
    topic.isDeleted = true;
    yield* scenario.waitFor(() => (runningClients === 0 ? null : "clients of the deleted topic"));
  }
}
