// An operator's daily tasks through the CLI and the HTTP API: configs, offsets and habits from Kafka.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { Client } from "../../../src/client/client.ts";
import { joinGroup } from "../../harness/group_member.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli } from "../../harness/process/cli.ts";
import { until } from "../../harness/until.ts";
import { get, type HttpServer, send, slugOf, startHttp } from "../http/http.ts";

let node: HttpServer;
let base: string;

beforeAll(async () => {
  node = await startHttp({ kafka: { "offsets.topic.num.partitions": 1 } });
  base = `${node.base()}/v1`;
});
afterAll(() => node.server.dispose());

const run = (line: string) => cli([...line.split(" "), "-b", node.server.address]);

/** Creates a topic with one record per age. */
async function createTopic(name: string, ...ageHours: number[]): Promise<void> {
  await send(`${base}/topics`, "POST", { name, partitions: 1, config: { "retention.ms": "5d" } });
  await using client = new Client({ bootstrap: [node.server.address] });
  const producer = client.producer({ lingerMs: 0 });
  for (const hours of ageHours)
    await producer.send({ topic: name, value: "v", timestamp: Date.now() - hours * 3_600_000 });
}

test("cli: a config change that deletes records says how many, and needs a confirmation", async () => {
  await createTopic("kept", 50, 30, 1);
  const summary = "This deletes about 2 of the 3 records of kept.";
  const refused = await run("topic config kept --set retention.ms=1d");
  expect([refused.code, refused.err]).toEqual([2, expect.stringContaining(`${summary} Continue?`)]);
  const config = { "retention.ms": "1d" };
  expect((await send(`${base}/topics/kept?dryRun=true`, "PATCH", { config })).body).toMatchObject({
    config: { "retention.ms": "432000000" },
    deletion: { records: 2, summary },
  });
  expect((await run("topic config kept --set retention.ms=3d")).out).toContain("259200000");
  expect((await run("topic config kept --set retention.ms=1d --yes")).out).toContain("86400000");
});

test("cli: broker configs are changed for all nodes or for one", async () => {
  expect((await run("cluster config --set message.max.bytes=2MiB")).out).toMatch(
    /2097152 +cluster/,
  );
  const patch = (path: string, config: object) =>
    send(`${base}/${path}/config`, "PATCH", { config });
  expect((await patch("nodes/1", { "message.max.bytes": "3MiB" })).status).toBe(200);
  expect((await get(`${base}/nodes/1/config?prefix=message.max`)).body.items).toMatchObject([
    { value: "3145728", source: "node" },
  ]);
  expect((await get(`${base}/cluster/config`)).body.items).toMatchObject([{ value: "2097152" }]);
  expect((await run("cluster config --node 1 --unset message.max.bytes")).out).toMatch(/2097152/);
  const hint = 'id you mean "log.retention.ms"?';
  expect((await run("cluster config --set retention.ms=1d")).err).toContain(hint);
  expect((await patch("cluster", { "retention.ms": "1d" })).body.detail).toContain(hint);
  expect((await patch("nodes/9", {})).status).toBe(404);
});

