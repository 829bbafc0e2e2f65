// Members of a consumer group whose process dies, or whose connections close.

import { expect, setDefaultTimeout, spyOn, test } from "bun:test";
import { join } from "node:path";
import { Client, type ConsumeOptions } from "../../../src/client/client.ts";
import { Connection } from "../../../src/client/network/connection.ts";
import { cli } from "../../harness/process/cli.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import type { Task } from "./crashing_service.ts";
import { range, start, useNode } from "./handlers_fixture.ts";

setDefaultTimeout(90_000);
const node = useNode();

function spawn(address: string, options: ConsumeOptions, topics: readonly string[]) {
  const program = join(import.meta.dir, "crashing_service.ts");
  return Bun.spawn([process.execPath, program, address, JSON.stringify(options), ...topics], {
    stderr: "inherit",
  });
}

/** Each list is a partition. A short session ends a dead member sooner than its closed connection does. */
async function fill(name: string, partitions: readonly (readonly Task[])[]): Promise<void> {
  const topic = node.client.topic<Task>(name);
  await topic.declare({ partitions: partitions.length });
  await node.client.admin.configure({ group: name }, { "consumer.session.timeout.ms": 1000 });
  await Promise.all(
    partitions.flatMap((tasks, partition) => tasks.map((task) => topic.send(task, { partition }))),
  );
}

const tasks = (count: number, ...killers: number[]): Task[] =>
  range(count).map((i) => (killers.includes(i) ? { kills: true } : {}));

/** Restarts the service until it has reached the end, as a supervisor would. */
async function supervise(topics: readonly string[], options: ConsumeOptions, crashesMax: number) {
  const lines: string[] = [];
  let crashes = 0;
  for (; crashes < crashesMax; crashes += 1) {
    const child = spawn(node.server.address, { ...options, untilEnd: true }, topics);
    lines.push(...(await new Response(child.stdout).text()).split("\n"));
    if ((await child.exited) === 0) break;
  }
  const done = new Set(lines.filter((line) => line.startsWith("done ")));
  return {
    crashes,
    doneCount: done.size,
    reports: lines.filter((line) => line.startsWith("crashed ")),
  };
}

const sourcesOf = async (topic: string) =>
  (await node.read(topic)).map(({ headers }) =>
    ["topic", "partition", "offset"].map((name) => headers[`__dlq.errors.${name}`]).join(" "),
  );

test.concurrent("crashes: a record that kills the process becomes a dead letter, and no other does", async () => {
  // The slow records are running at the first crashes.
  const slow = [{ ms: 600 }, {}];
  await fill("poison", [tasks(2000, 700), slow, tasks(2000)]);
  await fill("bystander", [slow]);
  const options = { concurrency: 3, deadLetterTopic: "dlq.poison" };
  const { crashes, doneCount } = await supervise(["poison", "bystander"], options, 9);
  expect(crashes).toBeWithin(5, 7);
  expect([doneCount, await sourcesOf("dlq.poison")]).toEqual([4003, ["poison 0 700"]]);
  const [letter] = await node.read("dlq.poison");
  expect([letter?.value, letter?.headers["__dlq.errors.message"]]).toEqual([
    '{"kills":true}',
    "the process has crashed 5 times while it handled this record",
  ]);
});

test.concurrent("crashes: several records that kill are all found, also at the start of a partition", async () => {
  await fill("several", [tasks(3, 0, 1), tasks(3, 2)]);
  const options = { concurrency: 2, attempts: 1, deadLetterTopic: "dlq.several" };
  const { doneCount } = await supervise(["several"], options, 12);
  // A crash in the other partition between a dead letter and its commit repeats the dead letter.
  expect([doneCount, [...new Set(await sourcesOf("dlq.several"))].sort()]).toEqual([
    3,
    ["several 0 0", "several 0 1", "several 1 2"],
  ]);
});

