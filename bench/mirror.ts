// Copies one topic from Apache Kafka to Pyralog with `pyralog mirror` and with MirrorMaker 2, and prints
// the speed and the CPU time of each. The speed is measured from the first copied record, so that it
// leaves out the start of the JVM. The CPU time is shown with and without that start.
//
//   bun bench/mirror.ts [--megabytes 2000] [--codec lz4] [--pairs 1]

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { Client, Time } from "../src/client/client.ts";
import { Child, exitOnSignals, scratchDir, waitUntil } from "../test/harness/process/child.ts";
import { treeCpuSeconds } from "../test/harness/process/proc.ts";
import { broker } from "../test/harness/servers/apache_kafka.ts";
import { node, nodeCommand } from "../test/harness/servers/pyralog.ts";
import { Server } from "../test/harness/servers/server.ts";
import { mirrorMakerLibs } from "../test/harness/tools/kafka_jars.ts";
import { kcat } from "../test/harness/tools/kcat.ts";
import { needJava } from "../test/harness/tools/tools.ts";

const { values: flags } = parseArgs({
  options: {
    megabytes: { type: "string", default: "2000" },
    codec: { type: "string", default: "lz4" },
    pairs: { type: "string", default: "1" },
  },
});
const topic = "events";
const partitions = [0, 1, 2, 3, 4, 5];
/** Records of 1 KB that compress to about half. */
const tenMegabytes = Array.from({ length: 10_000 }, () =>
  crypto.getRandomValues(new Uint8Array(375)).toBase64().padEnd(999, "."),
).join("\n");
const rounds = Math.ceil(Number(flags.megabytes) / 10);
const deadlineMs = 1_800_000;

exitOnSignals();
const folder = scratchDir("mirror");
const source = await Server.start({}, broker);
await using kafka = new Client({ bootstrap: [source.address] });
await kafka.admin.createTopic({ name: topic, partitions: partitions.length });
for (let i = 0; i < rounds; i += 1)
  await kcat(source.address, ["-P", "-t", topic, "-z", flags.codec], tenMegabytes);

function mirrorMaker(destination: string): string[] {
  const internalTopics = ["", "offset-syncs.topic.", "checkpoints.topic.", "heartbeats.topic."];
  const storageTopics = ["config.storage.", "offset.storage.", "status.storage."];
  const properties = `
    clusters = a, b
    a.bootstrap.servers = ${source.address}
    b.bootstrap.servers = ${destination}
    a->b.enabled = true
    a->b.topics = ${topic}
    tasks.max = 2
    replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
    emit.heartbeats.enabled = false
    a.consumer.isolation.level = read_committed
    b.producer.compression.type = ${flags.codec}
    b.producer.batch.size = 524288
    b.producer.linger.ms = 10
    ${[...internalTopics, ...storageTopics].map((name) => `${name}replication.factor = 1`).join("\n")}`;
  const path = join(folder, "mm2.properties");
  writeFileSync(path, properties);
  const quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn";
  const main = "org.apache.kafka.connect.mirror.MirrorMaker";
  return [
    needJava(17),
    "-Xmx1G",
    quiet,
    "-cp",
    `${mirrorMakerLibs()}/*`,
    main,
    path,
    "--clusters",
    "b",
  ];
}

const copiers = {
  "pyralog mirror": (to: string) => [
    ...nodeCommand(),
    "mirror",
    "--from",
    source.address,
    "-b",
    to,
  ],
  "MirrorMaker 2": mirrorMaker,
};
const runs = Array.from({ length: Number(flags.pairs) }, () => Object.entries(copiers)).flat();
for (const [name, commandOf] of runs) {
  const destination = await Server.start({}, node);
  await using client = new Client({ bootstrap: [destination.address] });
  const child = new Child({ command: commandOf(destination.address), logPath: join(folder, name) });
  const queries = partitions.map((partition) => ({ topic, partition, timestamp: Time.latest }));
  const sampleAt = (records: number) =>
    waitUntil(`${name} copies ${records} records`, child, deadlineMs, async () => {
      const ends = await client.admin.offsets(queries).catch(() => []);
      const copied = ends.reduce((sum, { offset }) => sum + offset, 0);
      if (copied >= records)
        return { copied, ms: performance.now(), cpu: treeCpuSeconds(child.pid) };
      // Polling must leave the CPU to the copy.
      await Bun.sleep(50);
      return undefined;
    });
  const first = await sampleAt(1);
  const last = await sampleAt(rounds * 10_000);
  const speed = (last.copied - first.copied) / (last.ms - first.ms);
  const cpu = `${(last.cpu - first.cpu).toFixed(1)} CPU-s, ${last.cpu.toFixed(1)} with its start`;
  console.log(`${name}: ${speed.toFixed(1)} MB/s before compression, ${cpu}`);
  child.kill("SIGKILL");
  await child.exited;
  await destination.dispose();
}
await source.dispose();
