// What a node reports when the metadata quorum is lost.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";

let cluster: Cluster;
/** The surviving node. It is the controller, so it must detect the loss of its followers. */
let survivor = 0;

beforeAll(async () => {
  cluster = await Cluster.start(3, { node: { "server.http_addr": "127.0.0.1:0" } });
  await until("the election is logged", () => cluster.controller > 0);
  survivor = cluster.controller;
}, 60_000);
afterAll(() => cluster?.dispose());

function base(): string {
  return /HTTP\s+(http:\S+)/.exec(cluster.server(survivor).log())?.[1] ?? "";
}

function get(path: string): Promise<Response> {
  return fetch(`${base()}${path}`);
}

async function hasController(): Promise<number | undefined> {
  return (await cluster.metrics(survivor)).get("pyralog_has_controller");
}

/** Returns the `state` labels of the pyralog_partitions metric. */
async function partitionStates(): Promise<readonly string[]> {
  const names = [...(await cluster.metrics(survivor)).keys()];
  return names.flatMap((name) => /^pyralog_partitions\{state="(\w+)"/.exec(name)?.[1] ?? []);
}

test("cluster: a node without a quorum is unready, reports why, and recovers with the quorum", async () => {
  const others = [1, 2, 3].filter((id) => id !== survivor);
  const health = ["health", "-b", cluster.server(survivor).address];
  await until("it is ready", async () => (await get("/readyz")).status === 200);
  expect(await hasController()).toBe(1);
  const states = [
    "all",
    "under_replicated",
    "under_min_isr",
    "leaderless",
    "unavailable",
    "reassigning",
  ];
  expect(await partitionStates()).toEqual(states);
  await cli(["topic", "create", "t", "-p", "3", ...health.slice(1)]);
  await until("it is healthy", async () => (await cli(health)).code === 0);

  for (const lost of others) await cluster.server(lost).kill9();
  await until("it is not ready", async () => (await get("/readyz")).status === 503);
  expect(await (await get("/readyz")).text()).toContain("start a majority of the nodes");
  expect((await get("/healthz")).status).toBe(200);
  expect(await hasController()).toBe(0);
  expect(await partitionStates()).toEqual(states);
  expect(await (await get("/v1/cluster")).json()).toMatchObject({ controller: null });
  const bad = await cli(health);
  expect(bad.code).toBe(1);
  expect(bad.err).toContain("no active controller");
  expect(bad.err).toMatch(
    /^pyralog: nodes \d and \d are offline\n {2}next: start nodes.*peer ports/,
  );
  expect(bad.out).toMatch(/^unavailable +t\/0/m);
  expect((await cluster.metrics(survivor)).get('pyralog_partitions{state="unavailable"}')).toBe(3);
  expect((await cli(["doctor", ...health.slice(1)])).out).toMatch(
    /^ +as a result +bad +\d+ of 3 /m,
  );
  // The first node's partitions may have failed over before the second node was killed.
  const leaderless = (await cluster.metrics(survivor)).get(
    'pyralog_partitions{state="leaderless"}',
  );
  const list = await cli(["topic", "list", ...health.slice(1)]);
  expect([list.code, list.out]).toEqual([0, expect.stringMatching(/^t +3 +3 /m)]);
  const described = await cli(["topic", "describe", "t", ...health.slice(1)]);
  expect([described.code, described.out.split(" none ").length - 1]).toEqual([0, leaderless ?? -1]);
  expect(described.err).toMatch(/t\/\S+ cannot .*\n +next: start the offline nodes/);
  const preview = await fetch(`${base()}/v1/topics/t/partitions/0/unclean-election?dryRun=true`, {
    method: "POST",
  });
  expect([preview.status, await preview.text()]).toEqual([
    503,
    expect.stringContaining("no active controller"),
  ]);
  const partitions = await (await get("/v1/topics/t/partitions")).text();
  expect(partitions.split('"leader":null').length - 1).toBe(leaderless ?? -1);
  expect(await (await get("/v1/topics/t/storage")).text()).toContain("start the offline nodes");
  const nodes = await cli(["cluster", "--http", base()]);
  expect([nodes.code, nodes.out.split("\n").length]).toEqual([1, 5]);
  expect(nodes.err).toContain("cannot reach the controller, so this list may be stale");

  for (const lost of others) await cluster.server(lost).start();
  await until("it is ready again", async () => (await get("/readyz")).status === 200);
}, 60_000);
