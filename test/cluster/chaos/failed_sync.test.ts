// A device fails a write for a moment, as a full thin pool does. The node exits and starts again without
// a reboot, so Linux's page cache still has the bytes that never reached the device. A later power cut
// must lose nothing that the node has acknowledged since.

import { expect, test } from "bun:test";
import { globSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { elementAt } from "../../../src/base/arrays.ts";
import { Client } from "../../../src/client/client.ts";
import { ExitCode } from "../../../src/server/process/exit.ts";
import { cloudLimits, failingText } from "../../harness/disks/throttled_device.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import type { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { Volume } from "./volume.ts";

/** Has blocks that no other record shares, each of which the device rejects. */
const large = failingText.repeat(10_000);

function clientOf(servers: readonly Server[]): Client {
  return new Client({ bootstrap: servers.map(({ address }) => address) });
}

function hasLargeRecord({ dataDir }: Server): boolean {
  const segments = globSync(join(dataDir, "log", "*.seg"));
  return segments.some((path) => readFileSync(path).includes(large));
}

/** Returns once every node has three records. The first node's `volume` fails for the second record. */
async function writeThroughFailure(servers: readonly Server[], volume: Volume) {
  await using client = clientOf(servers);
  await client.admin.createTopic({ name: "orders", partitions: 1 });
  const orders = client.topic("orders");
  await orders.send("before");
  volume.setFailing(true);
  const retried = orders.send(large);
  const server = elementAt(servers, 0);
  expect(await server.exited).toBe(ExitCode.diskFailed);
  volume.setFailing(false);
  await server.start();
  await retried;
  await orders.send("after");
  await until("every replica is in sync", async () => {
    return (await client.admin.health()).reasons.length === 0;
  });
}

test.each([1, 3])(
  "chaos: a restart after a failed sync acknowledges only what is on disk (%d nodes)",
  async (count) => {
    const volumes = Array.from(
      { length: count },
      () => new Volume("ext4", "1G", tmpdir(), cloudLimits),
    );
    const cluster = await Cluster.start(count, {
      dataDirOf: (id) => join(elementAt(volumes, id - 1).path, "data"),
      // A direct write leaves nothing in the page cache.
      node: { "storage.io": "buffered", "replication.replication_factor": count },
    });
    const servers = [...cluster.servers.values()];
    try {
      await writeThroughFailure(servers, elementAt(volumes, 0));
      await Promise.all(servers.map((server) => server.kill9()));
      for (const volume of volumes) {
        volume.cutPower("everything");
        await volume.remount();
      }
      // A replica that was in sync counts toward quorums, so the others' copies are no excuse.
      expect(servers.map(hasLargeRecord)).toEqual(servers.map(() => true));
      for (const server of servers) await server.launch();
      await cluster.whenReady();

      await using client = clientOf(servers);
      const values: unknown[] = [];
      const collect = ({ value }: { value: unknown }) => void values.push(value);
      await client.topic("orders").consume("check", collect, { untilEnd: true });
      expect(values.map((value) => (value === large ? "large" : value))).toEqual([
        "before",
        "large",
        "after",
      ]);
    } finally {
      await cluster.dispose();
      for (const volume of volumes) volume.dispose();
    }
  },
  120_000,
);
