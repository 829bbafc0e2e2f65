// The consumer lag metric, and the shipped dashboard and alert rules against a real Prometheus.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import dashboard from "../../release/packaging/monitoring/dashboard.json" with { type: "json" };
import { Client, PermanentError } from "../../src/client/client.ts";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { needPrometheus, Prometheus } from "../harness/tools/monitoring.ts";
import { root, run } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";

const ids = [1, 2, 3];
const folder = join(root, "release/packaging/monitoring");
const alerts = readFileSync(join(folder, "alerts.yaml"), "utf8");
const alertNames = [...(alerts.match(/(?<=- alert: )\w+/g) ?? [])];
let cluster: Cluster;
let client: Client;

const addressOf = (id: number) => /HTTP\s+http:\/\/(\S+)/.exec(cluster.server(id).log())?.[1];
const produce = (count: number) => {
  const producer = client.producer();
  return Promise.all(
    Array.from({ length: count }, (_, i) =>
      producer.send({ topic: "t", partition: i % 3, value: "v" }),
    ),
  );
};

beforeAll(async () => {
  cluster = await Cluster.start(3, {
    node: { "server.http_addr": "127.0.0.1:0", "kafka.offsets_topic_num_partitions": 3 },
  });
  client = new Client({ bootstrap: [cluster.server(1).address], retryMs: 60_000 });
  await client.admin.createTopic({ name: "t", partitions: 3 });
  await produce(30);
  await client.admin.groups.commit(
    "g",
    [1, 4, 99].map((offset, partition) => ({ topic: "t", partition, offset })),
  );
});
afterAll(async () => {
  await client?.close();
  await cluster?.dispose();
});

test("metrics: one node reports a group's lag over the partitions of all leaders", async () => {
  const expectLag = (expected: string) =>
    until(`the lag is "${expected}"`, async () => {
      const scrapes = await Promise.all(ids.map((id) => cluster.metrics(id)));
      return (
        scrapes
          .flatMap(
            (metrics) => metrics.get('pyralog_consumer_group_lag{group="g",topic="t"}') ?? [],
          )
          .join() === expected
      );
    });
  await expectLag(`${9 + 6}`);
  await client.admin.deleteRecords("t", 0, 8);
  // Records that were deleted unread still count, as in the list of groups and in Kafka's tools.
  await client.admin.groups.commit("g", [{ topic: "t", partition: 1, offset: 5 }]);
  await expectLag(`${9 + 5}`);
});

const sumOf = async (series: string) => {
  const values = (await Promise.all(ids.map((id) => cluster.metrics(id)))).flatMap(
    (metrics) => metrics.get(series) ?? [],
  );
  return values.length === 0 ? null : values.reduce((sum, each) => sum + each);
};
const expectMinutes = (series: string, minutes: number) =>
  until(`${series} is ${minutes} minutes`, async () => {
    const seconds = await sumOf(series);
    return seconds !== null && Math.floor(seconds / 600) * 10 === minutes;
  });

/** Writes records that are 300, 200 and 100 minutes old. */
async function produceOld(topic: string, partition: number): Promise<void> {
  const producer = client.producer();
  for (const minutes of [300, 200, 100]) {
    const timestamp = Date.now() - minutes * 60_000;
    await producer.send({ topic, partition, value: `${minutes}`, timestamp });
  }
}

test("metrics: each group has the age of its own oldest unread record", async () => {
  await client.admin.createTopic({ name: "aged", partitions: 3 });
  for (const partition of [0, 1, 2]) await produceOld("aged", partition);
  const commit = (group: string, offsets: number[]) =>
    client.admin.groups.commit(
      group,
      offsets.map((offset, partition) => ({ topic: "aged", partition, offset })),
    );
  const ageOf = (group: string) =>
    `pyralog_consumer_group_lag_seconds{group="${group}",topic="aged"}`;
  // At least two of the groups have the same coordinator.
  for (const offset of [0, 1, 2, 3]) await commit(`at-${offset}`, [3, offset, 3]);
  for (const offset of [0, 1, 2, 3]) await expectMinutes(ageOf(`at-${offset}`), 300 - 100 * offset);
  await commit("at-0", [2, 3, 3]);
  await expectMinutes(ageOf("at-0"), 100);
  await client.admin.deleteRecords("aged", 1, 2);
  await expectMinutes(ageOf("at-1"), 100);
});

test("metrics: a queue has the age of its oldest job, and its dead letters are counted", async () => {
  const queue = client.queue("mail");
  await queue.declare({ attempts: 2, partitions: 1 });
  await produceOld("mail", 0);
  const { promise: resumed, resolve: resume } = Promise.withResolvers<void>();
  const working = queue.work(
    async ({ value }) => {
      if (value === 300) throw new PermanentError("no such address");
      await resumed;
    },
    { untilEmpty: true, concurrency: 3, onError() {} },
  );
  const age = 'pyralog_share_group_lag_seconds{group="mail",topic="mail"}';
  await expectMinutes(age, 200);
  expect(await sumOf('pyralog_dead_letters_total{topic="dlq.mail"}')).toBe(1);
  expect(await sumOf('pyralog_dead_letters_total{topic="mail"}')).toBeNull();
  resume();
  await working;
  await expectMinutes(age, 0);
});

