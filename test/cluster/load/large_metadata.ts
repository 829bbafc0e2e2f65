// Real nodes with the metadata of a large cluster. Two nodes join through the snapshot, and then all
// three write a new one. It fails if the snapshot reaches 100 MB, or if a late heartbeat gets a node
// fenced or the controller replaced, at the default timeouts. They are doubled if the nodes must share
// cores, because a control thread then waits for a core three times as long as it runs.
//
//   bun test/cluster/load/large_metadata.ts [--terabytes 1000] [--compacted 100000] [--tiered 10000]
//       [--heartbeat-ms 50]
//
// The partitions belong to a node that never starts, so their chunks need not exist. Every partition,
// also a compacted one, has as many entries in its remote log as the leader leaves there.

import { ok, strictEqual } from "node:assert";
import { readFileSync, rmSync } from "node:fs";
import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";
import type { MetadataRecord } from "../../../proto/records/metadata.ts";
import { memberId, nodeId, noTopicId, offset, partitionIndex } from "../../../src/base/ids.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { snapshotAfterBytes } from "../../../src/limits/limits.ts";
import { manifestLimits } from "../../../src/contracts/host/remote_tasks.ts";
import { emptyPrefix } from "../../../src/contracts/log/prefix.ts";
import { emptyRemoteLog, singleChunk } from "../../../src/contracts/log/remote_log.ts";
import { initialMetadata } from "../../../src/core/disaster_recovery/disaster_recovery.ts";
import { MetadataFixture } from "../../../src/core/metadata/fixture.ts";
import {
  type ClusterImage,
  featureLevelMax,
  type Topic,
} from "../../../src/core/metadata/metadata.ts";
import { loadConfig } from "../../../src/server/config/config.ts";
import { OfflineDirectory } from "../../../src/server/disaster_recovery/offline_directory.ts";
import { alterConfigs, topicResource } from "../../harness/kafka/apis.ts";
import { KafkaClient } from "../../harness/kafka/client.ts";
import { exitOnSignals, scratchDir } from "../../harness/process/child.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { until } from "../../harness/until.ts";

const snapshotBytesMax = 100e6;
const absentNode = nodeId(9);
const chunkBytes = 32 * 1024 * 1024;
const partitionsPerTopic = 1000;
const epochsPerPartition = 20;
const timeoutMs = 600_000;

/** Gives each partition a history of epochs, a prefix and `chunkCount` chunks in the bucket. */
function addHistory(image: ClusterImage, topic: Topic, chunkCount: number): void {
  const apply = (record: MetadataRecord) =>
    strictEqual(image.apply(record, image.index + 1), "applied");
  const topicId = topic.id;
  const now = Date.now();
  const end = Math.max(chunkCount, epochsPerPartition) * 1000;
  const incarnation = image.nodeOf(absentNode)?.incarnation ?? 0;
  const indexes = Array.from(topic.slots.keys(), partitionIndex);
  for (let epoch = 1; epoch <= epochsPerPartition; epoch += 1) {
    const bump = { epoch: image.asEpoch(epoch), incarnation, isTransactional: false };
    const partitions = indexes.map((partition) => ({
      ...bump,
      partition,
      end: offset((epoch * end) / epochsPerPartition),
    }));
    apply({ kind: "bumps", topics: [{ topicId, partitions }] });
  }
  const version = { epoch: epochsPerPartition, sequence: chunkCount };
  const chunk = { ...version, end, bytes: chunkBytes, overheadBytes: 200, maxTimestamp: now };
  const prefix = { ...emptyPrefix, version, end, chunks: [chunk], isRemote: !topic.compacts };
  const uploaded = {
    ...chunk,
    ...singleChunk,
    origin: 0,
    metadataIndex: image.index,
    uploadedAt: now,
  };
  const inline = Array.from({ length: manifestLimits.entriesMax - 1 }, (_, i) => ({
    ...uploaded,
    end: end - 1000 * i,
  })).reverse();
  const count = chunkCount - inline.length;
  const manifest = {
    ...uploaded,
    end: end - 1000 * inline.length,
    bytes: count * chunkBytes,
    level: 2,
    count,
    manifestBytes: 20_000,
  };
  const change = { ...emptyRemoteLog, version, from: 0, to: 0, chunks: [manifest, ...inline] };
  for (const partition of indexes) {
    apply({ kind: "prefix", topicId, partition, prefix });
    apply({ kind: "remote-log", topicId, partition, change });
  }
}

function buildImage(terabytes: number, compacted: number, tiered: number): ClusterImage {
  const fixture = new MetadataFixture({}, 0);
  fixture.start(absentNode, { featureLevelMax });
  const kinds = [
    ["compact", compacted, 2 * manifestLimits.entriesMax],
    ["delete", tiered, Math.ceil((terabytes * 1e12) / chunkBytes / tiered)],
  ] as const;
  for (const [policy, total, chunkCount] of kinds)
    for (let first = 0; first < total; first += partitionsPerTopic) {
      const name = `${policy}-${first}`;
      fixture.create(name, Math.min(partitionsPerTopic, total - first), {
        "cleanup.policy": policy,
      });
      const topic = fixture.image.topicByName(name);
      ok(topic !== undefined, `${name} was not created`);
      addHistory(fixture.image, topic, chunkCount);
    }
  return fixture.image;
}

