// The queue workers of the Java and Python guides run an ordered queue, with many jobs in a poll.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { Client } from "../../../src/client/client.ts";
import { Child, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { Server } from "../../harness/servers/server.ts";
import { kafkaLibs } from "../../harness/tools/kafka_jars.ts";
import { root } from "../../harness/tools/tools.ts";
import { until } from "../../harness/until.ts";
import { pythonPath } from "../../node/registry/tools.ts";
import { jvm } from "../exactly_once/applications.ts";
import { compileJava } from "./java_driver.ts";

const keyCount = 30;
const jobCount = 900;

test.each([
  ["java", "Worker.java"],
  ["python", "worker.py"],
])(
  "ordered queue: the worker of %s.md gets each key's jobs once and in order",
  async (page, file) => {
    await using stack = new AsyncDisposableStack();
    const { address } = stack.adopt(await Server.start(), (each) => each.dispose());
    const folder = stack.adopt(scratchDir("ordered-workers"), removeScratchDir);
    const client = stack.use(new Client({ bootstrap: [address] }));
    await client
      .queue("greetings", { group: "workers" })
      .declare({ orderBy: "key", partitions: 3 });
    // A key's jobs are adjacent, and a response has parts of many compressed batches.
    const producer = client.producer({ compression: "gzip" });
    for (let first = 0; first < jobCount; first += 100)
      await Promise.all(
        Array.from({ length: 100 }, (_, i) => {
          const key = Math.floor((first + i) / 10) % keyCount;
          return producer.send({ topic: "greetings", key: `${key}`, value: `${key} ${first + i}` });
        }),
      );

    const text = await Bun.file(join(root, `docs/clients/${page}.md`)).text();
    const program = (text.split(`title="${file}"\n`)[1]?.split("```")[0] ?? "")
      .replace(/(localhost|127\.0\.0\.1):9092/, address)
      .replace(/(?<="max\.poll\.records"[,:]) 1\b/, " 50")
      .replace(/while not jobs:/, "while True:")
      .replace("handled == 0;", "true;")
      .replace("      consumer.commitSync();\n", "");
    const path = join(folder, file);
    await Bun.write(path, program);
    const command =
      page === "java"
        ? jvm(`${await compileJava(path, kafkaLibs())}:${kafkaLibs()}/*`, "Worker")
        : ["env", `PYTHONPATH=${pythonPath()}`, "python3", "-u", path];
    const worker = new Child({ command, logPath: join(folder, "worker.log") });
    stack.defer(() => worker.kill("SIGKILL"));

    const runs = () => [...worker.log().matchAll(/^delivery (\d+): (\d+) (\d+)$/gm)];
    await until("all jobs have run", () => runs().length >= jobCount || !worker.running, 60_000);
    expect(
      runs().map(([, count]) => count),
      worker.log().slice(-2000),
    ).toEqual(Array(jobCount).fill("1"));
    for (const own of Map.groupBy(runs(), ([, , key]) => key).values()) {
      const numbers = own.map((run) => Number(run[3]));
      expect(numbers).toEqual([...new Set(numbers)].sort((a, b) => a - b));
    }
  },
  120_000,
);
