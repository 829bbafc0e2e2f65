// `bun run golden` writes VERSION.tar.zst: the data directories of three nodes, their bucket, and the
// state that clients saw. Run it once per release. Never replace the file of a published release.

import "./future_clock.ts";
import { existsSync, mkdirSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../../package.json" with { type: "json" };
import { assert } from "../../../src/base/assert.ts";
import { scratchDir } from "../../harness/process/child.ts";
import { until } from "../../harness/until.ts";
import { type Expected, GoldenCluster, peerHost, user, writeArchive } from "./golden_cluster.ts";
import * as workload from "./workload.ts";

async function writeCluster(folder: string): Promise<Expected> {
  const startedAt = Date.now();
  const list = (path: string) => readdirSync(join(folder, path), { recursive: true }).join();
  mkdirSync(join(folder, "bucket"));
  process.env["BUN_OPTIONS"] = `--preload=${join(import.meta.dir, "future_clock.ts")}`;
  await using cluster = await GoldenCluster.start(folder, {
    peerHost,
    settingsOf: (id) => (id === workload.machineId ? workload.machineSettings(peerHost) : {}),
    node: {
      "storage.remote.upload_interval_ms": 1000,
      "storage.remote.snapshot_interval_ms": 1000,
      "kafka.log_cleaner_backoff_ms": 200,
      "kafka.log_retention_check_interval_ms": 500,
      "kafka.offsets_topic_num_partitions": 3,
      "kafka.transaction_state_log_num_partitions": 3,
      "kafka.group_initial_rebalance_delay_ms": 0,
    },
  });
  const isCurrent = cluster.nodes.hasLogged(`Pyralog ${version} `);
  assert(isCurrent, "the nodes run this version");
  console.log("writing records, chunks and schemas");
  await workload.createTopics(cluster);
  await workload.writeRecords(cluster);
  await workload.writeStripes(cluster);
  await workload.writeChunks(cluster);
  await workload.writeManifest(cluster);
  await workload.writeLargeStripes(cluster);
  await workload.runCoordinators(cluster);
  await workload.mirrorTopic(cluster);
  await workload.registerSchemas(cluster);
  await workload.addUser(cluster, user.username);
  const link = Object(await cluster.http("POST", "/v1/topics/http/links", { allKeys: true })).path;
  console.log("filling segments and the metadata log");
  const producerId = await workload.rollSegments(cluster);
  await until("every node has a metadata snapshot", async () => {
    await workload.growMetadataLog(cluster);
    return [1, 2, 3].every((id) => list(`node-${id}/meta`).includes("snapshot"));
  });

  // From here on, metadata changes are only in the Raft journal.
  console.log("failing over, and leaving groups and a transaction open");
  await workload.addUser(cluster, "bob");
  await workload.changeTopics(cluster);
  await workload.pinNodeset(cluster);
  await workload.failOver(cluster);
  await workload.writeRecords(cluster);
  await workload.joinGroups(cluster);
  await workload.useQueue(cluster);
  await workload.useDeclaredQueues(cluster);
  await workload.useTrackedQueue(cluster);
  await workload.indexKeys(cluster);
  await workload.delayRecords(cluster);
  await workload.openTransaction(cluster);
  await cluster.produceOverHttp();
  const snapshots = list("bucket/snapshots");
  await cluster.client.admin.createTopic({ name: "empty" });
  await until("the bucket has a new snapshot", () => list("bucket/snapshots") !== snapshots);

  const state = await cluster.describe();
  const isAhead = state.transactions.every((each) => each.startedAt >= startedAt);
  assert(isAhead, "the nodes have loaded future_clock.ts");
  // Two directories are shut down cleanly, and one needs recovery.
  await Promise.all([1, 2].map((id) => cluster.nodes.server(id).stop()));
  return { state, producerId, link };
}

const output = join(import.meta.dir, `${version}.tar.zst`);
if (existsSync(output)) throw new Error(`${output} exists; delete it if ${version} is unpublished`);
const folder = scratchDir("golden");
await Bun.write(join(folder, "expected.json"), JSON.stringify(await writeCluster(folder), null, 1));
await writeArchive(folder, output);
