// A compacted table takes transactional updates and deletes on disks that are 70% full, and must equal
// the model.
//
// No cleaner keeps up with an unlimited rate. In the planned minutes, the producer writes as many updates
// as there are keys. It slows to a twentieth while a partition's backlog exceeds a sixth of its keys.

import { equal, ok } from "node:assert";
import { statfsSync } from "node:fs";
import type { Client } from "../../../../src/client/client.ts";
import { Table } from "../../../harness/kafka/table.ts";
import { run } from "../../../harness/tools/tools.ts";
import { deadlineMs, waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";
import { waitForMarkers } from "./topics.ts";

const topic = "large-table";
const partitions = 4;

function usedShare(mount: string): number {
  const { bavail, blocks } = statfsSync(mount);
  return 1 - bavail / blocks;
}

function fillDisk(mount: string): void {
  const { blocks, bsize } = statfsSync(mount);
  const bytes = Math.floor((0.7 - usedShare(mount)) * blocks * bsize);
  if (bytes > 0) run(["fallocate", "-l", `${bytes}`, "ballast"], mount);
}

async function verify(client: Client, table: Table): Promise<number> {
  const found = new Uint32Array(table.versions.length);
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

export async function startLargeTable({
  access,
  members,
  plan,
  tasks,
}: Fixture): Promise<Workload> {
  const tableBytes = (plan.sizes.megabytes ?? 40) * 1e6;
  const keys = partitions * Math.ceil((plan.sizes.keys ?? 100_000) / partitions);
  const valueBytes = Math.max(24, Math.round(tableBytes / keys) - 18);
  const mounts = members.all.map(({ volume }) => volume.path);
  const client = access.client("admin");
  const configs = {
    "cleanup.policy": "compact",
    "segment.bytes": `${Math.max(2 ** 20, Math.round(tableBytes / partitions / 50))}`,
    "delete.retention.ms": `${deadlineMs}`,
  };
  await client.admin.createTopic({ name: topic, partitions, replicas: 3, configs });
  const table = new Table(access.network(), { topic, partitions, keys, valueBytes });
  const cleanOffsets = new Float64Array(partitions);
  await table.load();
  // With the default ratio of 0.5, the log would grow to twice the table.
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
  await waitFor("the loaded table is compacted", refreshBacklog, 3 * deadlineMs);
  for (const mount of mounts) fillDisk(mount);

  const startMs = performance.now();
  const msPerUpdate = (60_000 * plan.minutes) / keys;
  let peak = 0;
  const stop = tasks.repeat("an update of the large table", 0, async () => {
    const before = table.records;
    await Bun.sleep(Math.max(0, startMs + (before - keys) * msPerUpdate - performance.now()));
    await table.update();
    const slowUntilMs = performance.now() + 20 * (table.records - before) * msPerUpdate;
    while (!hasSmallBacklog() && performance.now() < slowUntilMs && !(await refreshBacklog()))
      await Bun.sleep(1000);
    peak = Math.max(peak, ...mounts.map(usedShare));
  });
  return {
    topics: [topic],
    waitForProgress: () => waitForGrowth("the large table changes", () => [table.transactions]),
    async finish() {
      await stop();
      await waitForMarkers(client, topic);
      const count = await verify(client, table);
      const updates = table.records - keys;
      ok(count < keys + updates * 0.8, `${count} records are left, so compaction did not keep up`);
      return `${keys} keys took ${updates} updates and equal the model; ${count} records are left, and the fullest disk reached ${Math.round(100 * peak)}%`;
    },
  };
}
