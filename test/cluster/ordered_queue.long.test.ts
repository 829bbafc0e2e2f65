// An ordered queue keeps its order when its cluster is recovered or replaced by a mirror.

import { expect, test } from "bun:test";
import fs from "node:fs";
import { Client } from "../../src/client/client.ts";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { cli, RunningCli } from "../harness/process/cli.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";

const options = { node: { "server.node_id": 1, "kafka.offsets_topic_num_partitions": 1 } };

/** Returns the jobs that ran, each with its attempt. A job of `deadKey` fails. */
async function work({ address }: Server, deadKey = ""): Promise<string[]> {
  await using client = new Client({ bootstrap: [address] });
  const runs: string[] = [];
  await client.queue<string>("hooks").work(
    async ({ key, value, attempt }) => {
      await Bun.sleep(value.endsWith("1") ? 50 : 0);
      runs.push(`${value}#${attempt}`);
      if (key === deadKey) throw new Error("down");
    },
    { concurrency: 10, untilEmpty: true, onError() {} },
  );
  return runs;
}

/** Leaves key "a" with a job in backoff and two after it, and key "b" finished. */
async function fill(server: Server): Promise<void> {
  await using client = new Client({ bootstrap: [server.address] });
  const queue = client.queue("hooks");
  await queue.declare({ orderBy: "key", partitions: 1, backoffMs: 600_000 });
  for (const job of ["a1", "b1", "a2", "b2", "a3"]) await queue.send(job, { key: job.charAt(0) });
  expect((await work(server, "a")).sort()).toEqual(["a1#1", "b1#1", "b2#1"]);
}

async function expectWaitingKey(server: Server): Promise<void> {
  expect(await work(server)).toEqual([]);
  expect(await cli(["group", "retry", "hooks", "-b", server.address])).toMatchObject({ code: 0 });
  expect(await work(server)).toEqual(["a1#2", "a2#1", "a3#1"]);
}

test("ordered queue: after a recovery, a key still waits, and no finished job runs again", async () => {
  await using stack = new AsyncDisposableStack();
  const server = stack.adopt(await Server.start(options), (each) => each.dispose());
  const survivor = stack.adopt(scratchDir("survivor"), removeScratchDir);
  await fill(server);
  await server.kill9();
  fs.cpSync(server.dataDir, survivor, { recursive: true });
  fs.rmSync(server.dataDir, { recursive: true });
  const settings = ["--set", `server.data_dir=${server.dataDir}`, "--set", "server.node_id=1"];
  expect(await cli(["recover", "--from", survivor, ...settings, "--yes"])).toMatchObject({
    code: 0,
  });
  await server.start();
  await expectWaitingKey(server);
}, 120_000);

test("ordered queue: after a promotion, a key still waits, and no finished job runs again", async () => {
  await using stack = new AsyncDisposableStack();
  const start = async () => stack.adopt(await Server.start(options), (each) => each.dispose());
  const [source, destination] = await Promise.all([start(), start()]);
  await fill(source);
  const sides = [
    "--topics",
    "hooks,dlq.hooks",
    "--from",
    source.address,
    "-b",
    destination.address,
  ];
  const mirror = new RunningCli(["mirror", ...sides]);
  stack.defer(() => mirror.signal("SIGKILL"));
  await until("both topics are mirrored", () =>
    ["hooks", "dlq.hooks"].every((topic) => mirror.err.includes(`mirroring ${topic}`)),
  );
  expect(await cli(["mirror", "promote", ...sides])).toMatchObject({ code: 0 });
  await expectWaitingKey(destination);
}, 120_000);
