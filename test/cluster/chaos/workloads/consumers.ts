// librdkafka, Java and franz-go consumers follow a topic of each strategy. Each is alone in its group, so
// it keeps its partitions while its coordinator moves. It must get every offset once and in order, and
// must not report a truncation.
//
// A consumer takes BOOTSTRAP GROUP PROTOCOL TOPIC..., and prints "record TOPIC/PARTITION OFFSET".

import { join } from "node:path";
import { copysetStrategies } from "../../../../src/contracts/log/copyset.ts";
import { compileJava } from "../../../compat/clients/java_driver.ts";
import { Child, output } from "../../../harness/process/child.ts";
import { kafkaLibs } from "../../../harness/tools/kafka_jars.ts";
import {
  cacheDir,
  needJava,
  needTool,
  root,
  shortRunJavaFlags,
} from "../../../harness/tools/tools.ts";
import { pythonPath } from "../../../node/registry/tools.ts";
import { waitFor } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

const partitionCount = 4;

/** Returns the command of each client. */
export async function installConsumers(): Promise<Record<string, string[]>> {
  const franzGo = join(cacheDir, "follow");
  await output(
    [needTool("go", "golang-go"), "build", "-buildvcs=false", "-o", franzGo, "./follow"],
    {
      cwd: join(root, "test/compat/clients/go_readers"),
    },
  );
  const libs = kafkaLibs();
  const classes = await compileJava(join(import.meta.dir, "Follow.java"), libs);
  const java = [needJava(), ...shortRunJavaFlags, "-cp", `${classes}:${libs}/*`, "Follow"];
  const python = ["env", `PYTHONPATH=${pythonPath()}`, needTool("python3", "python3")];
  return { librdkafka: [...python, join(import.meta.dir, "follow.py")], java, franz: [franzGo] };
}

/** Returns the lowest position of a consumer. Throws if it went back or skipped a record. */
function checkOutput(group: string, log: string): number {
  const [truncation] = /^.*(truncat|ErrDataLoss).*$/im.exec(log) ?? [];
  if (truncation !== undefined) throw new Error(`${group}: ${truncation}`);
  const positions = new Map<string, number>();
  for (const [, partition = "", offset] of log.matchAll(/record (\S+) (\d+)\n/g)) {
    const expected = positions.get(partition) ?? 0;
    if (Number(offset) !== expected)
      throw new Error(`${group}: ${partition} returned offset ${offset} instead of ${expected}`);
    positions.set(partition, expected + 1);
  }
  const hasAll = positions.size === partitionCount * copysetStrategies.length;
  return hasAll ? Math.min(...positions.values()) : -1;
}

export async function startConsumers({
  access,
  members,
  tasks,
  logFolder,
}: Fixture): Promise<Workload> {
  for (const name of copysetStrategies) {
    const configs = { "pyralog.copyset.strategy": name };
    await access.admin.createTopic({ name, partitions: partitionCount, replicas: 3, configs });
  }
  await access.waitForMetadata();
  const consumers = Object.entries(await installConsumers()).flatMap(([name, program]) =>
    (name === "franz" ? ["classic"] : ["classic", "consumer"]).map((protocol) => {
      const group = `${name}-${protocol}`;
      const command = [...program, members.addresses.join(), group, protocol, ...copysetStrategies];
      return { group, child: new Child({ command, logPath: join(logFolder, `${group}.log`) }) };
    }),
  );
  const producer = access.client("admin").producer();
  /** The records that have been sent to each partition. */
  let sentCount = 0;
  const stop = tasks.repeat("the consumers' producer", 100, () => {
    sentCount += 1;
    for (const topic of copysetStrategies)
      for (let partition = 0; partition < partitionCount; partition += 1)
        producer.enqueue({ topic, partition, value: "x".repeat(1000) }, (error) => {
          if (error !== null) tasks.fail(`a write to ${topic} failed`, error);
        });
  });
  async function checkpoint(): Promise<void> {
    const end = sentCount;
    for (const { group, child } of consumers)
      await waitFor(
        `${group} has reached offset ${end}`,
        () => checkOutput(group, child.log()) >= end,
        60_000,
      );
  }
  await checkpoint();
  // Without waitForProgress, a fault can find a consumer still recovering from the last one.
  return {
    topics: ["per_partition", "__consumer_offsets"],
    checkpoint,
    async finish() {
      await stop();
      await checkpoint();
      for (const { child } of consumers) child.kill("SIGKILL");
      return `${consumers.length} consumers read ${sentCount} records of each partition once and in order`;
    },
  };
}
