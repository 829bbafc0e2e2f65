// Invariants of tiered storage. In runs with a bucket, the other workloads' topics may be tiered.
//
//   S1  Reads do not depend on location. The workloads' own models check that.
//   S2  At any moment, the newest snapshot restores a committed prefix of each tiered partition.
//   S3  After the faults, everything is uploaded and all garbage is deleted.
//   S4  After the faults, the metadata has few entries for each partition, and manifests have the rest.
//   S5  A commit lists few entries, however large the compacted prefix that it uploads.
//   S6  No fault makes a cluster take its own claim for a foreign one. error_logs.ts checks that.
//   S7  is in restorable.ts.

import type { Slot } from "../../../src/base/ids.ts";
import { ClusterImage } from "../../../src/core/metadata/metadata.ts";
import { decodeManifest } from "../../../src/server/background/tiered_storage/manifests.ts";
import { localEndOf } from "../../../src/contracts/log/prefix.ts";
import { isManifest, type RemoteChunk } from "../../../src/contracts/log/remote_log.ts";
import { objectKey, objectOf } from "../../../src/contracts/host/remote_tasks.ts";
import { IsolationLevel } from "../../../src/wire/markers.ts";
import { readMetadata } from "../../../src/wire/metadata_records.ts";
import { Client } from "../client.ts";
import { slotsOf } from "../outage.ts";
import { remoteSettings } from "../parameters.ts";
import { Scenario, type Task } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";
import { verifyPrefix, verifyScan } from "./compaction.ts";
import type { PartitionModel } from "./topic_model.ts";
import { transactionalLogs } from "./transactions.ts";

export function checkRemoteStorage(scenario: Scenario): Checker {
  const { cluster, random, parameters } = scenario;
  const { bucket, clock, image } = cluster;
  if (parameters.bucket === 0) return {};
  bucket.latencyMs = () => 1 + random.below(parameters.networkMsMax);
  const disasterAt = (parameters.durationMs * (5 + random.below(10))) / 10;
  let survivingObjects: typeof bucket.objects | null = null;
  let newest = { key: "", listed: [] as string[] };
  const indexOf = (key: string): number => Number.parseInt(key.split("/")[2] ?? "0", 10);

  bucket.onChange = () => {
    const key = bucket.keys("snapshots/").reduce((a, b) => (indexOf(b) > indexOf(a) ? b : a), "");
    if (indexOf(key) < indexOf(newest.key)) fail("S2: the newest snapshot was deleted");
    const bytes = bucket.objects.get(key);
    if (bytes === undefined) return;
    if (key !== newest.key) {
      const snapshot = new ClusterImage(image.settings);
      readMetadata(bytes, (record, index) => snapshot.apply(record, index));
      newest = { key, listed: [...committedObjects(snapshot, bucket.objects)] };
    }
    for (const object of newest.listed)
      if (!bucket.objects.has(object)) fail(`S2: ${key} lists ${object}, which is missing`);
    if (clock.now >= disasterAt) survivingObjects ??= new Map(bucket.objects);
  };

  /** The last record that is not a claim. Those never stop. */
  let changedIndex = 0;
  cluster.observers.push({
    onCommitted(_node, batches, _index, isSnapshot) {
      if (isSnapshot) return;
      readMetadata(batches, (record, index) => {
        if (record.kind !== "bucket-claim") changedIndex = Math.max(changedIndex, index);
        if (record.kind !== "remote-log") return;
        const { chunks } = record.change;
        if (chunks.length > remoteSettings.manifests.fanout + 1)
          fail(`S5: a commit lists ${chunks.length} entries`);
        if (chunks.length > 1 && chunks.some(isManifest)) scenario.count("foldedUploads");
      });
    },
  });

  function* verify(): Task {
    watchProgress(scenario);
    yield* scenario.waitFor(() =>
      indexOf(newest.key) >= changedIndex
        ? findUnfinishedWork(scenario)
        : "S3: the snapshot is stale",
    );
    scenario.count("remoteObjects", newest.listed.length);
    for (const topic of image.topics())
      for (const slot of topic.partitionSlots())
        scenario.count("manifestLevels", image.remoteLogOf(slot).chunks[0]?.level ?? 0);
    for (const { process } of cluster.nodes)
      scenario.count(
        "remoteReadBytes",
        process?.data.node.broker.partitions.remote.io.stats.readBytes ?? 0,
      );
    const quiet = {
      nodes: 1,
      coordinators: 0,
      replicationFactor: 1,
      writeQuorum: 1,
      networkMsMax: 1,
      diskMsMax: 1,
    };
    const restored = new Scenario({ ...parameters, ...quiet }, random, scenario.trace);
    restored.cluster.bucket.objects = survivingObjects ?? new Map(bucket.objects);
    restored.spawn("S2: restore", restore(scenario, restored));
    restored.finishTasks();
  }
  return { verify: () => scenario.spawn("remote storage", verify()) };
}

