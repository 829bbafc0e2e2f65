// Health checks and topic lists of a large cluster take several steps.

import { expect, setDefaultTimeout, spyOn, test } from "bun:test";
import type { DescribeHealthResponse } from "../../../proto/kafka/1002_describe_health.ts";
import { nodeId } from "../../../src/base/ids.ts";
import { gatewayApiKeys } from "../../../src/core/broker/api/gateway_apis.ts";
import type { Session } from "../../../src/api/gateway/session.ts";
import { listTopics } from "../../../src/api/gateway/topic_list.ts";
import { startNode } from "../scripted.ts";
import { create } from "./admin_requests.ts";
import { deleteTopic } from "./coordinator_faults.ts";

setDefaultTimeout(120_000);

function startLarge() {
  const node = startNode();
  for (const name of ["a", "b"]) node.cluster.createTopic(name, 6000);
  const check = () => {
    const call = node.send("DescribeHealth", 0, { includeCluster: true });
    node.runUntilIdle();
    return () => node.responseTo<DescribeHealthResponse>(call)?.cluster?.partitions.total;
  };
  return { node, check };
}

test("surveys: a health check visits a slice of the partitions per tick, and is then reused", () => {
  const { node, check } = startLarge();
  const visits = spyOn(node.image, "placementsOf");
  const total = check();
  for (let ticks = 0; ticks < 2; ticks += 1) {
    expect(total()).toBeUndefined();
    expect(visits.mock.calls.length).toBeWithin(4000, 5000);
    visits.mockClear();
    node.cluster.tick(10);
  }
  expect([total(), check()()]).toEqual([12_000, 12_000]);
});

test("surveys: a health check survives a deletion, and a later one does not share its result", () => {
  const { node, check } = startLarge();
  const before = check();
  deleteTopic(node.cluster, "a");
  const after = check();
  node.cluster.tick(100);
  expect(before()).toBeWithin(10_000, 11_000);
  expect(after()).toBe(6000);
});

test("surveys: a restart check counts every partition over several ticks", () => {
  const { node } = startLarge();
  const warnings: string[] = [];
  node.node.broker.clusterHealth.checkRestart(nodeId(1), (each) => warnings.push(...each.warnings));
  expect(warnings).toEqual([]);
  node.cluster.tick(20);
  expect(warnings.at(-1)).toMatch(/^12,?000 partitions need all/);
});

test("surveys: the topic list reads only the slices that a page needs", async () => {
  const node = startNode();
  const names = Array.from({ length: 4500 }, (_, i) => `t${10_000 + i}`);
  create(
    node,
    names.toReversed().map((name) => ({ name, numPartitions: 1 })),
  );
  const request = (api: string, body: object) => {
    const call = {
      ...node.createCall("Metadata", 0, body, 1),
      apiKey: gatewayApiKeys.get(api) ?? 0,
    };
    node.step({ kind: "request", call });
    return Promise.resolve(node.responseTo(call));
  };
  const list = async (query: Parameters<typeof listTopics>[1]) => {
    node.responses.length = 0;
    const topics = await listTopics({ request } as unknown as Session, query);
    return [node.responses.length, topics.map(({ name }) => name)];
  };
  expect(await list({})).toEqual([3, names]);
  expect(await list({ cursor: "t12000", limit: 100 })).toEqual([1, names.slice(2001, 4000)]);
  expect(await list({ prefix: "t101" })).toEqual([1, names.slice(100, 200)]);
});
