// The same consumers read partitions with large ranges of unused offsets in Apache Kafka and in their
// mirror. Each prints "record GROUP TOPIC OFFSET" and "position GROUP TOPIC OFFSET" until it is killed.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { Cluster } from "../../../src/mirror/cluster.ts";
import { TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";
import { Child, output, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli, RunningCli } from "../../harness/process/cli.ts";
import { broker } from "../../harness/servers/apache_kafka.ts";
import { node } from "../../harness/servers/pyralog.ts";
import { Server } from "../../harness/servers/server.ts";
import { kafkaLibs } from "../../harness/tools/kafka_jars.ts";
import { needTool } from "../../harness/tools/tools.ts";
import { until } from "../../harness/until.ts";
import { pythonPath } from "../../node/registry/tools.ts";
import { jvm } from "../exactly_once/applications.ts";
import { compileJava } from "./java_driver.ts";

/** Transactions: "c" commits 3 records, "a" aborts 50,000 and "s" 100. "d" deletes what precedes it. */
const layouts = {
  marker: "c",
  small: "scscs",
  begins: "aac",
  contains: "caac",
  ends: "caa",
  only: "a",
  trimmed: "cadac",
};
const topics = Object.keys(layouts);
const consumerGroups = ["java", "librdkafka", "franz-go", "franz-go-markers"];
const shareGroups = ["java-share", "librdkafka-share"];

/** Returns what `observe` must find once the consumers have finished. */
async function fill({ admin, network }: Cluster): Promise<Record<string, string>> {
  const expected: Record<string, string> = {};
  for (const [topic, layout] of Object.entries(layouts)) {
    await admin.createTopic({ name: topic });
    const producer = new TransactionalProducer(network, topic);
    let end = 0;
    let records = new Array<number>();
    for (const step of layout) {
      await producer.init();
      if (step === "d") {
        await admin.deleteRecords(topic, 0, end);
        records = [];
        continue;
      }
      const count = step === "c" ? 3 : step === "s" ? 100 : 50_000;
      await producer.write(topic, Buffer.from(step), count);
      await producer.end(step === "c" ? "commit" : "abort");
      if (step === "c") records.push(end, end + 1, end + 2);
      end += count + 1;
    }
    for (const group of [...consumerGroups, ...shareGroups]) {
      if (records.length > 0) expected[`record ${group} ${topic}`] = records.join();
      // By default, franz-go advances only by the records that it returns.
      const position = group === "franz-go" ? Math.max(...records) + 1 : end;
      if (position < 0) continue;
      expected[`lag ${group} ${topic}`] = `${end - position}`;
      expected[`commit ${group} ${topic}`] = `${position}`;
      if (consumerGroups.includes(group)) expected[`position ${group} ${topic}`] = `${position}`;
    }
  }
  return expected;
}

/**
 * Kafka 4.4 reports a share group's start offset from before its last acknowledgment, and its share
 * consumers can stall at a large aborted batch. The mirror must match the model there too.
 */
function reliableInKafka(values: Record<string, string>): Record<string, string> {
  const unreliable = /^commit \S+-share |-share (?!marker|small)/;
  return Object.fromEntries(Object.entries(values).filter(([key]) => !unreliable.test(key)));
}

async function observe({ admin, network }: Cluster, readers: readonly Child[]) {
  const found: Record<string, string> = {};
  const lines = readers.map((each) => each.log()).join("\n");
  for (const [, key = "", kind, offset = ""] of lines.matchAll(
    /^((record|position) \S+ \S+) (.*)$/gm,
  ))
    found[key] = kind === "record" && key in found ? `${found[key]},${offset}` : offset;
  const add = (group: string, topic: string, offset?: number, lag?: number | null) =>
    Object.assign(found, {
      [`commit ${group} ${topic}`]: `${offset}`,
      [`lag ${group} ${topic}`]: `${lag}`,
    });
  for (const group of consumerGroups)
    for (const { topic, offset, lag } of await admin.groups.lag(group))
      if (offset !== null) add(group, topic, offset, lag);
  for (const groupId of shareGroups) {
    const { groups } = await network.atCoordinator(groupId, (coordinator) =>
      coordinator.call("DescribeShareGroupOffsets", { groups: [{ groupId, topics: null }] }),
    );
    for (const { topicName, partitions } of groups[0]?.topics ?? [])
      add(groupId, topicName, partitions[0]?.startOffset, partitions[0]?.lag);
  }
  return found;
}

test("mirror: positions, commits and lag around unused offsets equal those in Kafka", async () => {
  await using stack = new AsyncDisposableStack();
  const folder = stack.adopt(scratchDir("positions"), removeScratchDir);
  const build = [
    needTool("go", "golang-go"),
    "build",
    "-gcflags=all=-N -l -dwarf=false",
    "-o",
    folder,
  ];
  await output(build, { cwd: join(import.meta.dir, "go_readers/positions") });
  const classes = await compileJava(join(import.meta.dir, "Positions.java"), kafkaLibs());
  const commands = [
    jvm(`${classes}:${kafkaLibs()}/*`, "Positions"),
    ["env", `PYTHONPATH=${pythonPath()}`, "python3", join(import.meta.dir, "positions.py")],
    [join(folder, "positions")],
  ];
  const options = {
    kafka: { "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1 },
    broker: { "share.coordinator.state.topic.num.partitions": 1 },
  };
  const start = async (kind: typeof node) => {
    const { address } = stack.adopt(await Server.start(options, kind), (each) => each.dispose());
    return { address, cluster: stack.use(new Cluster({ bootstrap: [address] })) };
  };
  const [kafka, pyralog] = await Promise.all([start(broker), start(node)]);
  const expected = await fill(kafka.cluster);
  const configs = {
    "share.auto.offset.reset": "earliest",
    "share.isolation.level": "read_committed",
  };
  for (const group of shareGroups) await kafka.cluster.admin.configure({ group }, configs);
  const sides = ["--topics", topics.join(), "--from", kafka.address, "-b", pyralog.address];
  const mirror = new RunningCli(["mirror", ...sides]);
  stack.defer(() => mirror.signal("SIGKILL"));
  await until("all topics are mirrored", () =>
    topics.every((topic) => mirror.err.includes(`mirroring ${topic}`)),
  );
  expect(await cli(["mirror", "promote", ...sides])).toMatchObject({ code: 0 });

  const read = async (
    { address, cluster }: typeof kafka,
    select = (all: typeof expected) => all,
  ) => {
    const readers = commands.map((command, i) => {
      const child = new Child({
        command: [...command, address, ...topics],
        logPath: join(folder, `${address}-${i}.log`),
      });
      return stack.adopt(child, () => child.kill("SIGKILL"));
    });
    const isDone = async () =>
      Bun.deepEquals(select(await observe(cluster, readers)), select(expected));
    // The comparison below shows what is missing.
    await until("the consumers have finished", isDone).catch(() => {});
    return select(await observe(cluster, readers));
  };
  const [source, copy] = await Promise.all([read(kafka, reliableInKafka), read(pyralog)]);
  expect({ source, copy }).toEqual({ source: reliableInKafka(expected), copy: expected });
}, 900_000);