/**
 * A backlog is uploaded in scaled-down chunks, and each compaction pass over it replaces the uploaded
 * prefix. Both make new garbage. And a cleanup is slow, because it walks a partition's manifests again
 * for each scaled-down window of keys. The first cleanup that starts after such a step may rely on an
 * older snapshot, so two count as progress.
 */
function watchProgress(scenario: Scenario): void {
  const { image, bucket, observers } = scenario.cluster;
  const compacted = new Map<Slot, number>();
  const uploaded = new Map<Slot, number>();
  let cleanupCount = 0;
  const advance = (reached: Map<Slot, number>, slot: Slot, end: number): void => {
    if (end <= (reached.get(slot) ?? 0)) return;
    reached.set(slot, end);
    cleanupCount = 0;
    scenario.onProgress("remote storage");
  };
  observers.push({
    onCommitted() {
      for (const slot of slotsOf(scenario)) {
        if (image.slotTopic(slot)?.compacts) advance(compacted, slot, image.prefixOf(slot).end);
        advance(uploaded, slot, image.remoteEndOf(slot));
      }
    },
  });
  bucket.onList = (prefix, cursor) => {
    if (!prefix.startsWith("chunks/")) return;
    if (cursor === null) cleanupCount += 1;
    if (cleanupCount <= 2) scenario.onProgress("remote storage");
  };
}

function committedObjects(image: ClusterImage, objects: ReadonlyMap<string, Uint8Array>) {
  return new Set(
    committedEntries(image, objects).map(({ slot, entry }) =>
      objectKey(objectOf(image.remoteRangeOf(slot), entry)),
    ),
  );
}

/**
 * Returns each chunk and manifest with the offsets [from, end) for which it counts. Shares only the
 * decoder with the code under test. A missing manifest is listed without contents.
 */
export function committedEntries(image: ClusterImage, objects: ReadonlyMap<string, Uint8Array>) {
  const all: { slot: Slot; entry: RemoteChunk; from: number; end: number }[] = [];
  for (const topic of image.topics())
    for (const slot of topic.partitionSlots()) {
      const range = image.remoteRangeOf(slot);
      const visit = (
        entries: readonly RemoteChunk[],
        start: number,
        limit: number,
        origin: number,
      ) => {
        let from = start;
        for (const stored of entries) {
          if (stored.end <= from || from >= limit) continue;
          const entry = { ...stored, origin: stored.origin || origin };
          const object = objectOf(range, entry);
          const end = Math.min(limit, entry.end);
          const bytes = objects.get(objectKey(object));
          all.push({ slot, entry, from, end });
          if (entry.level > 0 && bytes !== undefined)
            visit(decodeManifest(object, bytes), from, end, entry.origin);
          from = entry.end;
        }
        if (limit < Infinity && from < limit)
          fail(`S2: a manifest of ${topic.name} lacks offset ${from}`);
      };
      visit(range.chunks, range.from, Infinity, 0);
    }
  return all;
}

function findUnfinishedWork({ cluster, createdTopics, mayHaveLostData }: Scenario): string | null {
  const { image, bucket } = cluster;
  const { entriesMax } = remoteSettings.manifests;
  // An upload cannot pass records that were lost at the end of a log.
  if (mayHaveLostData) return null;
  for (const [id, { partitions }] of createdTopics)
    for (const { name, index, highWatermark } of partitions) {
      const slot = image.topicById(id)?.slotOf(index);
      if (slot !== undefined && image.isTiered(slot) && image.remoteEndOf(slot) < highWatermark)
        return `S3: ${name} is not uploaded`;
      if (
        slot !== undefined &&
        image.isTiered(slot) &&
        image.remoteLogOf(slot).chunks.length > entriesMax
      )
        return `S4: ${name} is not folded`;
    }
  const committed = committedObjects(image, bucket.objects);
  const orphan = bucket.keys("chunks/").find((key) => !committed.has(key));
  return orphan === undefined ? null : `S3: ${orphan} is garbage`;
}