test.concurrent("crashes: without a dead-letter topic, the report names the record and the command that skips it", async () => {
  await fill("stuck", [tasks(20, 7), tasks(20)]);
  const command = "pyralog group reset stuck --topic stuck/0 --to offset:8";
  const { crashes, reports } = await supervise(["stuck"], {}, 5);
  expect([crashes, reports.at(-1)]).toEqual([
    5,
    expect.stringMatching(new RegExp(`stuck/0 at offset 7: .* crashed .*${command}$`)),
  ]);
  const { groups } = node.client.admin;
  await until(
    "the dead member is removed",
    async () => (await groups.describe("stuck")).members.length === 0,
  );
  const { causes, catchUpSeconds } = await groups.explainLag(await groups.describe("stuck"));
  expect([causes[0], catchUpSeconds]).toMatchObject([
    {
      code: "crashing-record",
      reason: expect.stringContaining("offset 7 of stuck/0"),
      remedy: expect.stringContaining(command),
    },
    null,
  ]);
  expect(await cli([...command.split(" ").slice(1), "-b", node.server.address])).toMatchObject({
    code: 0,
  });
  expect(await supervise(["stuck"], {}, 1)).toMatchObject({ crashes: 0, reports: [] });
  expect(await groups.offsets("stuck")).toMatchObject([{ offset: 20 }, { offset: 20 }]);
});

test.concurrent("crashes: a killed member's partitions move long before its session ends", async () => {
  await using cleanup = new AsyncDisposableStack();
  const kafka = {
    "group.consumer.max.session.timeout.ms": 3_600_000,
    "group.consumer.session.timeout.ms": 3_600_000,
  };
  const server = cleanup.adopt(await Server.start({ kafka }), (each) => each.dispose());
  const client = cleanup.use(new Client({ bootstrap: [server.address] }));
  const topic = client.topic<Task>("killed");
  await topic.send({ kills: true });
  await spawn(server.address, {}, ["killed"]).exited;
  const seen: number[] = [];
  await topic.consume("killed", ({ offset }) => seen.push(offset), { untilEnd: true });
  expect([seen, server.log()]).toEqual([
    [0],
    expect.stringContaining("exceeded its reconnect timeout"),
  ]);
});

test("crashes: a member whose connections close keeps its partitions, even with rare heartbeats", async () => {
  await fill("reconnected", [tasks(1)]);
  const configs = {
    "consumer.session.timeout.ms": 45_000,
    "consumer.heartbeat.interval.ms": 15_000,
  };
  await node.client.admin.configure({ group: "reconnected" }, configs);
  using open = spyOn(Connection.prototype, "open");
  await using client = new Client({ bootstrap: [node.server.address] });
  const events: string[] = [];
  const topic = client.topic<Task>("reconnected");
  const worker = start((signal) =>
    topic.consume("reconnected", ({ offset }) => events.push(`record ${offset}`), {
      signal,
      onRetry() {},
      onRevoked: (_, { isLost }) => events.push(isLost ? "lost" : "revoked"),
    }),
  );
  await until("the first record is handled", () => events.length === 1);
  for (const connection of open.mock.contexts as Connection[]) connection.close();
  // Longer than the coordinator waits for a member to come back.
  await Bun.sleep(7000);
  expect((await node.client.admin.groups.describe("reconnected")).members).toHaveLength(1);
  await topic.send({});
  await until("the second record is handled", () => events.length === 2);
  await worker.stop();
  expect(events).toEqual(["record 0", "record 1", "revoked"]);
});

test("crashes: a member without them commits at its start and its stop, and else once a second", async () => {
  await fill("calm", [tasks(2000), tasks(2000), tasks(2000)]);
  await node.client.admin.configure({ group: "calm" }, { "consumer.session.timeout.ms": 45_000 });
  using request = spyOn(Connection.prototype, "request");
  const startedAt = performance.now();
  await node.client.topic("calm").consume("calm", () => {}, { untilEnd: true });
  const commits = request.mock.calls.filter(([api]) => api.name === "OffsetCommit");
  expect(commits.length).toBeLessThanOrEqual(2 + (performance.now() - startedAt) / 1000);
  expect(await node.client.admin.groups.offsets("calm")).toMatchObject(
    range(3).map(() => ({ offset: 2000, metadata: "" })),
  );
});
