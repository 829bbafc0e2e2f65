// Uses the request log to check which Kafka requests an HTTP or RPC request causes on each node.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client } from "../../src/client/client.ts";
import { Connection } from "../../src/client/network/connection.ts";
import { apis } from "../../src/wire/apis.ts";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";

const ids = [1, 2, 3];
let cluster: Cluster;

beforeAll(async () => {
  // Peers connect from 127.0.0.1, so ::1 can only be the HTTP client.
  const node = { "server.http_addr": "[::1]:0" };
  cluster = await Cluster.start(ids.length, { node });
  await Promise.all(ids.map(enableRequestLog));
  await http("/v1/topics", { name: "t", partitions: ids.length });
});
afterAll(() => cluster?.dispose());

async function enableRequestLog(id: number): Promise<void> {
  const options = { clientId: "t", connectTimeoutMs: 30_000, requestTimeoutMs: 30_000, tls: false };
  const connection = await Connection.open(cluster.server(id).address, options);
  const configs = [{ name: "kafka.request.logger", configOperation: 0, value: "DEBUG" }];
  const brokerLogger = 8;
  const { responses } = await connection.request(apis.IncrementalAlterConfigs, 1, {
    resources: [{ resourceType: brokerLogger, resourceName: String(id), configs }],
    validateOnly: false,
    force: false,
  });
  connection.close();
  expect(responses[0]?.errorCode).toBe(0);
}

async function http(path: string, body?: object, method = "POST"): Promise<unknown> {
  const [, base = ""] = /HTTP\s+(http:\S+)/.exec(cluster.server(1).log()) ?? [];
  const post = {
    method,
    headers: { "content-type": "application/json" },
    body: JSON.stringify(body),
  };
  const response = await fetch(base + path, body === undefined ? {} : post);
  if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
  return response.json();
}

function completed(id: number, apiKey: number): readonly string[] {
  return cluster
    .server(id)
    .log()
    .split("\n")
    .filter((line) => line.includes("request-completed") && line.includes(`"apiKey":${apiKey},`));
}

test("cluster: the leader sees the principal and address of a forwarded client", async () => {
  for (const partition of ids.keys()) {
    await http("/v1/topics/t/records", { partition, value: 1 });
    await http("/pyralog.v1.PyralogService/Produce", { topic: "t", partition, records: [{}] });
  }
  const produces = (id: number) => completed(id, apis.Produce.key);
  await until("all are logged", () => ids.flatMap(produces).length >= 2 * ids.length);
  expect([2, 3].flatMap(produces)).not.toBeEmpty();
  for (const line of ids.flatMap(produces))
    expect(JSON.parse(line)).toMatchObject({ principal: "User:ANONYMOUS", clientAddress: "::1" });
});

test("cluster: a long poll costs each leader a few fetches, and none while it waits", async () => {
  expect(await http("/v1/topics/t/records?from=latest&wait=3s")).toMatchObject({ records: [] });
  const counts = ids.map((id) => completed(id, apis.Fetch.key).length);
  expect(counts.filter((count) => count > 0).length).toBeGreaterThan(1);
  // The poll reads before and after its wait. The shared reader reads once, and then parks a fetch.
  expect(Math.max(...counts)).toBeLessThanOrEqual(4);
});

test("cluster: a parked long poll returns a record from any leader", async () => {
  const fetchCount = () => ids.flatMap((id) => completed(id, apis.Fetch.key)).length;
  for (const partition of ids.keys()) {
    const { next } = (await http("/v1/topics/t/records")) as { readonly next: string };
    const before = fetchCount();
    // The shared reader of the other isolation level may still be parked, and would send no fetch.
    const poll = http(`/v1/topics/t/records?from=${next}&wait=60s&isolation=read_committed`);
    await until("the poll has found no records", () => fetchCount() > before);
    await http("/v1/topics/t/records", { partition, value: "new" });
    expect(await poll).toMatchObject({ records: [{ partition, value: "new" }] });
  }
});

test("cluster: lag, offsets and hanging transactions do not wait for an offline partition", async () => {
  await http("/v1/topics", { name: "single", partitions: ids.length, replicationFactor: 1 });
  const partitions = [...ids.keys()];
  await http("/v1/topics/single/records", {
    records: partitions.map((partition) => ({ partition, value: 1 })),
  });
  const offsets = partitions.map((partition) => ({ topic: "single", partition, offset: 0 }));
  await http("/v1/groups/g/offsets", { offsets }, "PUT");
  await cluster.server(3).kill9();
  // Requests can fail until the node is fenced and its group coordinators have moved.
  const shows = (path: string, text: string) =>
    until(`${path} has ${text}`, async () =>
      JSON.stringify(await http(path).catch(() => null)).includes(text),
    );
  await shows("/v1/topics/single/partitions", '"leader":null');
  await shows("/v1/topics/single/groups", '"partitions":3,"lag":null');
  await shows("/v1/groups/g/lag", '"end":null,"lag":null');
  await shows("/v1/groups/g/lag", '"end":1,"lag":1');
  const { items } = (await http("/v1/topics/single/offsets?skipOffline=true")) as {
    readonly items: readonly { readonly partition: number }[];
  };
  expect(items).toMatchObject([{ offset: 1 }, { offset: 1 }]);
  expect(await http(`/topics/single/partitions/${items[0]?.partition}/offsets`)).toEqual({
    beginning_offset: 0,
    end_offset: 1,
  });
  // Only the online partitions need a start offset.
  const offline = partitions.filter((index) => !items.some((each) => each.partition === index));
  // A reset needs the range of its partitions, and a plain commit does not.
  await using client = new Client({ bootstrap: [cluster.server(1).address] });
  const committed = offsets.filter(({ partition }) => offline.includes(partition));
  await client.admin.groups.commit("h", committed);
  await until("a poll returns records", async () => {
    const body = { topic: "single", from: "earliest", waitMs: 200 };
    return JSON.stringify(await http("/v1/groups/h/poll", body)).includes('"value":1');
  });
  const { code, err } = await cli(["txn", "list", "--hanging", "-b", cluster.server(1).address]);
  expect(err).toMatch(/skipped .*offline partition/);
  expect(code).toBe(0);
});