function* restore(original: Scenario, scenario: Scenario): Task {
  const { image } = scenario.cluster;
  const node = scenario.cluster.node(1);
  node.start();
  yield* scenario.waitFor(() => (node.isReady ? null : "registration"));
  const job = (node.process ?? fail("the node exited")).data.startRestore({ replicationFactor: 1 });
  yield* scenario.waitFor(() => ("done" in job.status ? job.status.state : null));
  const { status } = job;
  if (status.state !== "completed") fail(`S2: ${JSON.stringify(status)}`);
  if (image.nextProducerId < original.cluster.image.nextProducerId)
    fail("S2: producer IDs are reused");
  for (const { topic: name, partition: index, startOffset, endOffset } of status.report
    .partitions) {
    const topic = image.topicByName(name) ?? fail(`S2: ${name} is missing`);
    const slot = topic.slotOf(index);
    const model = original.createdTopics.get(topic.id)?.partitions[index];
    if (slot === undefined || model === undefined || original.mayHaveLostData) continue;
    original.count("offsetsRestored", endOffset - startOffset);
    scenario.spawn(
      `S2: ${model.name}`,
      verifyPartition(scenario, model, slot, startOffset, endOffset),
    );
  }
}

/** A compacted partition is read again while and after the cleaner brings it back to the node. */
function* verifyPartition(
  scenario: Scenario,
  model: PartitionModel,
  slot: Slot,
  start: number,
  end: number,
): Task {
  const { cluster } = scenario;
  let checked = cluster.image.prefixOf(slot);
  if (model.topic.isCompacted && !transactionalLogs.has(model))
    cluster.observers.push({
      onCommitted() {
        if (cluster.image.prefixOf(slot) === checked) return;
        checked = cluster.image.prefixOf(slot);
        verifyPrefix(cluster, model, slot);
      },
    });
  yield* verifyRange(scenario, model, start, end);
  if (!model.topic.isCompacted) return;
  yield* scenario.waitFor(() => {
    const prefix = cluster.image.prefixOf(slot);
    return prefix.isRemote && localEndOf(prefix) === 0 ? "a download" : null;
  });
  if (cluster.image.prefixOf(slot).isRemote) yield* verifyRange(scenario, model, start, end);
  yield* scenario.waitFor(() => {
    const { dirtyStart, tombstones } = scenario.cluster.image.prefixOf(slot);
    // The last record of the log stays.
    return dirtyStart < 0 && tombstones.every((age) => age.end >= end) ? null : "compaction";
  });
  yield* verifyRange(scenario, model, start, end);
}

function* verifyRange(scenario: Scenario, model: PartitionModel, start: number, end: number): Task {
  const client = new Client(scenario);
  const log = transactionalLogs.get(model);
  const offsets = new Set<number>();
  const delivered = new Set<string>();
  for (let next = start; next < end;) {
    const partitions = [{ partition: model.index, fetchOffset: next, partitionMaxBytes: 1 << 20 }];
    const response = yield* client.request(client.anyNode(), "Fetch", 12, {
      isolationLevel: IsolationLevel.read_committed,
      maxWaitMs: 1000,
      minBytes: 1,
      topics: [{ topic: model.topic.name, partitions }],
    });
    const result = response?.responses[0]?.partitions[0];
    if (result?.errorCode !== 0 || result.highWatermark !== end)
      fail(`S2: ${model.name}@${next}: ${JSON.stringify(result)}`);
    next = log?.onFetch(next, result, delivered, end) ?? model.onFetch(next, result, offsets);
  }
  if (log !== undefined) log.verify(delivered, start, end);
  else if (model.topic.isCompacted)
    verifyScan(model, {
      start,
      end,
      offsets,
      compactedTo: end,
      replacingTo: end,
      unexpiredFrom: end,
      isTimely: true,
    });
  else if (offsets.size !== end - start) fail(`S2: ${model.name} lacks offsets`);
}
