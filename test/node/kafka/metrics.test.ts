// Prometheus metrics and health checks of a running node.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { deleteTopic, fetchPartition } from "../../harness/kafka/apis.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

let server: Server;
let base: string;

beforeAll(async () => {
  server = await Server.start({ node: { "observability.metrics_port": "0" } });
  base = /Metrics\s+(http:\S+)\/metrics/.exec(server.log())?.[1] ?? "";
});

afterAll(() => server.dispose());

/** Returns the sample values, keyed by metric name and labels. */
async function scrape(): Promise<ReadonlyMap<string, number>> {
  const response = await fetch(`${base}/metrics`);
  expect(response.headers.get("content-type")).toContain("text/plain; version=0.0.4");
  const lines = (await response.text()).split("\n").filter((line) => /^[a-z]/.test(line));
  return new Map(
    lines.map((line) => {
      const at = line.lastIndexOf(" ");
      return [line.slice(0, at), Number(line.slice(at + 1))];
    }),
  );
}

test("[system] e2e: counters increase with traffic, and gauges reflect the node's state", async () => {
  const before = await scrape();
  await kcat(server.address, ["-P", "-t", "counted"], "one\ntwo\n");
  expect((await kcat(server.address, ["-C", "-t", "counted", "-e", "-q"])).toString()).toBe(
    "one\ntwo\n",
  );
  const after = await scrape();
  for (const name of [
    "pyralog_requests_total",
    "pyralog_received_bytes_total",
    "pyralog_appended_batches_total",
    "pyralog_commit_groups_total",
    "pyralog_syncs_total",
    "pyralog_tail_cache_hits_total",
    'pyralog_loop_ticks_total{thread="data"}',
    'pyralog_loop_ticks_total{thread="control"}',
  ])
    expect([name, (after.get(name) ?? 0) > (before.get(name) ?? 0)]).toEqual([name, true]);
  for (const thread of ["control", "writer", "flusher", "maint", "reader"])
    expect(after.has(`pyralog_thread_cpu_seconds_total{thread="pyralog-${thread}"}`)).toBe(true);
  expect(after.get("pyralog_disk_writable")).toBe(1);
  expect(after.get('pyralog_partitions{state="all"}')).toBeGreaterThan(0);
  expect(after.get('pyralog_partitions{state="leaderless"}')).toBe(0);
  expect(after.get('pyralog_nodes{state="active"}')).toBe(1);
  expect(after.get("process_resident_memory_bytes")).toBeGreaterThan(1e6);
});

test.each([
  ["request length below 1", "ffffffff"],
  ["TLS handshake on a plaintext listener", "16030100c8010000c40303"],
])("e2e: rejections are counted by reason (%s)", async (reason, bytes) => {
  const [host = "", port = "0"] = server.address.split(":");
  const socket = await Bun.connect({ hostname: host, port: Number(port), socket: { data() {} } });
  socket.write(Buffer.from(bytes, "hex"));
  const series = `pyralog_rejections_total{reason="${reason}"}`;
  await until("the rejection is counted", async () => (await scrape()).get(series) === 1);
  socket.end();
});

test("e2e: response errors are counted by API", async () => {
  const connection = await Connection.open(server.address);
  await deleteTopic(connection, "nope");
  connection.close();
  const series = 'pyralog_errors_total{api="DeleteTopics",error="UNKNOWN_TOPIC_OR_PARTITION"}';
  expect((await scrape()).get(series)).toBe(1);
});

test("[system] e2e: request duration is a histogram by API and excludes delayed fetches", async () => {
  await kcat(server.address, ["-P", "-t", "timed"], "one\n");
  const connection = await Connection.open(server.address);
  const [count, sum] = ["count", "sum"].map((of) => `pyralog_request_duration_seconds_${of}`);
  const before = await scrape();
  const { bytes } = await fetchPartition(connection, "timed", 0, 0);
  expect(bytes.byteLength).toBeGreaterThan(0);
  await fetchPartition(connection, "timed", 0, 1, { minBytes: 1, maxWaitMs: 100 });
  connection.close();
  const after = await scrape();
  const fetches = `${count}{api="Fetch"}`;
  expect((after.get(fetches) ?? 0) - (before.get(fetches) ?? 0)).toBe(1);
  const produces = after.get(`${count}{api="Produce"}`) ?? 0;
  expect(produces).toBeGreaterThan(0);
  expect(after.get(`${sum}{api="Produce"}`)).toBeGreaterThan(0);
  const buckets = [...after].filter(([name]) => /_seconds_bucket\{.*api="Produce"/.test(name));
  const counts = buckets.map(([, value]) => value);
  expect(counts).toEqual(counts.toSorted((a, b) => a - b));
  expect(buckets.at(-1)).toEqual([
    `pyralog_request_duration_seconds_bucket{le="+Inf",api="Produce"}`,
    produces,
  ]);
});

test("[system] e2e: topic traffic and disk usage are reported until the topic is deleted", async () => {
  await kcat(server.address, ["-P", "-t", "busy"], "one\ntwo\nthree\n");
  await kcat(server.address, ["-C", "-t", "busy", "-e", "-q"]);
  const samples = await scrape();
  const of = (name: string) => samples.get(`pyralog_topic_${name}{topic="busy"}`);
  expect(of("produced_records_total")).toBe(3);
  expect(of("produced_bytes_total")).toBeGreaterThan(0);
  expect(of("fetched_bytes_total")).toBe(of("produced_bytes_total"));
  expect(of("disk_bytes")).toBeGreaterThan(0);
  const connection = await Connection.open(server.address);
  expect(await deleteTopic(connection, "busy")).toBe(0);
  connection.close();
  expect([...(await scrape()).keys()].filter((name) => name.includes("busy"))).toEqual([]);
});

test("e2e: a running node passes the liveness and readiness checks", async () => {
  expect(await (await fetch(`${base}/healthz`)).json()).toEqual({ status: "alive" });
  const ready = await fetch(`${base}/readyz`);
  expect([ready.status, await ready.json()]).toEqual([200, { status: "ready" }]);
});

test("e2e: the metrics port rejects a host name that a web page has pointed at loopback", async () => {
  const statusOf = async (host: string) =>
    (await fetch(`${base}/metrics`, { headers: { host } })).status;
  expect([await statusOf("rebound.example"), await statusOf("localhost")]).toEqual([403, 200]);
});