/** Replaces a data directory. Returns the size of its snapshot. */
async function install(dataDir: string, image: ClusterImage): Promise<number> {
  rmSync(dataDir, { recursive: true });
  const set = [`storage.segment_max_size=${16 * 1024 * 1024}`];
  const readFile = (path: string) => readFileSync(path, "utf8");
  const config = loadConfig({ file: null, set, env: {}, readFile, warn: console.error });
  const directory = new OfflineDirectory(config, dataDir, "write");
  const { clusterId, diskId } = directory.opened;
  image.apply({ kind: "cluster", clusterId }, image.index + 1);
  const { index, snapshot, batches } = initialMetadata(image, memberId(diskId), Date.now());
  await directory.meta.writeSnapshot(index, snapshot);
  await directory.meta.append(noTopicId, partitionIndex(0), batches);
  ok(directory.close());
  return snapshot.length;
}

/** Changes one config until the metadata log has grown by `bytes`. */
async function growLog(address: string, bytes: number): Promise<void> {
  const client = await KafkaClient.connect(address);
  const value = "0:1,".repeat(8000);
  for (let written = 0; written < bytes; written += value.length) {
    const change = [
      "leader.replication.throttled.replicas",
      "set",
      `${value}0:${written}`,
    ] as const;
    const { error, message } = await alterConfigs(client.connection, topicResource, "compact-0", [
      change,
    ]);
    if (error === ErrorCode.THROTTLING_QUOTA_EXCEEDED) {
      written -= value.length;
      await Bun.sleep(100);
    } else strictEqual(error, 0, message ?? "");
  }
  client.close();
}

exitOnSignals();
const { values } = parseArgs({
  options: {
    terabytes: { type: "string", default: "1000" },
    compacted: { type: "string", default: "100000" },
    tiered: { type: "string", default: "10000" },
    "heartbeat-ms": { type: "string", default: availableParallelism() < 3 ? "100" : "50" },
  },
});
const heartbeatMs = Number(values["heartbeat-ms"]);
const cluster = await Cluster.start(1, {
  node: {
    "raft.heartbeat_interval_ms": heartbeatMs,
    "raft.election_timeout_ms": 10 * heartbeatMs,
    "server.http_addr": "127.0.0.1:0",
    "storage.remote.url": `file://${scratchDir("bucket")}`,
    "storage.remote.snapshot_interval_ms": 5000,
  },
});
try {
  const first = cluster.server(1);
  await first.stop();
  const image = buildImage(
    Number(values.terabytes),
    Number(values.compacted),
    Number(values.tiered),
  );
  const size = await install(first.dataDir, image);
  console.log(`${image.partitionCount} partitions: the snapshot has ${(size / 1e6).toFixed(1)} MB`);
  ok(size < snapshotBytesMax);
  await first.start();
  // A node serves nothing while it applies its snapshot, so a fence for that costs nothing (ADR 85).
  const whileLoading = new Set<string>();
  for (const id of [2, 3]) {
    const startMs = performance.now();
    await (await cluster.add(id)).whenReady();
    for (const line of first.log().split("\n"))
      if (line.includes(`"node":${id},"reason":"data thread stalled"`)) whileLoading.add(line);
    console.log(`node ${id} joined in ${((performance.now() - startMs) / 1000).toFixed(1)} s`);
  }
  await growLog(first.address, Math.max(snapshotAfterBytes, size / 2) + 1e6);
  const servers = [...cluster.servers.values()];
  await until(
    "every node has written a snapshot",
    () => servers.every((each) => each.log().includes('"event":"snapshot"')),
    timeoutMs,
  );
  for (const id of cluster.servers.keys()) {
    const lag = (await cluster.metrics(id)).get('pyralog_loop_lag_seconds_max{thread="control"}');
    console.log(`node ${id}: the control thread was at most ${lag?.toFixed(3)} s late`);
  }
  const lines = servers.flatMap((each) => each.log().split("\n"));
  const late = lines.filter(
    (line) =>
      line.includes('"node-fenced"') &&
      !line.includes(`"node":${absentNode},`) &&
      !whileLoading.has(line),
  );
  strictEqual(late.join("\n"), "", "a heartbeat was late");
  strictEqual(
    lines.filter((line) => line.includes('"raft-leader"')).length,
    1,
    "the controller changed",
  );
  ok(!cluster.hasLogged("remote-storage-failed"), "the snapshot was not uploaded");
  console.log("every node wrote a snapshot, and no heartbeat was late");
} finally {
  await cluster.dispose();
}