test("alerts: every aggregation and join keeps the namespace", () => {
  const lists = alerts.match(/\b(by|on) \(.*?\)/g) ?? [];
  expect(lists.length).toBeGreaterThan(20);
  expect(lists.filter((list) => !list.includes("namespace"))).toEqual([]);
});

test("metrics: a node reports the weight of the metadata and its limit", async () => {
  const metrics = await cluster.metrics(1);
  expect(metrics.get('pyralog_metadata_weight_bytes{kind="topics"}')).toBeGreaterThan(30_000);
  expect(metrics.get('pyralog_metadata_weight_bytes{kind="acls"}')).toBe(0);
  expect(metrics.get("pyralog_metadata_weight_limit_bytes")).toBe(
    Math.floor(0.2 * (metrics.get("pyralog_memory_limit_bytes") ?? 0)),
  );
});

test("links: the metrics and the CLI show each peer's link [Linux: TCP_INFO]", async () => {
  const sentBytes = async () =>
    (await cluster.metrics(1)).get('pyralog_peer_sent_bytes_total{peer="2"}') ?? 0;
  const before = await sentBytes();
  await client.admin.createTopic({ name: "links", partitions: 3 });
  const value = crypto.getRandomValues(new Uint8Array(60_000));
  for (const partition of [0, 1, 2])
    await client.producer().send({ topic: "links", partition, value });
  await until("the bytes are counted", async () => (await sentBytes()) >= before + value.length);
  const metrics = await cluster.metrics(1);
  expect(metrics.get('pyralog_peer_round_trip_seconds{peer="3"}')).toBeGreaterThan(0);
  expect(metrics.get('pyralog_peer_sent_segments_total{peer="3"}')).toBeGreaterThan(0);

  const env = { PYRALOG_HTTP: `http://${addressOf(1)}` };
  const { out } = await cli(["cluster", "links", "3", "-o", "table"], { env });
  const rows = out.matchAll(/^ *(\d) +(\d) +[\d.]+ ms +[\d.]+ [kM]bit\/s +[\d.]+% +\w+$/gm);
  expect(Array.from(rows, ([, from, to]) => `${from}>${to}`)).toEqual(["1>3", "2>3", "3>1", "3>2"]);
  const direct = await cli([
    "cluster",
    "links",
    "-o",
    "table",
    "--bootstrap",
    cluster.server(1).address,
  ]);
  expect(direct.out.match(/ ms /g)).toHaveLength(6);
  expect((await cli(["cluster", "links", "4"], { env })).err).toContain("node 4 does not exist");
});

test("alerts: each has a runbook section and a test, and uses metrics that exist", async () => {
  const runbook = readFileSync(join(root, "docs/operations/runbook.md"), "utf8");
  expect([...(runbook.match(/(?<=^## )\w+/gm) ?? [])]).toEqual(alertNames);
  const tests = readFileSync(join(folder, "alerts_test.yaml"), "utf8");
  expect([...(tests.match(/(?<=labels: '{alertname=")\w+/g) ?? [])]).toEqual(alertNames);
  const scrape = await (await fetch(`http://${addressOf(1)}/metrics`)).text();
  const missing = alerts
    .match(/pyralog_\w+/g)
    ?.filter((name) => !scrape.includes(`# TYPE ${name.replace(/_bucket$/, "")} `));
  expect(missing).toEqual([]);
});

test("docs: the metrics that replace Kafka's JMX metrics exist", async () => {
  const scrape = await (await fetch(`http://${addressOf(1)}/metrics`)).text();
  const missing = readFileSync(join(root, "docs/operations/jmx_metrics.md"), "utf8")
    .match(/(pyralog|process)_\w+/g)
    ?.filter((name) => !scrape.includes(`# TYPE ${name.replace(/_count$/, "")} `));
  expect(missing).toEqual([]);
});

test("[long] alerts: promtool fires every alert, and none before its fault", () => {
  run([needPrometheus("promtool"), "test", "rules", "alerts_test.yaml"], folder);
});

test("[system] dashboard: Prometheus returns data for every query", async () => {
  await using prometheus = await Prometheus.start(ids.flatMap((id) => addressOf(id) ?? []));
  expect(await client.admin.deleteRecords("t", 1, 1e9).catch(String)).toContain(
    "OFFSET_OUT_OF_RANGE",
  );
  await Array.fromAsync(client.consumer([{ topic: "t" }], { untilEnd: true }));
  const queries = dashboard.panels.flatMap(({ targets = [] }) => targets.map(({ expr }) => expr));
  expect(queries.length).toBeGreaterThan(0);
  for (const template of queries) {
    const query = template.replaceAll("$job", "pyralog").replaceAll("$__rate_interval", "2m");
    await until(`${query} has data`, async () => {
      if ((await prometheus.query(query)).some(({ value }) => Number.isFinite(value))) return true;
      await produce(3);
      await Bun.sleep(250);
      return false;
    });
  }
});
