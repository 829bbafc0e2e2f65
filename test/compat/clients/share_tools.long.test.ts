// Kafka's own share group tools on three nodes, across the loss of the coordinator.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { Client } from "../../../src/client/client.ts";
import { Child, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { kafkaLibs } from "../../harness/tools/kafka_jars.ts";
import { needJava, shortRunJavaFlags } from "../../harness/tools/tools.ts";
import { until } from "../../harness/until.ts";

const group = "workers";
const topic = "jobs";
const partitions = 3;
const waitMs = 120_000;

test("share groups: Kafka's tools consume, reject, describe, reset and delete", async () => {
  await using cleanup = new AsyncDisposableStack();
  const folder = cleanup.adopt(scratchDir("share-tools"), removeScratchDir);
  const cluster = await Cluster.start(3, { node: { "kafka.offsets_topic_num_partitions": 1 } });
  cleanup.defer(() => cluster.dispose());
  const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
  const client = cleanup.adopt(new Client({ bootstrap, retryMs: waitMs }), (each) => each.close());
  await client.admin.createTopic({ name: topic, partitions, replicas: 3 });
  await client.admin.createTopic({
    name: "dlq.jobs",
    partitions: 1,
    replicas: 3,
    configs: { "errors.deadletterqueue.group.enable": "true" },
  });
  const start = (name: string, args: string): Child => {
    const command = [
      needJava(),
      ...shortRunJavaFlags,
      "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
      "-cp",
      `${kafkaLibs()}/*`,
      `org.apache.kafka.tools.${name}`,
      ...`--bootstrap-server ${bootstrap.join()} ${args}`.split(" "),
    ];
    const child = new Child({ command, logPath: join(folder, crypto.randomUUID()) });
    return cleanup.adopt(child, () => child.kill("SIGKILL"));
  };
  const tool = async (name: string, args: string): Promise<string> => {
    const child = start(name, args);
    expect([await child.exited, child.log()]).toEqual([
      0,
      expect.not.stringMatching(/Error|Exception/),
    ]);
    return child.log();
  };
  const groups = (args: string) =>
    tool("consumer.group.ShareGroupCommand", `${args} --timeout ${waitMs}`);
  const sent: string[] = [];
  const produce = async (): Promise<void> => {
    const producer = client.producer({ compression: "zstd" });
    const values = Array.from({ length: 300 }, (_, i) => `job-${sent.length + i}`);
    sent.push(...values);
    await Promise.all(
      values.map((value, i) => producer.send({ topic, partition: i % partitions, value })),
    );
    await producer.close();
  };
  const jobsIn = (text: string) => [...new Set(text.match(/job-\d+/g) ?? [])].sort();
  const reset = `--reset-offsets --group ${group} --topic ${topic} --to-earliest --execute`;

  await produce();
  await groups(reset);
  const consume = `--topic ${topic} --group ${group}`;
  const consumer = start("consumer.ConsoleShareConsumer", consume);
  await until("the first jobs", () => jobsIn(consumer.log()).length === sent.length, waitMs);
  expect(await groups(`--describe --members --group ${group}`)).toMatch(/workers .* jobs:0,1,2/);

  const coordinator = (await client.admin.topic("__consumer_offsets")).partitions[0]?.leader ?? -1;
  await cluster.server(coordinator).kill9();
  await produce();
  await until("the other jobs", () => jobsIn(consumer.log()).length === sent.length, waitMs);
  await cluster.server(coordinator).start();
  await consumer.stop(waitMs);
  // The consumer learns of the new coordinator only from its next heartbeat. If it stops before that,
  // it sends its leave request to the restarted node, and stays a member until its session expires.
  const members = () => groups(`--describe --members --group ${group}`);
  await until("the group is empty", async () => /no active members/.test(await members()), waitMs);
  const offsets = await groups(`--describe --group ${group}`);
  expect(offsets.match(/workers\s+jobs\s+\d\s+200\s+0/g)).toHaveLength(partitions);

  await groups(reset);
  const verified = await tool(
    "VerifiableShareConsumer",
    `--topic ${topic} --group-id ${group} --max-messages 600 --acknowledgement-mode sync`,
  );
  expect(verified).toContain('"success":true');
  expect(verified).not.toContain('"success":false');

  await groups(reset);
  await client.admin.configure(
    { group },
    {
      "errors.deadletterqueue.topic.name": "dlq.jobs",
      "errors.deadletterqueue.copy.record.enable": "true",
    },
  );
  await tool("consumer.ConsoleShareConsumer", `${consume} --reject --max-messages 600`);
  const letters = await tool(
    "consumer.ConsoleConsumer",
    "--topic dlq.jobs --from-beginning --max-messages 600",
  );
  expect(jobsIn(letters)).toEqual(sent.toSorted());

  expect(await groups("--list")).toContain(group);
  await groups(`--delete-offsets --group ${group} --topic ${topic}`);
  expect(await groups(`--delete --group ${group}`)).toContain("was successful");
}, 600_000);
