// Every node serves HTTP for the whole cluster, regardless of leaders and coordinators.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client, IncompleteListError, Time } from "../../src/client/client.ts";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { rejectionOf } from "../harness/rejection.ts";

const ids = [1, 2, 3];
const partitions = 6;

let cluster: Cluster;
let client: Client;

beforeAll(async () => {
  cluster = await Cluster.start(ids.length, { node: { "server.http_addr": "127.0.0.1:0" } });
  client = new Client({ bootstrap: [cluster.server(1).address] });
  await client.admin.createTopic({ name: "t", partitions });
  await cluster.waitForTopic("t");
});
afterAll(async () => {
  await client?.close();
  await cluster?.dispose();
});

async function at(id: number, path: string, init?: RequestInit): Promise<Response> {
  const [, base = ""] = /HTTP\s+(http:\S+)/.exec(cluster.server(id).log()) ?? [];
  const response = await fetch(`${base}${path}`, init);
  if (!response.ok) throw new Error(`${path} at node ${id}: ${await response.text()}`);
  return response;
}

interface Page {
  readonly records: readonly { readonly value: unknown }[];
  readonly next: string;
}

async function readAll(id: number): Promise<unknown[]> {
  const page = (await (await at(id, "/v1/topics/t/records?limit=1000")).json()) as Page;
  return page.records.map(({ value }) => value).sort();
}

test("cluster: every node produces to and consumes from all partitions over HTTP", async () => {
  const sent: string[] = [];
  for (const id of ids)
    for (let partition = 0; partition < partitions; partition += 1) {
      const value = `${id} to ${partition}`;
      const init = { method: "POST", headers: { "content-type": "application/json" } };
      const body = JSON.stringify({ records: [{ partition, value }] });
      await at(id, "/v1/topics/t/records", { ...init, body });
      sent.push(value);
    }
  for (const id of ids) expect(await readAll(id)).toEqual(sent.sort());
});

test("cluster: a long poll returns records that a Kafka client produces", async () => {
  const { next } = (await (await at(1, "/v1/topics/t/records?limit=1000")).json()) as Page;
  for (let partition = 0; partition < partitions; partition += 1) {
    const waiting = at(1, `/v1/topics/t/records?wait=30s&from=${encodeURIComponent(next)}`);
    const producer = client.producer({ lingerMs: 0 });
    await producer.send({ topic: "t", partition, value: `late ${partition}` });
    await producer.close();
    const { records } = (await (await waiting).json()) as Page;
    expect(records.map(({ value }) => value)).toContain("late 0");
  }
});

test("cluster: every node commits offsets, reports lag and lists groups", async () => {
  const offsets = [{ topic: "t", partition: 0, offset: 1 }];
  const headers = { "content-type": "application/json" };
  const names = ids.map((id) => `g${id}`);
  for (const [i, group] of names.entries()) {
    const init = { method: "PUT", headers, body: JSON.stringify({ offsets }) };
    await at(ids[i] ?? 0, `/v1/groups/${group}/offsets`, init);
  }
  for (const id of ids) {
    const { items } = (await (await at(id, "/v1/groups")).json()) as {
      readonly items: readonly { readonly group: string }[];
    };
    expect(items.map(({ group }) => group)).toEqual(names);
    for (const group of names)
      expect(await (await at(id, `/v1/groups/${group}/lag`)).json()).toMatchObject({ group });
  }
});

async function leaderOf(partition: number): Promise<number> {
  const { topics } = await client.admin.cluster();
  return topics.find(({ name }) => name === "t")?.partitions[partition]?.leader ?? -1;
}

test("cluster: every node enforces an expected offset, and one of several concurrent writers wins", async () => {
  const headers = { "content-type": "application/json" };
  const query = { topic: "t", partition: 0, timestamp: Time.latest };
  const [found] = await client.admin.offsets([query]);
  const end = found?.offset ?? -1;
  const write = async (id: number, expected: number): Promise<number> => {
    const [, base = ""] = /HTTP\s+(http:\S+)/.exec(cluster.server(id).log()) ?? [];
    const init = { method: "POST", body: '{"partition":0,"value":"one"}' };
    const condition = { "pyralog-expected-offset": String(expected) };
    const response = await fetch(`${base}/v1/topics/t/records`, {
      ...init,
      headers: { ...headers, ...condition },
    });
    return response.status;
  };
  for (const id of ids) expect(await write(id, end + 100)).toBe(409);
  const all = await Promise.all([...ids, ...ids, ...ids].map((id) => write(id, end)));
  expect(all.toSorted()).toEqual([200, ...Array.from({ length: 8 }, () => 409)]);
});

test("cluster: a request to a frozen leader is retried on the new leader", async () => {
  const stopped = await leaderOf(1);
  const entryNode = ids.find((id) => id !== stopped) ?? 0;
  const { pid } = cluster.server(stopped);
  process.kill(pid, "SIGSTOP");
  try {
    // The outcome on the frozen leader is unknown, so only an idempotent request can be retried.
    const headers = { "content-type": "application/json", "idempotency-key": "once" };
    const body = JSON.stringify({ partition: 1, value: "kept" });
    await at(entryNode, "/v1/topics/t/records", { method: "POST", headers, body });
    const read = await at(entryNode, "/v1/topics/t/records?partition=1&from=-1");
    expect(((await read.json()) as Page).records.map(({ value }) => value)).toEqual(["kept"]);
  } finally {
    process.kill(pid, "SIGCONT");
  }
});

test("cluster: without a quorum, a read gets 503 and an appended write gets 504", async () => {
  // Not partition 1: its leadership may still be returning to the node that was just frozen.
  const alone = await leaderOf(0);
  const remote = await leaderOf(2);
  expect(remote).not.toBe(alone);
  const others = ids.filter((id) => id !== alone);
  const [, base = ""] = /HTTP\s+(http:\S+)/.exec(cluster.server(alone).log()) ?? [];
  const pids = others.map((id) => cluster.server(id).pid);
  for (const pid of pids) process.kill(pid, "SIGSTOP");
  try {
    // The batch may still commit after the timeout, so a retry could duplicate it.
    const body = JSON.stringify({ partition: 0, value: "in doubt" });
    const headers = { "content-type": "application/json" };
    const [writeResponse, response] = await Promise.all([
      fetch(`${base}/v1/topics/t/records`, { method: "POST", headers, body }),
      fetch(`${base}/v1/topics/t/records?partition=2`),
    ]);
    expect([response.status, response.headers.get("retry-after")]).toEqual([503, "1"]);
    const { type } = (await writeResponse.json()) as { readonly type: string };
    expect([writeResponse.status, type]).toEqual([504, "https://pyralog.dev/problems/timed-out"]);
  } finally {
    for (const pid of pids) process.kill(pid, "SIGCONT");
  }
});

test("cluster: listing groups fails while coordinators are down", async () => {
  const [survivor = 0, ...dead] = ids;
  const [, base = ""] = /HTTP\s+(http:\S+)/.exec(cluster.server(survivor).log()) ?? [];
  await Promise.all(dead.map((id) => cluster.server(id).kill9()));
  expect((await fetch(`${base}/v1/groups`)).status).toBe(503);
  const { address } = cluster.server(survivor);
  const alone = new Client({ bootstrap: [address], retryMs: 0 });
  expect(await rejectionOf(alone.admin.groups.list())).toBeInstanceOf(IncompleteListError);
  await alone.close();
  const { code, err } = await cli(["group", "list", "-b", address]);
  expect([code, err]).toEqual([4, expect.stringMatching(/their groups are missing.*\n {2}next: /)]);
});
