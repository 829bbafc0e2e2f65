// Java and librdkafka consumers take a group from the classic protocol to KIP-848 and back, on three
// nodes and across the loss of the coordinator.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { Client } from "../../../src/client/client.ts";
import { Child, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli } from "../../harness/process/cli.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { confluentPackage } from "../../harness/tools/confluent.ts";
import { kafkaLibs } from "../../harness/tools/kafka_jars.ts";
import { needJava, needTool, shortRunJavaFlags } from "../../harness/tools/tools.ts";
import { until } from "../../harness/until.ts";

const group = "billing";
const topic = "orders";
const partitions = 6;
const waitMs = 180_000;

test("group migration: Java and librdkafka read each record once through an upgrade, a failover and a downgrade", async () => {
  await using cleanup = new AsyncDisposableStack();
  const folder = cleanup.adopt(scratchDir("migration"), removeScratchDir);
  const cluster = await Cluster.start(3, {
    node: {
      "server.http_addr": "127.0.0.1:0",
      "kafka.offsets_topic_num_partitions": 1,
      "kafka.group_initial_rebalance_delay_ms": 0,
      "kafka.group_consumer_heartbeat_interval_ms": 500,
      "kafka.group_consumer_min_heartbeat_interval_ms": 500,
    },
  });
  cleanup.defer(() => cluster.dispose());
  const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
  const client = cleanup.adopt(new Client({ bootstrap, retryMs: waitMs }), (each) => each.close());
  await client.admin.createTopic({ name: topic, partitions, replicas: 3 });

  const { home, libraryPath } = confluentPackage();
  const spawn = (...command: string[]): Child => {
    const child = new Child({
      command,
      logPath: join(folder, crypto.randomUUID()),
      env: { LD_LIBRARY_PATH: libraryPath },
    });
    return cleanup.adopt(child, () => child.kill("SIGKILL"));
  };
  const java = [
    needJava(),
    ...shortRunJavaFlags,
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
    "-cp",
    `${kafkaLibs()}/*`,
  ];
  const tool = (name: string, args: string) =>
    spawn(
      ...java,
      `org.apache.kafka.tools.consumer.${name}`,
      "--bootstrap-server",
      bootstrap.join(),
      ...args.split(" "),
    );
  const javaMember = (...properties: string[]) =>
    tool(
      "ConsoleConsumer",
      [
        `--topic ${topic} --group ${group} --from-beginning`,
        "auto.commit.interval.ms=200",
        ...properties,
      ].join(" --command-property "),
    );

  const members: Child[] = [];
  const sent: string[] = [];
  const expectConsuming = async (type: string, size: number): Promise<void> => {
    const { groups } = client.admin;
    await until(
      `a stable ${type} group of ${size}`,
      async () => {
        await Bun.sleep(200);
        const found = await groups.describe(group).catch(() => null);
        return (
          found?.type === type &&
          found.state === "Stable" &&
          found.members.length === size &&
          found.members.every(({ assigned }) => assigned.length === partitions / size)
        );
      },
      waitMs,
    );
    const producer = client.producer();
    for (let partition = 0; partition < partitions; partition += 1) {
      const value = `record-${sent.length}`;
      sent.push(value);
      await producer.send({ topic, partition, value });
    }
    await producer.close();
    await until(
      "committed offsets",
      async () => (await groups.lag(group)).every(({ lag }) => lag === 0),
      waitMs,
    );
    const received = () => members.flatMap((member) => member.log().match(/record-\d+/g) ?? []);
    await until("the consumers' output", () => received().length >= sent.length, waitMs);
    expect(received().sort()).toEqual(sent.toSorted());
  };

  members.push(
    javaMember(
      "group.protocol=classic",
      "heartbeat.interval.ms=500",
      "partition.assignment.strategy=org.apache.kafka.clients.consumer.CooperativeStickyAssignor",
    ),
  );
  await expectConsuming("classic", 1);
  members.push(
    javaMember("group.protocol=consumer"),
    spawn(
      needTool("node", "nodejs"),
      join(import.meta.dir, "group_member.cjs"),
      home,
      bootstrap.join(),
      group,
      "^ord.*",
    ),
  );
  await expectConsuming("consumer", 3);

  const described = tool(
    "group.ConsumerGroupCommand",
    `--describe --state --group ${group} --timeout ${waitMs}`,
  );
  await described.exited;
  expect(described.log()).toMatch(/uniform\s+Stable\s+3/);

  const before = await client.admin.groups.describe(group);
  const coordinator = (await client.admin.topic("__consumer_offsets")).partitions[0]?.leader ?? -1;
  const survivor = cluster.server((coordinator % 3) + 1);
  const [, http] = /HTTP\s+(http:\S+)/.exec(survivor.log()) ?? [];
  expect(await (await fetch(`${http}/v1/groups/${group}`)).json()).toMatchObject(before);
  const printed = await cli(["group", "describe", group, "-b", survivor.address, "-o", "table"]);
  expect(printed.err).toContain(`3 members · lag 0 · caught up · uniform · epoch ${before.epoch}`);

  process.kill(cluster.server(coordinator).pid, "SIGKILL");
  await expectConsuming("consumer", 3);
  expect((await client.admin.groups.describe(group)).epoch).toBe(before.epoch);

  await Promise.all(members.slice(1).map((member) => member.stop(waitMs)));
  await expectConsuming("classic", 1);
}, 600_000);
