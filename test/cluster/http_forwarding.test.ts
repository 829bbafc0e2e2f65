// HTTP requests through a node that is not the leader, or that has not made a topic change.

import { afterEach, beforeEach, expect, test } from "bun:test";
import { mkdirSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { Client } from "../../src/client/client.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";
import { linesType, send } from "../node/http/http.ts";

let cluster: Cluster;
beforeEach(async () => {
  const node = { "server.http_addr": "127.0.0.1:0" };
  cluster = await Cluster.start(3, { node });
});
afterEach(() => cluster.dispose());

/** Returns the topic's leader, and its records URL on another node. */
async function createTopic(replicas: number) {
  const client = new Client({ bootstrap: [cluster.server(1).address] });
  // If the controller changes, the retry finds that the topic exists.
  await client.admin
    .createTopic({ name: "t", partitions: 1, replicas })
    .catch(() => client.admin.waitForTopic("t"));
  const leader = (await client.admin.cluster()).topics[0]?.partitions[0]?.leader ?? -1;
  await client.close();
  const [, base] = /HTTP\s+(http:\S+)/.exec(cluster.server((leader % 3) + 1).log()) ?? [];
  const url = `${base}/v1/topics/t/records`;
  await until(
    "the topic is writable",
    async () => (await send(url, "POST", { value: 0 })).status === 200,
  );
  return { leader: cluster.server(leader), url };
}

test("cluster: an NDJSON upload is stored in order across a failover", async () => {
  const { leader, url } = await createTopic(3);
  let count = 0;
  const body = new ReadableStream({
    async pull(controller) {
      await Bun.sleep(20);
      controller.enqueue(Buffer.from('{"value":1}\n'));
      count += 1;
      if (count === 10) await leader.kill9();
      if (count === 150) controller.close();
    },
  });
  const text = await (await fetch(url, { method: "POST", headers: linesType, body })).text();
  const offsets = [...text.matchAll(/"offset":(\d+)/g)].map(([, offset]) => Number(offset));
  expect(offsets.length).toBeGreaterThan(10);
  expect(offsets).toEqual(offsets.toSorted((a, b) => a - b));
});

test("cluster: a leader on another node that cannot extend its log gives 507", async () => {
  const { leader, url } = await createTopic(1);
  const folder = join(leader.dataDir, "log");
  const last = Math.max(...readdirSync(folder).map((name) => Number.parseInt(name, 10) || 0));
  // A directory with the name of a future segment has the same effect as a full disk.
  for (let ahead = 2; ahead < 200; ahead += 1)
    mkdirSync(join(folder, `${String(last + ahead).padStart(10, "0")}.seg`));
  const record = { value: "a".repeat(1_000_000) };
  let status = 200;
  for (let i = 0; i < 70 && status !== 507; i += 1) ({ status } = await send(url, "POST", record));
  expect(status).toBe(507);
});

test("cluster: every node sees a topic change as soon as it is acknowledged", async () => {
  const topicsAt = (node: number) =>
    `${/HTTP\s+(http:\S+)/.exec(cluster.server((node % 3) + 1).log())?.[1]}/v1/topics`;
  await createTopic(3);
  const client = async (id: number): Promise<void> => {
    for (let i = 0; i < 10; i += 1) {
      const name = `session-${id}-${i}`;
      const own = `${topicsAt(i)}/${name}`;
      const other = `${topicsAt(i + 1)}/${name}`;
      const probe = async (partition: number) =>
        (await fetch(`${other}/offsets?from=offset:0&partition=${partition}`)).status;
      await send(topicsAt(i), "POST", { name, partitions: 1 });
      const created = await probe(0);
      await send(`${own}/partitions`, "POST", { count: 2 });
      const added = await probe(1);
      await send(own, "DELETE");
      expect([created, added, await probe(0)]).toEqual([200, 200, 404]);
    }
  };
  await Promise.all([0, 1, 2, 3, 4, 5, 6, 7].map(client));
});