test("cli: a group is reset in all of its topics, and its offsets for one topic are deleted", async () => {
  for (const name of ["new", "old", "older"]) await createTopic(name, 2, 0);
  const reset = (body: object, query = "") => send(`${base}/groups/g/reset${query}`, "POST", body);
  const lag = async () => (await get(`${base}/groups/g/lag`)).body;
  expect((await reset({ to: "latest" })).status).toBe(404);
  expect((await reset({ to: "-1", topics: ["new", "old", "older"] })).body.lag).toBe(3);
  expect((await reset({ to: "latest" }, "?dryRun=true")).body.lag).toBe(0);
  expect((await lag()).lag).toBe(3);
  expect((await run("group reset g --all-topics --to 2020-01-31")).code).toBe(0);
  expect(await lag()).toMatchObject({ lag: 6, causes: [{ code: "no-members" }] });
  expect((await lag()).seconds).toBeWithin(7200, 7300);
  const folder = scratchDir("offsets");
  await Bun.write(join(folder, "a.csv"), "new,0,1\r\nold,0,2\n");
  expect((await run(`group reset a --to file:${folder}/a.csv`)).out).toMatch(
    /new +0 +- +1 +1\nold +0 +- +2/,
  );
  expect((await run("group reset b --to group:a --topic new")).out).toMatch(
    /LAG\nnew +0 +- +1 +1\n$/,
  );
  expect((await run(`group reset a --topic new --to file:${folder}/a.csv`)).err).toContain(
    'the list also has offsets of "old", which is not selected',
  );
  removeScratchDir(folder);

  await using client = new Client({ bootstrap: [node.server.address] });
  await using _member = await joinGroup(client, "g", "new");
  await until("the old topics are reported", async () => {
    const { causes } = await lag();
    return (
      causes.filter(({ code }: { code: string }) => code === "unsubscribed-topic").length === 2
    );
  });
  const remove = (topic: string) => send(`${base}/groups/g/offsets?topic=${topic}`, "DELETE");
  expect([slugOf(await remove("new")), (await remove("older")).status]).toEqual([
    "group-not-empty",
    204,
  ]);
  expect((await run("group delete-offsets g --topic old --yes")).err).toBe(
    "deleted 1 offset of group g for old\n",
  );
  expect((await lag()).items).toMatchObject([{ topic: "new" }]);
});

test("http: the traffic history has samples from before the request", async () => {
  const { history } = (await get(`${base}/cluster/traffic?history=true`)).body;
  expect(history[0]).toMatchObject({ items: [{ node: 1, producedRecords: 0 }] });
});

test("cli: topic delete takes a pattern, which skips internal topics", async () => {
  expect((await run("topic delete old* *_offsets --if-exists --yes")).err).toBe(
    "deleted topic old\ndeleted topic older\n",
  );
});

test.each([
  ["topic list --bootstrap-server x", "instead of --bootstrap-server, use --bootstrap"],
  ["topic --list", "instead of --list, use pyralog topic list"],
  ["group reset g --to-earliest", "instead of --to-earliest, use --to earliest"],
  ["consume t --offset 5", "instead of --offset, use --from offset:N"],
  ["group reset g --shift-by 5", "instead of --shift-by, use --to shift:N"],
  ["consume orders --grep a --grep b", "Give this option once"],
  ["topic consume orders", 'did you mean "pyralog consume"?'],
])("cli: %s gets a suggestion", async (line, hint) => {
  expect(await cli(line.split(" "))).toMatchObject({ code: 2, err: expect.stringContaining(hint) });
});

test("cli: a converted server.properties is valid, and has no passwords", async () => {
  const folder = scratchDir("convert");
  const properties = join(folder, "server.properties");
  const toml = join(folder, "node.toml");
  await Bun.write(
    properties,
    "# A broker\nnode.id=4\nlisteners=PLAINTEXT://localhost:9192,\\\n  CONTROLLER://:9093\n" +
      "log.dirs=/kafka\r\nlog.retention.hours : 72\nreplica.fetch.max.bytes=1\nssl.key.password=hunter2\n",
  );
  expect((await cli(["config", "check", properties])).err).toContain("pyralog config convert");
  const { out } = await cli(["config", "convert", properties]);
  expect(out).toBe(
    "# To convert by hand:\n#   log.dirs: use server.data_dir\n#   ssl.key.password: use [security.tls]\n\n" +
      "# Not needed:\n#   replica.fetch.max.bytes: leaders push batches to their replicas\n\n" +
      '[server]\nnode_id = 4\nbind_addr = "localhost:9192"\n\n[kafka]\nlog_retention_hours = 72\n',
  );
  await Bun.write(toml, out);
  expect((await cli(["config", "check", toml])).code).toBe(0);
  removeScratchDir(folder);
});
