// Idempotent librdkafka and Java producers with default settings write 0, 1, 2... to every partition. No
// delivery may fail, and a consumer must get each number once and in order. It purges one of the topics.
//
// A client takes BOOTSTRAP STOP_FILE PAUSE_MS,... PARTITIONS TOPIC..., and runs a producer for each pause.
// Once the file exists, each prints "delivered KEY COUNT". The client exits with 1 at the first error.

import { deepEqual, equal, ok } from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { ConsumedRecord } from "../../../../src/client/client.ts";
import { compileJava } from "../../../compat/clients/java_driver.ts";
import { Child } from "../../../harness/process/child.ts";
import { kafkaLibs } from "../../../harness/tools/kafka_jars.ts";
import { needJava, needTool, shortRunJavaFlags } from "../../../harness/tools/tools.ts";
import { pythonPath } from "../../../node/registry/tools.ts";
import { deadlineMs, waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

const partitions = 3;
/** The fast producers have several batches in flight, and all records of the slow one get purged. */
const pausesMs = [100, 250, 1500];
const purged = "purged";
const topics = [
  { name: "three-replicas", replicas: 3 },
  { name: "two-replicas", replicas: 2 },
  { name: "min-isr-3", replicas: 3, configs: { "min.insync.replicas": "3" } },
  { name: purged, replicas: 3 },
];
const names = topics.map(({ name }) => name);

/** Returns the command of each client. */
export async function installProducers(): Promise<Record<string, string[]>> {
  const libs = kafkaLibs();
  const classes = await compileJava(join(import.meta.dir, "Count.java"), libs);
  const python = ["env", `PYTHONPATH=${pythonPath()}`, needTool("python3", "python3")];
  return {
    librdkafka: [...python, join(import.meta.dir, "count.py")],
    java: [needJava(), ...shortRunJavaFlags, "-cp", `${classes}:${libs}/*`, "Count"],
  };
}

/** The number of records read, by "TOPIC/PARTITION KEY". */
class Counts extends Map<string, number> {
  add(topic: string, partition: number, records: Iterable<ConsumedRecord>): void {
    const textOf = (bytes: Uint8Array | null) => Buffer.from(bytes ?? []).toString();
    for (const { key, value, offset } of records) {
      const series = `${topic}/${partition} ${textOf(key)}`;
      const actual = Number(textOf(value));
      const expected = this.get(series) ?? 0;
      equal(actual, expected, `${series}: offset ${offset} has ${actual} instead of ${expected}`);
      this.set(series, expected + 1);
    }
  }
}

function seriesOf(key: string): string[] {
  return names.flatMap((name) =>
    Array.from({ length: partitions }, (_, i) => `${name}/${i} ${key}`),
  );
}

export async function startProducers(fixture: Fixture): Promise<Workload> {
  const { access, members, tasks, logFolder, cleanup } = fixture;
  for (const topic of topics) await access.admin.createTopic({ ...topic, partitions });
  const stopPath = join(logFolder, "stop-producers");
  const args = [members.addresses.join(), stopPath, pausesMs.join(), `${partitions}`, ...names];
  const commands = Object.entries(await installProducers());
  const keys = commands.flatMap(([name]) => pausesMs.map((ms) => `${name}-${ms}`));
  const children = commands.map(([name, program]) => {
    const logPath = join(logFolder, `${name}-producers.log`);
    const child = new Child({ command: [...program, ...args], logPath });
    cleanup.defer(() => child.kill("SIGKILL"));
    tasks.spawn(`a ${name} producer`, async () =>
      equal(await child.exited, 0, child.log().slice(-2000)),
    );
    return child;
  });

  const counts = new Counts();
  const client = access.client("admin");
  const subscriptions = names.map((topic) => ({ topic }));
  const consumer = client.consumer(subscriptions, { retryMs: deadlineMs });
  tasks.spawn("the producers' consumer", async () => {
    for await (const { topic, partition, records } of consumer)
      counts.add(topic, partition, records);
  });
  const positionOf = (partition: number): number =>
    keys.reduce((sum, key) => sum + (counts.get(`${purged}/${partition} ${key}`) ?? 0), 0);
  let purgeCount = 0;
  const stopPurging = tasks.repeat("the purge", 200, async () => {
    const partition = purgeCount++ % partitions;
    await access.admin.deleteRecords(purged, partition, positionOf(partition));
  });
  const allCounts = () => keys.flatMap(seriesOf).map((series) => counts.get(series) ?? 0);

  return {
    topics: names,
    waitForProgress: () => waitForGrowth("every producer reaches every partition", allCounts),
    async finish() {
      writeFileSync(stopPath, "");
      await Promise.all([stopPurging(), ...children.map(({ exited }) => exited)]);
      const log = children.map((child) => child.log()).join("\n");
      const [bump] = /^.*epoch bump.*$/m.exec(log) ?? [];
      ok(bump === undefined, `librdkafka has renumbered its batches: ${bump}`);
      const delivered = keys.flatMap((key) => {
        const count = Number(new RegExp(`delivered ${key} (\\d+)`).exec(log)?.[1]);
        return seriesOf(key).map(() => count);
      });
      await waitFor(
        "the consumer has every record",
        () => Bun.deepEquals(allCounts(), delivered) || { read: allCounts(), delivered },
        60_000,
      );
      consumer.close();
      const stored = new Counts([...counts].filter(([series]) => series.startsWith(purged)));
      for await (const batch of client.consumer(subscriptions, { untilEnd: true }))
        if (batch.topic === purged) equal(batch.highWatermark, positionOf(batch.partition));
        else stored.add(batch.topic, batch.partition, batch.records);
      deepEqual(stored, counts);
      const total = delivered.reduce((sum, count) => sum + count);
      return `${keys.length} producers stored ${total} records once and in order, with ${purgeCount} purges`;
    },
  };
}
