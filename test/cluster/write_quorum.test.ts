// Three real nodes and a topic that needs all of them, without one follower (ADR 62).

import { expect, test } from "bun:test";
import { ClusterFixture } from "../harness/servers/cluster_fixture.ts";
import { until } from "../harness/until.ts";

async function startStrict() {
  const fixture = await ClusterFixture.start(3, 1);
  const { admin } = fixture.client;
  const configs = { "min.insync.replicas": "3" };
  await admin.createTopic({ name: "t", partitions: 1, replicas: 3, configs });
  await fixture.cluster.waitForTopic("t");
  const leader = (await admin.topic("t")).partitions[0]?.leader ?? -1;
  // The follower that stops is not the controller.
  const { controller } = fixture.cluster;
  const follower = [1, 2, 3].find((id) => id !== leader && id !== controller) ?? 0;
  const other = 6 - leader - follower;
  const [, base = ""] = /HTTP\s+(http:\S+)/.exec(fixture.cluster.server(other).log()) ?? [];
  /** Produces through a node that forwards the batch. */
  const write = async (value: string, key?: string) => {
    const headers = { "content-type": "application/json", ...(key && { "idempotency-key": key }) };
    const init = { method: "POST", headers, body: JSON.stringify({ value }) };
    const response = await fetch(`${base}/v1/topics/t/records`, init);
    return { status: response.status, text: await response.text() };
  };
  return { fixture, follower, write };
}

test("cluster: without a write quorum, appended batches fail early with an unknown outcome", async () => {
  const { fixture, follower, write } = await startStrict();
  try {
    expect((await write("first", "a")).status).toBe(200);
    await fixture.cluster.server(follower).kill9();
    const inFlight = await Promise.all([write("keyed", "b"), write("plain")]);
    for (const { status, text } of [...inFlight, await write("keyed", "b")]) {
      expect(text).toMatch(/too few replicas are online.*the outcome is unknown/);
      expect(status).toBe(504);
    }
    expect((await write("rejected")).status).toBe(503);

    await fixture.cluster.server(follower).start();
    await until("the retry succeeds", async () => (await write("keyed", "b")).status === 200);
    expect((await write("last")).status).toBe(200);
    await fixture.expectRecordCount("t", 4);
  } finally {
    await fixture.dispose();
  }
}, 120_000);

test("cluster: health and the restart check follow a lower min.insync.replicas", async () => {
  const { fixture, follower, write } = await startStrict();
  const { cluster, client } = fixture;
  const underMinIsr = async () =>
    (await cluster.metrics(cluster.controller)).get('pyralog_partitions{state="under_min_isr"}');
  try {
    expect((await write("old")).status).toBe(200);
    await cluster.server(follower).kill9();
    await until("the partition is under the minimum", async () => (await underMinIsr()) === 1);
    await client.admin.configureTopic("t", { "min.insync.replicas": "2" });
    await until("writes resume", async () => (await write("new", "a")).status === 200);
    await until("the metric follows", async () => (await underMinIsr()) === 0, 10_000);
    const { reasons } = await client.admin.health();
    expect(reasons.map(({ code }) => code)).not.toContain("under-min-isr");

    await cluster.server(follower).start();
    await until("it is healthy", async () => (await client.admin.health()).status === "healthy");
    expect(await fixture.runCli("cluster", "shutdown", String(follower))).toMatchObject({
      code: 0,
    });
    await fixture.expectRecordCount("t", 2);
  } finally {
    await fixture.dispose();
  }
}, 120_000);
