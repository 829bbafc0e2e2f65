// A client can delay its own metadata changes. The limits must hold for what they do in the end.

import { expect, spyOn, test } from "bun:test";
import type { CreateTopicsResponse } from "../../proto/kafka/19_create_topics.ts";
import type { IncrementalAlterConfigsResponse } from "../../proto/kafka/44_incremental_alter_configs.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import type { Call } from "../../src/contracts/host/node_contract.ts";
import {
  clientStreamsMax,
  epochChangeIntervalMs,
  epochChangesMax,
  plannedCommandsMax,
} from "../../src/core/broker/client_proposals.ts";
import { ConfigResource } from "../../src/core/metadata/metadata.ts";
import type { ApiName } from "../../src/wire/apis.ts";
import { planForMetadata } from "../harness/metadata_limit.ts";
import { type ScriptedNode, startNode } from "../sim/scripted.ts";
import { idOf } from "./admin_requests.ts";
import { createTopic, withTopic } from "./data_requests.ts";

const throttled = ErrorCode.THROTTLING_QUOTA_EXCEEDED;
const minIsr = "min.insync.replicas";

function send(node: ScriptedNode, api: ApiName, request: object): Call {
  const call = node.createCall(api, 7, { ...request, validateOnly: false }, 1);
  const own = { ...call, principal: "User:tenant" };
  node.step({ kind: "request", call: own });
  return own;
}

function resourceOf(resourceName: string, name: string, value: string) {
  return { resourceType: 2, resourceName, configs: [{ name, configOperation: 0, value }] };
}

/** The request is split, and its change of "t" follows `partCount` parts that each take a tick. */
function setMinIsr(node: ScriptedNode, value: number, partCount = 0): Call {
  const padding = Array.from({ length: 2 * partCount }, (_, i) =>
    resourceOf(`missing${i}`, "retention.ms", " ".repeat(26_000)),
  );
  const resources = [...padding, resourceOf("t", minIsr, `${value}`)];
  return send(node, "IncrementalAlterConfigs", { resources });
}

function codeOf(node: ScriptedNode, call: Call): number | undefined {
  return node.responseTo<IncrementalAlterConfigsResponse>(call)?.responses.at(-1)?.errorCode;
}

function minIsrOf(node: ScriptedNode): number {
  return Number(node.node.broker.image.configs.of(ConfigResource.topic, "t").get(minIsr));
}

function advance(node: ScriptedNode, tickCount: number): void {
  for (let i = 0; i < tickCount; i += 1) node.tick(10);
}

/** Returns a function that lets the proposals of `start` reach the controller. */
function hold(node: ScriptedNode, start: () => void): () => void {
  const held: Parameters<ScriptedNode["propose"]>[] = [];
  const propose = spyOn(node, "propose").mockImplementation((...args) => void held.push(args));
  start();
  propose.mockRestore();
  return () => {
    for (const args of held) node.propose(...args);
    advance(node, 1);
  };
}

test("configs: a change that kept a value when it arrived does not start an epoch later", () => {
  const node = withTopic();
  setMinIsr(node, 1);
  advance(node, 1);
  const delayed = setMinIsr(node, 1, 6);
  setMinIsr(node, 2);
  advance(node, 12);
  expect([codeOf(node, delayed), minIsrOf(node)]).toEqual([throttled, 2]);
});

test("configs: a delayed change that still keeps its value succeeds", () => {
  const node = withTopic();
  setMinIsr(node, 1);
  advance(node, 1);
  const delayed = setMinIsr(node, 1, 6);
  send(node, "IncrementalAlterConfigs", { resources: [resourceOf("t", "retention.ms", "5")] });
  advance(node, 12);
  expect(codeOf(node, delayed)).toBe(ErrorCode.NONE);
});

test("configs: changes that each restore the value that the previous one replaces are counted", () => {
  const node = withTopic();
  setMinIsr(node, 1);
  advance(node, 1);
  // Through another node, so that this one has no counted change in flight.
  const operations = [{ name: minIsr, operation: "set", value: "2" }] as const;
  const changes = [{ resource: "topic", name: "t", replace: false, operations }] as const;
  let releasePrevious = (): void =>
    void node.cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
  let changeCount = 0;
  for (let i = 0; i < 3 * epochChangesMax; i += 1) {
    const before = minIsrOf(node);
    const release = hold(node, () => setMinIsr(node, before));
    releasePrevious();
    releasePrevious = release;
    changeCount += Number(minIsrOf(node) !== before);
  }
  expect(changeCount).toBeLessThan(epochChangesMax + 4);
  releasePrevious();
  node.tick(epochChangeIntervalMs);
  const kept = [1, 2, 3].map(() => setMinIsr(node, minIsrOf(node)));
  advance(node, 2);
  expect(kept.map((call) => codeOf(node, call))).toEqual([0, 0, 0]);
});

test.each(["is replaced", "grows"])(
  "configs: a counted change is rejected if its topic %s before its part is proposed",
  (event) => {
    const node = withTopic();
    const delayed = setMinIsr(node, 2, 20);
    if (event === "grows") {
      const topics = [{ name: "t", count: 100, assignments: null }];
      node.request("CreatePartitions", 3, { topics, validateOnly: false });
    } else {
      node.request("DeleteTopics", 3, { topics: [], topicNames: ["t"], timeoutMs: 1000 });
      createTopic(node, "t", 1);
    }
    advance(node, 30);
    expect(codeOf(node, delayed)).toBe(throttled);
  },
);

/** Makes the tenant's next commands wait until the returned function is called. */
function blockQueue(node: ScriptedNode): () => void {
  const resources = [resourceOf("missing", "retention.ms", "1")];
  return hold(node, () => {
    for (let i = 0; i < plannedCommandsMax; i += 1)
      send(node, "IncrementalAlterConfigs", { resources });
  });
}

test("topics: creations that were queued before the churn began count toward its limit", () => {
  const node = startNode();
  const { image } = node.node.broker;
  // Allows 10,000 partitions.
  Object.assign(image.settings, { memory: planForMetadata(100_000_000) });
  const held: Parameters<ScriptedNode["propose"]>[] = [];
  node.propose = (...args) => void held.push(args);
  const topics = [
    { name: "t", numPartitions: 8000, replicationFactor: 1, assignments: [], configs: [] },
  ];
  const calls = Array.from({ length: 4 }, () => send(node, "CreateTopics", { topics }));
  for (let next = held.shift(); next !== undefined; next = held.shift()) {
    const [request, command] = next;
    const outcome = node.cluster.commit(command);
    node.cluster.commit({ kind: "delete-topics", topics: [idOf(node, "t")] });
    if (outcome !== undefined) node.step({ kind: "proposed", request, outcome });
  }
  const codes = calls.map(
    (call) => node.responseTo<CreateTopicsResponse>(call)?.topics[0]?.errorCode,
  );
  expect(codes).toEqual([0, 0, throttled, throttled]);
});

test("partitions: a waiting increase counts what it adds to a topic that was replaced", () => {
  const node = startNode();
  createTopic(node, "t", 20);
  const release = blockQueue(node);
  const topics = [{ name: "t", count: 20, assignments: null }];
  const growth = send(node, "CreatePartitions", { topics });
  node.request("DeleteTopics", 3, { topics: [], topicNames: ["t"], timeoutMs: 1000 });
  createTopic(node, "t", 1);
  node.step({ kind: "deleted-streams", count: clientStreamsMax - 30 });
  release();
  advance(node, 2);
  expect(node.responseTo(growth)).toMatchObject({
    results: [{ errorCode: ErrorCode.POLICY_VIOLATION }],
  });
});
