// A compacted table on three nodes whose disks are 70% full takes transactional updates and deletes,
// while one node after another is killed. No disk may fill up, and the table must equal the model.
// Needs root, to mount an ext4 image of 1.8 times the table's size for each node.
//
// No cleaner keeps up with an unlimited rate. The producer writes at most as many updates as there are
// keys, and at a twentieth of that rate while a partition's backlog exceeds a sixth of its keys.
//
//   bun test/chaos/large_table.ts [--megabytes 5000] [--keys 20000000] [--minutes 20] [--kill-seconds 45]

import { equal, ok } from "node:assert";
import { execFileSync } from "node:child_process";
import { statfsSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { elementAt } from "../../src/base/arrays.ts";
import { Client } from "../../src/client/client.ts";
import { openNetwork } from "../harness/kafka/transactional_producer.ts";
import { exitOnSignals } from "../harness/process/child.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { Table } from "../harness/kafka/table.ts";
import { needTool } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";
import { Volume } from "./volume.ts";

const { values } = parseArgs({
  options: {
    megabytes: { type: "string", default: "5000" },
    keys: { type: "string", default: "20000000" },
    minutes: { type: "string", default: "20" },
    "kill-seconds": { type: "string", default: "45" },
  },
});
const mebibyte = 1024 * 1024;
const nodeIds = [1, 2, 3];
const [topic, partitions] = ["table", 4];
const tableBytes = Number(values.megabytes) * 1e6;
const keys = partitions * Math.ceil(Number(values.keys) / partitions);
const valueBytes = Math.max(24, Math.round(tableBytes / keys) - 18);
const diskBytes = Math.ceil(Math.max(1.8 * tableBytes, 400e6));
const deadlineMs = 600_000;

function usedShare(mount: string): number {
  const { bavail, blocks } = statfsSync(mount);
  return 1 - bavail / blocks;
}

function fillDisk(mount: string): void {
  const { blocks, bsize } = statfsSync(mount);
  const bytes = Math.floor((0.7 - usedShare(mount)) * blocks * bsize);
  if (bytes > 0)
    execFileSync(needTool("fallocate", "util-linux"), ["-l", `${bytes}`, join(mount, "ballast")]);
}

async function verify(client: Client, table: Table): Promise<number> {
  const found = new Uint32Array(keys);
  let count = 0;
  const options = { untilEnd: true, isolation: "read_committed" } as const;
  for await (const { records } of client.consumer([{ topic }], options))
    for (const { key, value } of records) {
      const index = Number(Buffer.from(key ?? []).toString());
      const version = Number(
        /:(\d+) /.exec(Buffer.from(value ?? []).toString("latin1", 0, 24))?.[1] ?? 0,
      );
      ok(value === null || table.valueAt(index, version).equals(value), `key ${index} is altered`);
      found[index] = version;
      count += 1;
    }
  equal(
    found.findIndex((version, key) => version !== table.versions[key]),
    -1,
    "a key differs from the model",
  );
  return count;
}

async function run(cluster: Cluster, mounts: readonly string[]): Promise<string> {
  const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
  await using client = new Client({ bootstrap, retryMs: deadlineMs });
  await using cleanup = new AsyncDisposableStack();
  const network = cleanup.adopt(openNetwork(bootstrap, deadlineMs), (each) => each.close());
  const configs = {
    "cleanup.policy": "compact",
    "segment.bytes": `${Math.max(mebibyte, Math.round(tableBytes / partitions / 50))}`,
    "delete.retention.ms": `${deadlineMs}`,
  };
  await client.admin.createTopic({ name: topic, partitions, replicas: 3, configs });
  const table = new Table(network, { topic, partitions, keys, valueBytes });
  const cleanOffsets = new Float64Array(partitions);
  const report = (): void => {
    const disks = mounts.map((mount) => `${Math.round(100 * usedShare(mount))}%`).join(" ");
    console.log(
      `${Math.round(performance.now() / 1000)} s: ${table.records} records, compacted to ${cleanOffsets.join(" ")}, disks ${disks}`,
    );
  };
  cleanup.adopt(setInterval(report, 30_000), clearInterval);
  await table.load();
  // With the default ratio of 0.5, the log would grow to twice the table, here as in Kafka.
  await client.admin.configureTopic(topic, { "min.cleanable.dirty.ratio": "0.1" });
  const hasSmallBacklog = (): boolean => {
    const end = table.records / partitions + table.transactions;
    return end - Math.min(...cleanOffsets) <= keys / partitions / 6;
  };
  const refreshBacklog = async (): Promise<boolean> => {
    for (const { partition, firstDirtyOffset } of (await client.admin.storage(topic)).compaction)
      cleanOffsets[partition] = firstDirtyOffset;
    return hasSmallBacklog();
  };
  await until("the loaded table is compacted", refreshBacklog, 3 * deadlineMs);
  for (const mount of mounts) fillDisk(mount);
  console.log(`loaded ${keys} keys`);

  const checkLog = (id: number): void => {
    ok(cluster.server(id).running, `node ${id} exited by itself`);
    ok(
      !cluster.server(id).log().includes("disk-full"),
      `node ${id} rejected writes for lack of space`,
    );
  };
  const endMs = performance.now() + 60_000 * Number(values.minutes);
  let [kills, peak] = [0, 0];
  const kill = async (): Promise<void> => {
    const pauseMs = 1000 * Number(values["kill-seconds"]);
    for (; performance.now() + pauseMs < endMs; kills += 1) {
      await Bun.sleep(pauseMs);
      const id = (kills % nodeIds.length) + 1;
      checkLog(id);
      await cluster.server(id).kill9();
      await cluster.server(id).start();
    }
  };
  const update = async (): Promise<void> => {
    const startMs = performance.now();
    while (performance.now() < endMs) {
      const dueMs = startMs + ((table.records - keys) / keys) * (endMs - startMs);
      await Bun.sleep(Math.max(0, Math.min(dueMs, endMs) - performance.now()));
      const before = table.records;
      await table.update();
      const slowUntilMs =
        performance.now() + (20 * (table.records - before) * (endMs - startMs)) / keys;
      while (!hasSmallBacklog() && performance.now() < slowUntilMs && !(await refreshBacklog()))
        await Bun.sleep(1000);
      peak = Math.max(peak, ...mounts.map(usedShare));
    }
  };
  await Promise.all([kill(), update()]);
  const count = await verify(client, table);
  for (const id of nodeIds) checkLog(id);
  const updates = table.records - keys;
  ok(count < keys + updates * 0.8, `${count} records are left, so compaction did not keep up`);
  return `${keys} keys took ${updates} updates under ${kills} kills and equal the model; ${count} records are left, and the fullest disk reached ${Math.round(100 * peak)}%`;
}

exitOnSignals();
const mounts = nodeIds.map(() => new Volume("ext4", `${diskBytes}`).path);
const segmentMebibytes = Math.min(256, Math.max(16, Math.floor(diskBytes / 30 / mebibyte)));
const cluster = await Cluster.start(nodeIds.length, {
  node: {
    "storage.segment_max_size": segmentMebibytes * mebibyte,
    "kafka.log_cleaner_backoff_ms": 1000,
  },
  dataDirOf: (id) => join(elementAt(mounts, id - 1), "data"),
});
try {
  console.log(await run(cluster, mounts));
} catch (error) {
  for (const [id, server] of cluster.servers) console.error(`node ${id}:\n${server.logTail()}`);
  throw error;
} finally {
  await cluster.dispose();
}
