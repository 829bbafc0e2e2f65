// The lag of many groups, which must equal that of each group and take few requests.

import { afterAll, expect, spyOn, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { Connection } from "../../../src/client/network/connection.ts";
import { cli } from "../../harness/process/cli.ts";
import { until } from "../../harness/until.ts";
import { get, send, startHttp } from "../http/http.ts";

const node = await startHttp();
const client = new Client({ bootstrap: [node.server.address] });
const { groups } = client.admin;
const stopping = new AbortController();

await client.admin.createTopic({ name: "orders", partitions: 2 });
await client.admin.createTopic({ name: "empty", partitions: 2 });
const records = [0, 0, 0, 1].map((partition) => ({ partition, value: 1 }));
await send(`${node.base()}/v1/topics/orders/records`, "POST", { records });
// A third of them have no offset in the second partition.
await Promise.all(
  Array.from({ length: 150 }, (_, i) => {
    const offsets = [i % 4, 0].map((offset, partition) => ({ topic: "orders", partition, offset }));
    return groups.commit(`idle-${i}`, offsets.slice(0, i % 3 === 0 ? 1 : 2));
  }),
);
await send(`${node.base()}/v1/queues/orders`, "PUT", { group: "queue" });
const member = client.consumeInGroup("active", ["empty"], () => {}, { signal: stopping.signal });
await until("the member has committed", async () => (await groups.offsets("active")).length === 2);

afterAll(async () => {
  stopping.abort();
  await member.done;
  await client.close();
  await node.server.dispose();
});

test("groups: the lags of 150 groups take a few requests, and equal those of each", async () => {
  const all = await groups.list();
  expect(new Set(all.map(({ type }) => type))).toEqual(new Set(["classic", "consumer", "share"]));
  const ids = [...all.map(({ group }) => group), "missing"];
  const each = new Map(
    await Promise.all(ids.map(async (id) => [id, await groups.lag(id)] as const)),
  );
  expect(Object.fromEntries(await groups.lags(ids))).toEqual(Object.fromEntries(each));
  using request = spyOn(Connection.prototype, "request");
  await groups.lags(ids.slice(0, -1));
  // The member sends some too.
  expect(request.mock.calls.length).toBeWithin(5, 20);
});

test("cli: group list shows each lag", async () => {
  const { out } = await cli(["group", "list", "-b", node.server.address]);
  for (const row of [/active +Stable +0\n/, /idle-1 +Empty +3\n/, /idle-3 +Empty +unknown\n/])
    expect(out).toMatch(row);
});

test("http: one listing has the diagnosis of every group", async () => {
  const list = async () =>
    (await get(`${node.base()}/v1/groups?diagnose=true&limit=1000`)).body.items;
  const items = await list();
  expect(items.filter((each: object) => "diagnosis" in each)).toHaveLength(152);
  // A new sample of the lag between two requests can change the trend.
  for (const index of [0, 2, -1])
    await until("a group's own report equals its diagnosis in the listing", async () => {
      const { group, diagnosis } = (await list()).at(index);
      const report = (await get(`${node.base()}/v1/groups/${group}/lag`)).body;
      return Bun.deepMatch({ ...diagnosis, seconds: report.seconds }, report);
    });
  expect(items[2].diagnosis).toMatchObject({ lag: 3, causes: [{ code: "no-members" }] });
});
