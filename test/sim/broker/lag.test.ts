// What nodes report for the diagnosis of lag, and for the preview of a config change.

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { anonymous } from "../../../src/base/principals.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { batchOf, produceBatch } from "./data_requests.ts";
import { commit, joinAndSync, startCoordinator } from "./group_requests.ts";
import { begin, leaderOf, startCluster, TestProducer } from "./transaction_requests.ts";

function backlogAt(cluster: ScriptedCluster, offset: number) {
  const topics = [{ name: "t", partitions: [{ partition: 0, offset }] }, { name: "absent" }];
  const responses = [...cluster.nodes.values()].map((node) =>
    begin(node, "DescribeBacklog", 0, { topics })(),
  );
  const described = responses.flatMap((each) =>
    each.topics.flatMap(({ partitions }) => partitions),
  );
  expect(described).toHaveLength(1);
  return described[0];
}

function produceAged(cluster: ScriptedCluster, index: number, ...agesMs: number[]): void {
  for (const ageMs of agesMs)
    produceBatch(leaderOf(cluster, "t", index), batchOf(["v"], {}, cluster.wall - ageMs), {
      index,
    });
}

test("lag: the first unread record is neither a marker nor aborted", () => {
  const cluster = startCluster(3);
  const producer = new TestProducer(cluster, 2);
  for (const outcome of ["commit", "abort"] as const) {
    expect([producer.produce(), producer.end(outcome)]).toEqual([0, 0]);
    cluster.tick(500, 50);
  }
  expect(backlogAt(cluster, -1)).toMatchObject({ unreadOffset: 0, end: 4 });
  expect(backlogAt(cluster, 1)).toMatchObject({
    unreadOffset: 4,
    unreadAgeMs: 0,
    transactionOffset: -1,
  });
  produceAged(cluster, 0, 5000);
  producer.produce();
  cluster.tick(2000, 50);
  const backlog = backlogAt(cluster, 1);
  const { producerId: transactionProducerId } = producer.identity;
  expect(backlog).toMatchObject({ unreadOffset: 4, transactionOffset: 5, transactionProducerId });
  expect(backlog?.unreadAgeMs).toBeWithin(7000, 8000);
  expect(backlog?.transactionAgeMs).toBeWithin(2000, 3000);
  expect(backlogAt(cluster, 99)).toMatchObject({ unreadOffset: 6, unreadAgeMs: 0 });
});

test("lag: the coordinator names the topics that the members do not subscribe to", () => {
  const node = startCoordinator(undefined, ["t", "old"]);
  for (const topic of ["t", "old"]) commit(node, 9, 1, { topic });
  joinAndSync(node);
  const describe = (groupId: string) => begin(node, "DescribeProgress", 0, { groupId })();
  expect(describe("g")).toMatchObject({ errorCode: ErrorCode.NONE, unsubscribedTopics: ["old"] });
  expect(describe("absent")).toMatchObject({ errorCode: ErrorCode.NONE, unsubscribedTopics: [] });
});

test("configs: a preview counts what a change would delete, on the leaders of all partitions", () => {
  const cluster = startCluster(3);
  for (const index of [0, 1, 2]) produceAged(cluster, index, 90_000, 80_000, 1000, 0);
  const preview = (name: string, value: string | null, resourceName = "t") => {
    const request = {
      resourceType: resourceName === "t" ? 2 : 4,
      resourceName,
      configs: [{ name, value }],
    };
    const parts = [...cluster.nodes.values()].flatMap(
      (node) => begin(node, "PreviewRetention", 0, request)().topics,
    );
    expect(parts.filter((each) => each.name !== "t" || !each.isComplete)).toEqual([]);
    return parts.length === 0 ? null : parts.reduce((sum, { expired }) => sum + expired, 0);
  };
  expect(["60000", "3600000", "-1", "x"].map((value) => preview("retention.ms", value))).toEqual([
    6,
    0,
    null,
    null,
  ]);
  expect(preview("log.retention.ms", "85000", "")).toBe(3);
  expect([preview("retention.bytes", "0"), preview("retention.ms", null)]).toEqual([12, null]);
  expect(preview("cleanup.policy", "compact")).toBe(0);
});

test("lag: another user's quota is shown only with DescribeConfigs on the cluster", () => {
  const node = startCluster(1).node(1);
  const throttleOf = (principal: string) => ({ principal, quota: "consumer_byte_rate", limit: 1 });
  node.recentActivity = () => ({ traffic: [], progressOf: () => null, throttleOf }) as never;
  const clients = [anonymous, "User:other"].map((clientId) => ({ clientId, host: "" }));
  const shown = () =>
    begin(node, "DescribeBacklog", 0, { topics: [{ name: "t" }], clients })().throttled.map(
      ({ clientId }) => clientId,
    );
  expect(shown()).toEqual([anonymous, "User:other"]);
  node.node.broker.access.isAllowed = (_, [, type]) => type !== "Cluster";
  expect(shown()).toEqual([anonymous]);
});
