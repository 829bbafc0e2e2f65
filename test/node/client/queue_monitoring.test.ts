// What an operator sees of a queue in the client, over HTTP, in health, in the metrics and in the audit log.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { formatHold, holdsConfig } from "../../../src/contracts/operations/queue_holds.ts";
import { cli } from "../../harness/process/cli.ts";
import { until } from "../../harness/until.ts";
import { jsonType, send, startHttp } from "../http/http.ts";

let node: Awaited<ReturnType<typeof startHttp>>;
let client: Client;

beforeAll(async () => {
  node = await startHttp({ node: { "kafka.offsets_topic_num_partitions": 5 } });
  client = new Client({ bootstrap: [node.server.address] });
});

afterAll(async () => {
  await client.close();
  await node.server.dispose();
});

const get = async (path: string) => (await fetch(node.base() + path)).text();
const summaryOf = async (name: string) => JSON.parse(await get(`/v1/queues?name=${name}`)).items[0];
const run = (command: string) => cli(`${command} -b ${node.server.address}`.split(" "));

async function metric(name: string, group: string): Promise<number | null> {
  const form = new RegExp(`^pyralog_${name}\\{[^}]*group="${group}"[^}]*\\} (\\S+)`, "m");
  const value = form.exec(await get("/metrics"))?.[1];
  return value === undefined ? null : Number(value);
}

async function reasonsOf(name: string): Promise<string[]> {
  const { reasons } = await client.admin.health();
  return reasons
    .filter(({ message }) => message.includes(`queue ${name} `))
    .map(({ code }) => code);
}

test("queue monitoring: a queue that has never had a worker is reported everywhere, and blocks no probe", async () => {
  const queue = client.queue("idle");
  await queue.declare();
  await Promise.all([1, 2, 3].map((job) => queue.send(job)));
  expect(await summaryOf("idle")).toMatchObject({ status: "waiting", problem: null });
  await client.admin.configure({ group: "idle" }, { "pyralog.share.unattended.ms": "200" });
  await until("health names the queue", async () => (await reasonsOf("idle")).length > 0);
  expect(await reasonsOf("idle")).toEqual(["queue-no-worker"]);
  expect(await summaryOf("idle")).toMatchObject({
    status: "no-worker",
    problem: expect.stringContaining("has had no worker"),
    remedy: expect.stringContaining("start a worker"),
    oldestJobAgeMs: expect.any(Number),
  });
  expect(JSON.parse(await get("/v1/groups/idle/lag")).causes).toMatchObject([
    { code: "queue-no-worker" },
  ]);
  expect(await metric("share_group_standstill", "idle")).toBe(1);
  expect(await metric("share_group_lag", "idle")).toBe(3);
  for (const probe of ["/readyz", "/restartz"])
    expect([probe, (await fetch(node.base() + probe)).status]).toEqual([probe, 200]);
  await queue.pause();
  expect(await reasonsOf("idle")).toEqual([]);
  expect(await metric("share_group_limited", "idle")).toBe(1);
  await queue.resume();
  await send(`${node.base()}/v1/groups/idle/receive`, "POST", { topic: "idle" }, jsonType);
  expect(await summaryOf("idle")).toMatchObject({ status: "running", hasHttpWorker: true });
  expect(await reasonsOf("idle")).toEqual([]);
});

test("queue monitoring: a queue whose jobs all die is reported until a job succeeds", async () => {
  const queue = client.queue("broken");
  await queue.declare({ attempts: 1 });
  await Promise.all([1, 2, 3, 4, 5].map((job) => queue.send(job)));
  await queue.work(() => Promise.reject(new Error("no route")), { untilEmpty: true, onError() {} });
  await until("health names the queue", async () => {
    // A dead letter that is being stored must not count twice.
    expect((await queue.counts()).dead).toBeLessThanOrEqual(5);
    return (await reasonsOf("broken")).length > 0;
  });
  expect(await summaryOf("broken")).toMatchObject({ status: "failing", dead: 5 });
  await queue.send(6);
  await queue.work(() => {}, { untilEmpty: true });
  expect(await reasonsOf("broken")).toEqual([]);
  expect(await metric("share_finished_jobs_total", "broken")).toBe(6);
});

test("queue monitoring: duplicates and cancels are not finished jobs, and cancels are audited", async () => {
  const queue = client.queue("reports");
  await queue.declare({ trackJobs: true });
  for (const id of ["a", "a", "b"]) await queue.send(1, { id });
  await queue.send(1, { id: "later", delayMs: 3_600_000 });
  await queue.send(1, { key: "secret-customer" });
  await queue.cancel({ id: "unknown" });
  await queue.cancel({ id: "b" });
  await queue.cancel({ id: "later" });
  await queue.cancel({ key: "secret-customer" });
  expect(await metric("share_finished_jobs_total", "reports")).toBe(0);
  const changes = () =>
    Array.from(node.server.log().matchAll(/^.*"api":"AlterJobs".*$/gm), ([line]) =>
      JSON.parse(JSON.parse(line).request),
    ).flat();
  await until("three cancels are logged", () => changes().length >= 3);
  const change = { groupId: "reports", topic: "reports", action: "cancel", count: 1 };
  expect(changes()).toMatchObject([
    { ...change, id: "b" },
    { ...change, id: "later" },
    { ...change, key: "[redacted]" },
  ]);
});

test("queue monitoring: a group whose unread records were deleted has one lag", async () => {
  const topic = client.topic("events");
  await topic.declare({ partitions: 1 });
  await Promise.all(Array.from({ length: 10 }, (_, i) => topic.send(i)));
  const offsets = [{ topic: "events", partition: 0, offset: 1 }];
  await send(`${node.base()}/v1/groups/late/offsets`, "PUT", { offsets }, jsonType);
  await run("topic trim events --before end --yes");
  const report = JSON.parse(await get("/v1/groups/late/lag"));
  expect(report).toMatchObject({ lag: 9, trend: null, warnings: [{ code: "records-deleted" }] });
  expect(await client.admin.groups.lag("late")).toMatchObject([{ lag: 9 }]);
  expect(await metric("consumer_group_lag", "late")).toBe(9);
});

test("queue monitoring: concurrent counts are each queue's own, also for a hold without a group", async () => {
  const queues = ["one", "two", "copied"].map((name) => client.queue(name));
  await Promise.all(queues.slice(0, 2).map((queue) => queue.declare()));
  // A mirror copies only this much of a queue that has never had a worker.
  await client.topic("copied").declare({ partitions: 1 });
  await client.admin.configure(
    { topic: "copied" },
    { [holdsConfig]: formatHold("copied", "declared") },
  );
  await client.admin.configure({ group: "copied" }, { "share.auto.offset.reset": "earliest" });
  for (const [i, queue] of queues.entries()) for (let n = 0; n <= i; n += 1) await queue.send(n);
  const results = await Promise.allSettled(
    [...queues, client.queue("none")].map((each) => each.counts()),
  );
  expect(results.map((each) => each.status === "fulfilled" && each.value.waiting)).toEqual([
    1,
    2,
    3,
    false,
  ]);
  await client.queue("copied").delete();
  expect(await summaryOf("copied")).toBeUndefined();
});
