// Runs Apache Iceberg's sink connector with the configuration in the Connect guide.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { Client } from "../../../src/client/client.ts";
import { Child, removeScratchDir, scratchDir, waitUntil } from "../../harness/process/child.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { mavenLibs } from "../../harness/tools/kafka_jars.ts";
import { root } from "../../harness/tools/tools.ts";
import { java } from "./applications.ts";

const icebergVersion = "1.12.0";
/** The sink needs the class AppInfoParser, which Kafka 4.4 has moved. */
const connectVersion = "4.3.1";
const deadlineMs = 180_000;

/** Of the latest snapshot. The files are missing before the first commit, and briefly during each. */
async function countRows(table: string): Promise<number> {
  const version = await Bun.file(`${table}/metadata/version-hint.text`)
    .text()
    .catch(() => null);
  if (version === null) return 0;
  const { snapshots } = await Bun.file(`${table}/metadata/v${version}.metadata.json`).json();
  return Number(snapshots.at(-1)?.summary["total-records"] ?? 0);
}

test("iceberg: the sink's table has each of 100,000 records once after node kills", async () => {
  const libs = mavenLibs(`iceberg-${icebergVersion}-${connectVersion}`, [
    ["org.apache.iceberg", "iceberg-kafka-connect", icebergVersion],
    ["org.apache.iceberg", "iceberg-parquet", icebergVersion],
    ["org.apache.iceberg", "iceberg-orc", icebergVersion],
    ["org.apache.hadoop", "hadoop-client-runtime", "3.5.0"],
    ["org.apache.kafka", "connect-runtime", connectVersion],
    ["org.slf4j", "slf4j-simple", "2.0.20"],
  ]);
  const command = await java("IcebergApp", libs);
  await using stack = new AsyncDisposableStack();
  const folder = stack.adopt(scratchDir("iceberg"), removeScratchDir);
  const table = join(folder, "shop/orders");
  const cluster = stack.adopt(await Cluster.start(3), (each) => each.dispose());
  const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
  const client = stack.use(new Client({ bootstrap, retryMs: deadlineMs }));
  await client.admin.createTopic({ name: "orders", partitions: 6 });
  await client.admin.createTopic({ name: "control-iceberg" });
  const guide = await Bun.file(join(root, "docs/clients/connect_and_streams.md")).text();
  const connector = JSON.stringify({
    ...JSON.parse(/```json\n(.*?)```/s.exec(guide)?.[1] ?? ""),
    "iceberg.catalog.warehouse": folder,
    "iceberg.kafka.bootstrap.servers": bootstrap.join(),
    "iceberg.control.commit.interval-ms": "2000",
  });
  const worker = stack.adopt(
    new Child({
      command: [...command, "sink", bootstrap.join(), connector],
      cwd: folder,
      logPath: join(folder, "connect.log"),
    }),
    (each) => each.kill("SIGKILL"),
  );

  const producer = client.producer();
  const expected: string[] = [];
  const feed = async (count: number) => {
    for (let sent = 0; sent < count; sent += 500) {
      const rows = Array.from({ length: 500 }, (_, i) => ({
        id: expected.length + i,
        customer: `c${i}`,
      }));
      expected.push(...rows.map(({ id, customer }) => `${id} ${customer}`));
      await Promise.all(
        rows.map((row) =>
          producer.send({ topic: "orders", key: row.customer, value: JSON.stringify(row) }),
        ),
      );
      // Spreads the records over several of the sink's commits.
      await Bun.sleep(100);
    }
  };
  const catchUp = () =>
    waitUntil(
      `the table has ${expected.length} rows`,
      worker,
      deadlineMs,
      async () => (await countRows(table)) >= expected.length || void (await Bun.sleep(250)),
    );
  await feed(10_000);
  await catchUp();
  // Killing every node in turn is certain to hit each leader and coordinator.
  for (const server of cluster.servers.values()) {
    await feed(10_000);
    await Promise.all([server.kill9(), feed(10_000)]);
    await catchUp();
    await Promise.all([server.start(), feed(10_000)]);
    await catchUp();
  }
  await worker.stop();
  const rows = (await Bun.$`${command} read ${table}`.cwd(folder).text()).trimEnd().split("\n");
  expect(rows).toHaveLength(100_000);
  expect(rows.sort()).toEqual(expected.sort());
}, 900_000);
