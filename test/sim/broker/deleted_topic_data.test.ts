// Data of deleted topics is removed once the disk has space, or after the next restart.

import { expect, test } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import type { Effects } from "../../../src/contracts/host/node_contract.ts";
import { DataNode } from "../../../src/core/node/node.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { type ScriptedNode, startNode } from "../scripted.ts";
import { fetchRequest } from "./data_requests.ts";

const tickMs = 10;

function withTopics(): ScriptedNode {
  const node = startNode();
  const topics = ["kept", "gone"].map((name) => ({
    name,
    numPartitions: 3,
    replicationFactor: -1,
    assignments: [],
    configs: [],
  }));
  node.request("CreateTopics", 7, { topics, timeoutMs: 1000, validateOnly: false });
  node.tick(tickMs);
  for (const { name } of topics) {
    const record = { timestamp: 1, key: null, value: new TextEncoder().encode(name), headers: [] };
    const records = new Uint8Array(buildBatch([record]));
    const partitions = [{ index: 0, records }];
    node.request("Produce", 9, {
      transactionalId: null,
      acks: -1,
      timeoutMs: 1000,
      topics: [{ name, partitions }],
    });
  }
  expect(node.store.keys).toHaveLength(6);
  return node;
}

function remove(node: ScriptedNode): void {
  node.request("DeleteTopics", 5, { topicNames: ["gone"], topics: [], timeoutMs: 1000 });
  expect(node.node.broker.image.topicByName("gone")).toBeUndefined();
}

function expectKept(node: ScriptedNode): void {
  const id = node.node.broker.image.topicByName("kept")?.id ?? "";
  expect(node.store.keys.toSorted()).toEqual([0, 1, 2].map((partition) => `${id}/${partition}`));
  const fetched = node.request<FetchResponse>("Fetch", 11, fetchRequest(0, { name: "kept" }));
  expect(fetched?.responses[0]?.partitions[0]?.records?.byteLength).toBeGreaterThan(0);
}

test("a deletion that hit a full disk completes when space is freed", () => {
  const node = withTopics();
  node.store.failsDeletes = true;
  remove(node);
  node.tick(tickMs);
  expect(node.store.keys).toHaveLength(6);
  node.store.failsDeletes = false;
  node.tick(tickMs);
  expectKept(node);
});

test("a deletion interrupted by a crash completes after the restart", () => {
  let node = withTopics();
  node.store.failsDeletes = true;
  remove(node);
  node = node.powerCut();
  node.store.failsDeletes = false;
  expect(node.store.keys).toHaveLength(6);
  node.tick(tickMs);
  expectKept(node);
});

test("nothing is deleted before the node has registered and has current metadata", () => {
  const { settings } = startNode();
  const node = new DataNode(settings);
  let sweeps = 0;
  const effects = { disk: { sweep: () => (sweeps += 1) } } as unknown as Effects; // proof: a tick without metadata has no other effects
  node.step({ kind: "tick", now: 1, wall: 1 }, effects);
  expect(sweeps).toBe(0);
});
