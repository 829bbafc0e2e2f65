// Moves a Kafka Streams application with its local state, and a Flink job with a savepoint, from Apache
// Kafka to Pyralog, as docs/migrating_from_kafka.md describes. Both are behind at the cutover.

import { expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { Client } from "../../src/client/client.ts";
import { Child, scratchDir, waitUntil } from "../harness/process/child.ts";
import { cli, RunningCli } from "../harness/process/cli.ts";
import { broker } from "../harness/servers/apache_kafka.ts";
import { node } from "../harness/servers/pyralog.ts";
import { Server } from "../harness/servers/server.ts";
import { applications, flinkLibs, java } from "./exactly_once/applications.ts";

const keyCount = 10;
const deadlineMs = 600_000;
const restoreLogger = "org.apache.kafka.streams.processor.internals.StoreChangelogReader";

async function produce(client: Client, from: number, to: number): Promise<void> {
  const producer = client.producer();
  const values = Array.from({ length: to - from }, (_, i) => from + i);
  await Promise.all(
    values.map((n) => producer.send({ topic: "input", key: `${n % keyCount}`, value: `${n}` })),
  );
}

async function read(client: Client, topic: string): Promise<number[]> {
  const options = { untilEnd: true, isolation: "read_committed" } as const;
  return (await Array.fromAsync(client.consumer([{ topic }], options)))
    .flatMap(({ records }) =>
      records.map(({ value }) => Number(Buffer.from(value ?? "").toString())),
    )
    .sort((a, b) => a - b);
}

test("migration: Kafka Streams and Flink process every record once across the cutover", async () => {
  await using stack = new AsyncDisposableStack();
  const folder = scratchDir("applications");
  const commands = [
    (await applications.streams.command()).toSpliced(
      1,
      0,
      `-Dorg.slf4j.simpleLogger.log.${restoreLogger}=info`,
    ),
    await java("MovingFlinkApp", flinkLibs()),
  ];
  const options = {
    kafka: { "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1 },
  };
  const start = async (kind: typeof node) => {
    const server = stack.adopt(await Server.start(options, kind), (each) => each.dispose());
    return {
      address: server.address,
      client: stack.use(new Client({ bootstrap: [server.address] })),
    };
  };
  const [kafka, pyralog] = await Promise.all([start(broker), start(node)]);
  for (const name of ["input", "output", "copies"])
    await kafka.client.admin.createTopic({ name, partitions: 2 });
  const sides = ["--from", kafka.address, "-b", pyralog.address];
  const mirror = new RunningCli(["mirror", ...sides, "--allow-gaps", ".*-repartition"]);
  stack.defer(() => mirror.signal("SIGKILL"));

  /** Runs both applications until they have processed `count` records, and stops them. */
  const run = async ({ address, client }: typeof kafka, count: number) => {
    const children = commands.map((command, i) => {
      const logPath = join(folder, `${i}-${count}.log`);
      return stack.adopt(
        new Child({ command: [...command, address, "instance"], logPath, cwd: folder }),
        (child) => child.kill("SIGKILL"),
      );
    });
    for (const [i, topic] of ["output", "copies"].entries())
      await waitUntil(
        `${topic} has ${count} records`,
        children[i],
        deadlineMs,
        async () => (await read(client, topic)).length >= count || void (await Bun.sleep(500)),
      );
    const stoppedAt = performance.now();
    writeFileSync(join(folder, "stop"), "");
    await Promise.all([children[0]?.stop(deadlineMs), children[1]?.exited]);
    return { stoppedAt, streamsLog: children[0]?.log() ?? "" };
  };
  await produce(kafka.client, 0, 500);
  const before = await run(kafka, 500);
  await produce(kafka.client, 500, 700);
  const promoted = await cli(["mirror", "promote", "--topics", ".*", "--ignore-members", ...sides]);
  expect(promoted).toMatchObject({ code: 0, out: expect.stringContaining("changelog") });
  await produce(pyralog.client, 700, 1000);
  const writableAt = performance.now();
  const after = await run(pyralog, 1000);
  const since = (at: number) => `${((at - before.stoppedAt) / 1000).toFixed(1)} s`;
  console.log(
    `after the stop, producers wrote again in ${since(writableAt)}, and both applications had caught up in ${since(after.stoppedAt)}`,
  );
  // Kafka Streams has kept its local state, and has not rebuilt it from the changelog.
  expect(after.streamsLog.match(/(?<=Finished restoring .* total number of )\d+/g)).toEqual([
    "0",
    "0",
  ]);

  const values = Array.from({ length: 1000 }, (_, n) => n);
  const sumUpTo = (n: number): number => (n < 0 ? 0 : n + sumUpTo(n - keyCount));
  expect(await read(pyralog.client, "copies")).toEqual(values);
  expect(await read(pyralog.client, "output")).toEqual(values.map(sumUpTo).sort((a, b) => a - b));
}, 1_800_000);
