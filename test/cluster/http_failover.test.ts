// Leadership moves and the new leader is killed while HTTP clients produce and consume through the
// third node.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client } from "../../src/client/client.ts";
import { electPreferred } from "../harness/kafka/apis.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { until } from "../harness/until.ts";

const json = { "content-type": "application/json" };
const writers = 12;

let cluster: Cluster;
let client: Client;
let base: string;
/** The node that receives the requests, the first leader and the second leader. */
let entryNode = 0;
let first = 0;
let next = 0;

beforeAll(async () => {
  cluster = await Cluster.start(3, { node: { "server.http_addr": "127.0.0.1:0" } });
  client = new Client({ bootstrap: [cluster.server(1).address] });
  await client.admin.createTopic({ name: "t", partitions: 1 });
  await cluster.waitForTopic("t");
  first = await leader();
  [next = 0, entryNode = 0] = [1, 2, 3].filter((id) => id !== first);
  [, base = ""] = /HTTP\s+(http:\S+)/.exec(cluster.server(entryNode).log()) ?? [];
});
afterAll(async () => {
  await client?.close();
  await cluster?.dispose();
});

async function leader(): Promise<number> {
  const { topics } = await client.admin.cluster();
  return topics.find(({ name }) => name === "t")?.partitions[0]?.leader ?? -1;
}

async function write(value: string, headers: Readonly<Record<string, string>>): Promise<number> {
  const body = JSON.stringify({ value });
  const init = { method: "POST", headers: { ...json, ...headers }, body };
  const response = await fetch(`${base}/v1/topics/t/records`, init);
  await response.body?.cancel();
  return response.status;
}

test("cluster: streams survive a failover, and no stored record is reported as failed", async () => {
  const url = `${base}/v1/topics/t/records`;
  const events = await fetch(url, { headers: { accept: "text/event-stream" } });
  let seen = "";
  const read = async (): Promise<void> => {
    const decoder = new TextDecoder();
    for await (const chunk of events.body ?? []) seen += decoder.decode(chunk, { stream: true });
  };
  read().catch(() => {}); // The stream breaks when the cluster stops.
  await until("the stream begins", () => seen.includes("event: position"));

  const statuses = new Map<string, number>();
  let isDone = false;
  const writing = Array.from({ length: writers }, async (_, writer) => {
    for (let n = 0; !isDone; n += 1) {
      const value = `${writer}-${n}`;
      // Half of the writers are idempotent, so the node may retry their requests.
      const headers = writer % 2 === 0 ? { "idempotency-key": value } : {};
      statuses.set(value, await write(value, headers));
    }
  });
  await until("records are stored", () => statuses.size > 10 * writers);
  await client.admin.reassignPartition("t", 0, [next, first, entryNode]);
  const connection = await Connection.open(cluster.server(entryNode).address);
  await electPreferred(connection, "t", 0);
  connection.close();
  await until("the next node leads", async () => (await leader()) === next);
  await cluster.server(next).kill9();
  const before = statuses.size;
  await until("another node leads", () => statuses.size > before + 10 * writers);
  isDone = true;
  await Promise.all(writing);
  expect(await write("last", {})).toBe(200);
  await until("the stream has the last record", () => seen.includes('"last"'));

  expect(seen).not.toContain("event: error");
  const stored = [...seen.matchAll(/"value":"([^"]+)"/g)].map(([, value = ""]) => value);
  expect(new Set(stored).size).toBe(stored.length);
  const misreported = [...statuses].filter(([value, status]) => {
    if (status === 504) return false;
    return stored.includes(value) !== (status === 200);
  });
  expect(misreported).toEqual([]);
  const keyed = [...statuses].filter(([value]) => Number(value.split("-")[0]) % 2 === 0);
  expect(keyed.filter(([, status]) => status !== 200)).toEqual([]);
  // Requests that were in flight during the failover have an unknown outcome.
  expect([...statuses.values()].every((status) => status === 200 || status === 504)).toBe(true);
});
