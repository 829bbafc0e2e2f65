// An erased key stays erased in a standby, through a promotion, and after a rollback.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client } from "../../src/client/client.ts";
import { keyErasureConfig } from "../../src/contracts/operations/keys.ts";
import { cli, RunningCli } from "../harness/process/cli.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";

const key = "alice";
const erasable = { [keyErasureConfig]: "true" };
const stack = new AsyncDisposableStack();
let source: Side;
let standby: Side;

interface Side {
  readonly address: string;
  readonly client: Client;
}

async function start(): Promise<Side> {
  const kafka = { "offsets.topic.num.partitions": 1, "log.cleaner.backoff.ms": 200 };
  const { address } = stack.adopt(await Server.start({ kafka }), (server) => server.dispose());
  return { address, client: stack.use(new Client({ bootstrap: [address] })) };
}

beforeAll(async () => {
  [source, standby] = await Promise.all([start(), start()]);
});
afterAll(() => stack.disposeAsync());

function argsOf(command: string, topic: string, ...flags: string[]): string[] {
  const other = command === "rollback" ? "--to" : "--from";
  return [
    "mirror",
    command,
    "--topics",
    topic,
    other,
    source.address,
    "-b",
    standby.address,
    ...flags,
  ];
}

function startMirror(topic: string, ...flags: string[]) {
  const process = new RunningCli(argsOf("run", topic, ...flags));
  return {
    process,
    async [Symbol.asyncDispose]() {
      process.signal("SIGTERM");
      await process.waitForExit();
    },
  };
}

async function replay({ client }: Side, topic: string): Promise<string> {
  const batches = await Array.fromAsync(client.consumer([{ topic }], { untilEnd: true }));
  return batches
    .flatMap(({ records }) => records)
    .map(({ erased, value }) => (erased ? "marker" : Buffer.from(value ?? "").toString()))
    .join(" ");
}

const untilReplayed = (side: Side, topic: string, expected: string) =>
  until(
    `${topic} has "${expected}"`,
    async () => (await replay(side, topic).catch(String)) === expected,
  );

async function createLedger(name: string, configs = {}) {
  const topic = source.client.topic(name, { format: "text" });
  await topic.declare({ partitions: 1, orderBy: "key", configs });
  await topic.send("old", { key });
  await topic.send("kept", { key: "bob" });
  return topic;
}

test("mirror: a standby erases, and neither a restart, verify nor a promotion takes that for a divergence", async () => {
  const topic = await createLedger("ledger");
  // Only the source removes the records during the test.
  const slow = ["--config", "max.compaction.lag.ms=86400000"];
  {
    await using _ = startMirror("ledger", ...slow);
    await untilReplayed(standby, "ledger", "old kept");
    await topic.declare({ configs: { ...erasable, "max.compaction.lag.ms": "10000" } });
    await topic.erase({ key });
    await untilReplayed(standby, "ledger", "old kept marker");
  }
  const copy = standby.client.topic("ledger", { format: "text" });
  expect(await copy.read({ key })).toMatchObject({ records: [], wasErased: true });
  expect(await copy.erasure({ key })).toMatchObject({ state: "hidden" });

  await untilReplayed(source, "ledger", "kept marker");
  await topic.send("new", { key });
  await using _ = startMirror("ledger", ...slow);
  await untilReplayed(standby, "ledger", "old kept marker new");
  expect(await cli(argsOf("verify", "ledger"))).toMatchObject({ code: 0 });
  expect(await cli(argsOf("promote", "ledger", "--quiet-period", "1ms"))).toMatchObject({
    code: 0,
  });
  await copy.declare({ configs: { "max.compaction.lag.ms": "10000" } });
  await untilReplayed(standby, "ledger", "kept marker new");
}, 120_000);

test("mirror: a standby that cannot erase stops, says why, and is not promoted", async () => {
  await createLedger("stopped", erasable);
  await using mirror = startMirror("stopped", "--config", `${keyErasureConfig}=false`);
  await until("the mirror stops", () => mirror.process.err.includes("stopped erases keys"));
  expect(await replay(standby, "stopped")).toBe("");
  const { code, err } = await cli(argsOf("promote", "stopped", "--quiet-period", "1ms"));
  expect([code === 0, err]).toEqual([false, expect.stringContaining(`${keyErasureConfig}=true`)]);
});

test("mirror: a rollback takes markers back, and fails if the source cannot erase", async () => {
  const topic = await createLedger("returned");
  {
    await using _ = startMirror("returned");
    await untilReplayed(standby, "returned", "old kept");
    expect(await cli(argsOf("promote", "returned", "--quiet-period", "1ms"))).toMatchObject({
      code: 0,
    });
  }
  const copy = standby.client.topic("returned", { format: "text" });
  await copy.declare({ configs: erasable });
  await copy.send("before", { key });
  await copy.erase({ key });
  await copy.send("new", { key });

  const { code, err } = await cli(argsOf("rollback", "returned"));
  expect([code === 0, err]).toEqual([false, expect.stringContaining(`${keyErasureConfig}=true`)]);
  await topic.declare({ configs: erasable });
  expect(await cli(argsOf("rollback", "returned"))).toMatchObject({ code: 0 });
  expect(await replay(source, "returned")).toBe("old kept before marker new");
  expect(await topic.read({ key })).toMatchObject({ records: [{ value: "new" }], wasErased: true });
});
