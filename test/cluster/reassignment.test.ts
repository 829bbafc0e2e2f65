// Existing records move when a partition is reassigned and when a node is lost or drained. The
// tests inspect the data files of real processes.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Connection } from "../../src/client/network/connection.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import type { PartitionIndex } from "../../src/base/ids.ts";
import { apis } from "../../src/wire/apis.ts";
import { until } from "../harness/until.ts";
import { valueOf, ClusterFixture } from "../harness/servers/cluster_fixture.ts";

const ids = [1, 2, 3, 4, 5];
const replicationFactor = 3;
const partitions = 4;
const testMsMax = 120_000;

let fixture: ClusterFixture;

beforeAll(async () => {
  fixture = await ClusterFixture.start(ids.length, partitions);
});
afterAll(() => fixture?.dispose());

test(
  "cluster: a partition is reassigned to other nodes, and its old records follow",
  async () => {
    await fixture.create("reassigned", "per_partition", replicationFactor);
    const writing = await fixture.load("reassigned");
    await until(
      "there are records",
      () => fixture.nodesStoring(valueOf("reassigned", 400)).length >= 2,
    );
    const before = await fixture.reportedReplicas("reassigned", 0);
    const others = ids.filter((id) => !before.includes(id));
    const replicas = [...others, before[0] ?? 0];
    const options = { clientId: "test", connectTimeoutMs: 10_000, requestTimeoutMs: 30_000 };
    const connection = await Connection.open(fixture.cluster.server(1).address, {
      ...options,
      tls: false,
    });
    const partitionIndex = 0 as PartitionIndex; // proof: the first
    const { responses } = await connection.request(apis.AlterPartitionReassignments, 0, {
      timeoutMs: 10_000,
      allowReplicationFactorChange: true,
      topics: [{ name: "reassigned", partitions: [{ partitionIndex, replicas }] }],
    });
    expect(responses[0]?.partitions[0]?.errorCode).toBe(0);
    await until("the list of reassignments is empty", async () => {
      const request = { timeoutMs: 10_000, topics: null };
      return (
        (await connection.request(apis.ListPartitionReassignments, 0, request)).topics.length === 0
      );
    });
    connection.close();
    expect(await fixture.reportedReplicas("reassigned", 0)).toEqual(replicas.toSorted());
    for (const id of replicas) expect(fixture.nodesStoring(valueOf("reassigned", 0))).toContain(id);
    await fixture.expectRecordCount("reassigned", await writing.end());
  },
  testMsMax,
);

test(
  "cluster: the replicas of a lost node are rebuilt on the remaining nodes",
  async () => {
    const topics = copysetStrategies.map((strategy) => `lost-${strategy}`);
    for (const [i, topic] of topics.entries())
      await fixture.create(topic, copysetStrategies[i] ?? "", replicationFactor);
    const writing = await Promise.all(topics.map((topic) => fixture.load(topic)));
    for (const topic of topics)
      await until("there are records", () => fixture.nodesStoring(valueOf(topic, 400)).length >= 2);
    const counts = await Promise.all(writing.map((each) => each.end()));
    const [lost = 0] = await fixture.reportedReplicas(topics[0] ?? "", 0);
    await fixture.cluster.server(lost).kill9();
    await until(
      "its replicas are rebuilt",
      async () => (await fixture.statusOf(lost))?.replicaCount === 0,
    );
    expect((await fixture.statusOf(lost))?.state).toBe("lost");
    for (const [i, topic] of topics.entries()) {
      for (const at of [0, 1, 2, 3, 401])
        expect(fixture.nodesStoring(valueOf(topic, at)).length).toBeGreaterThanOrEqual(
          replicationFactor,
        );
      expect(await fixture.reportedReplicas(topic, 0)).not.toContain(lost);
      await fixture.expectRecordCount(topic, counts[i] ?? 0);
    }
    await fixture.cluster.server(lost).launch();
    await fixture.cluster.server(lost).whenReady();
    await until(
      "it is active again",
      async () => (await fixture.statusOf(lost))?.state === "active",
    );
  },
  testMsMax,
);

test(
  "[long] cluster: no record is lost when a node is drained under load, removed and wiped",
  async () => {
    const topics = [
      ...copysetStrategies.map((strategy) => `drained-${strategy}`),
      "drained-single",
    ];
    for (const [i, topic] of topics.entries())
      await fixture.create(
        topic,
        copysetStrategies[i] ?? "per_partition",
        i < 3 ? replicationFactor : 1,
      );
    const writing = await Promise.all(topics.map((topic) => fixture.load(topic)));
    for (const topic of topics)
      await until("there are records", () => fixture.nodesStoring(valueOf(topic, 400)).length >= 1);
    const [drained = 0] = await fixture.reportedReplicas("drained-single", 0);
    expect((await fixture.runCli("cluster", "remove", String(drained))).err).toContain(
      "is running",
    );
    expect((await fixture.runCli("cluster", "drain", String(drained))).code).toBe(0);
    await until(
      "the node has no replicas",
      async () => (await fixture.statusOf(drained))?.replicaCount === 0,
    );
    // The drain persists across a restart.
    await fixture.cluster.server(drained).kill9();
    await fixture.cluster.server(drained).launch();
    await fixture.cluster.server(drained).whenReady();
    await until("the node is still draining", async () => {
      const row = await fixture.statusOf(drained);
      return row?.state === "draining" && row.replicaCount === 0;
    });
    await fixture.cluster.server(drained).kill9();
    await until(
      "the node is removed",
      async () => (await fixture.runCli("cluster", "remove", String(drained))).code === 0,
    );
    await fixture.cluster.server(drained).dispose();
    fixture.cluster.servers.delete(drained);
    expect(await fixture.statusOf(drained)).toBeUndefined();
    const counts = await Promise.all(writing.map((each) => each.end()));
    for (const [i, topic] of topics.entries()) {
      for (const at of [0, 1, 2, 3, 401])
        expect(fixture.nodesStoring(valueOf(topic, at)).length).toBeGreaterThanOrEqual(
          i < 3 ? replicationFactor : 1,
        );
      await fixture.expectRecordCount(topic, counts[i] ?? 0);
    }
  },
  testMsMax,
);
