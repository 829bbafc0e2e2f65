// The bucket side of a restore: picks a snapshot, holds its objects and checks that they exist.

import { totalBytes } from "../../../contracts/log/prefix.ts";
import type { Slot } from "../../../base/ids.ts";
import { chunkCount } from "../../../contracts/log/remote_log.ts";
import { Random } from "../../../base/random.ts";
import type { RemoteResult, RestoreOptions } from "../../../contracts/host/remote_tasks.ts";
import type { Steps } from "../../../base/steps.ts";
import {
  type ClusterImage,
  restoredTopics,
  restoreEntries,
  validateRestore,
} from "../../../core/metadata/metadata.ts";
import { encodeMetadata } from "../../../wire/metadata_records.ts";
import { ChunkFailure } from "../chunks/chunk_format.ts";
import { type Bucket, listAll } from "./bucket.ts";
import {
  CommittedObjects,
  parseChunkKey,
  listSnapshots,
  loadSnapshot,
  type SnapshotEntry,
  writeHolds,
} from "./snapshots.ts";

const randomStream = 3;

interface Missing {
  count: number;
  example: string | null;
}

export class RestoreSource {
  readonly #entry: SnapshotEntry;
  readonly #source: ClusterImage;
  readonly #options: RestoreOptions;
  readonly #committed: CommittedObjects;
  /** The partitions with objects that the listing has not shown yet, and their number if known. */
  readonly #incomplete = new Map<Slot, number | null>();
  /** An estimate, because it comes from the metadata alone. */
  readonly #chunkCount: number;
  #foundCount = 0;
  /** The clusters whose objects remain to be listed, and the position in the first one's. */
  readonly #unlisted: string[];
  #cursor: string | null = null;

  private constructor(
    bucket: Bucket,
    entry: SnapshotEntry,
    source: ClusterImage,
    options: RestoreOptions,
  ) {
    this.#entry = entry;
    this.#source = source;
    this.#options = options;
    this.#committed = new CommittedObjects(bucket, source);
    let count = 0;
    for (const topic of source.topics())
      for (const slot of topic.partitionSlots()) {
        const { chunks } = source.remoteLogOf(slot);
        if (chunks.length > 0) this.#incomplete.set(slot, null);
        count += chunkCount(chunks);
      }
    this.#chunkCount = count;
    this.#unlisted = [...source.restoreState.ancestors, source.clusterId];
  }

  /** A cluster that is already restored, in whole or in part, gets the same snapshot again. */
  static *open(
    bucket: Bucket,
    target: ClusterImage,
    options: RestoreOptions,
  ): Steps<RestoreSource> {
    const previous = target.restoreState.ancestors.at(-1);
    const from = previous ?? options.from ?? (yield* findOnlyCluster(bucket, target.clusterId));
    const index = previous === undefined ? options.snapshot : target.restoreState.snapshot;
    if (from !== (options.from ?? from) || index !== (options.snapshot ?? index))
      reject(
        `this cluster was already restored from snapshot ${index} of ${from}; start a new cluster`,
      );
    if (from === target.clusterId)
      reject("a cluster cannot be restored into itself; start a new cluster");
    function* load(): Steps<RestoreSource> {
      const entry = yield* findSnapshot(bucket, from, index);
      const source = new RestoreSource(
        bucket,
        entry,
        yield* loadSnapshot(bucket, entry, target.settings),
        options,
      );
      source.#validate(target);
      return source;
    }
    // A restore that is rejected here leaves no hold behind.
    const preview = yield* load();
    if (options.dryRun === true) return preview;
    yield* writeHolds(bucket, preview.#unlisted, target.clusterId);
    return yield* load();
  }

  /** Lists the next page of objects. */
  *check(bucket: Bucket): Steps<RemoteResult> {
    const { objects, cursor } = yield* bucket.list(`chunks/${this.#unlisted[0]}/`, this.#cursor);
    for (const { key, size } of objects) {
      const slot = parseChunkKey(this.#source, key)?.slot;
      if (slot === undefined || !this.#incomplete.has(slot)) continue;
      const listed = yield* this.#committed.of(slot);
      if (listed instanceof ChunkFailure || listed.get(key) !== size) continue;
      const left = (this.#incomplete.get(slot) ?? listed.size) - 1;
      if (left > 0) this.#incomplete.set(slot, left);
      else this.#incomplete.delete(slot);
      this.#foundCount += 1;
    }
    this.#cursor = cursor;
    if (cursor === null) this.#unlisted.shift();
    return {
      kind: "check-restore",
      found: this.#foundCount,
      total: Math.max(this.#foundCount, this.#chunkCount),
      isDone: this.#unlisted.length === 0,
    };
  }

  /** An unreadable manifest counts as one object. */
  *#findMissing(bucket: Bucket): Steps<Missing> {
    const source = this.#source;
    const missing: Missing = { count: 0, example: null };
    for (const [slot, left] of this.#incomplete) {
      const name = `${source.slotTopic(slot)?.name}/${source.slotPartition(slot)}`;
      const listed = yield* this.#committed.of(slot);
      if (listed instanceof ChunkFailure) {
        if (listed.status === "failed") throw listed;
        missing.count += 1;
        missing.example ??= `a manifest of ${name} (${listed.message})`;
        continue;
      }
      missing.count += left ?? listed.size;
      if (missing.example !== null) continue;
      const { clusters, topic, partition } = source.remoteRangeOf(slot);
      const absent = new Map(listed);
      for (const cluster of clusters)
        for (const { key, size } of yield* listAll(
          bucket,
          `chunks/${cluster}/${topic}/${partition}/`,
        ))
          if (absent.get(key) === size) absent.delete(key);
      const [key] = absent.keys();
      if (key === undefined) missing.count -= left ?? listed.size;
      else missing.example = `${key} of ${name}`;
    }
    return missing;
  }

  *plan(bucket: Bucket, target: ClusterImage): Steps<RemoteResult> {
    const source = this.#source;
    const { allowMissing = false, replicationFactor = Infinity } = this.#options;
    const missing = yield* this.#findMissing(bucket);
    if (missing.count > 0 && !allowMissing)
      reject(
        `${missing.count} of ${missing.count + this.#foundCount} objects are missing or truncated, such as ${missing.example}; put them back, or pass --allow-missing to restore the rest`,
      );
    this.#validate(target);
    const { cluster: from, index: snapshot, takenAt } = this.#entry;
    const random = new Random(target.settings.seed, randomStream);
    const entries = restoreEntries(source, target, replicationFactor, random).map((records) =>
      encodeMetadata(records, 0, takenAt),
    );
    const partitions = restoredTopics(source).flatMap((topic) =>
      Array.from(topic.partitionSlots(), (slot, partition) => ({
        topic: topic.name,
        partition,
        startOffset: source.logStartOf(slot),
        endOffset: source.remoteEndOf(slot),
        bytes: totalBytes(source.remoteLogOf(slot).chunks),
      })),
    );
    return {
      kind: "plan-restore",
      entries,
      report: { from, snapshot, takenAt, missingObjects: missing.count, partitions },
    };
  }

  #validate(target: ClusterImage): void {
    const problem = validateRestore(
      this.#source,
      target,
      this.#options.replicationFactor ?? Infinity,
    );
    if (problem !== null) reject(problem);
  }
}

function* findOnlyCluster(bucket: Bucket, except: string): Steps<string> {
  const newest = new Map((yield* listSnapshots(bucket)).map((entry) => [entry.cluster, entry]));
  newest.delete(except);
  const [first] = newest.keys();
  if (first === undefined)
    reject(
      "storage.remote.url has no snapshot of another cluster; set it to the old cluster's value",
    );
  if (newest.size === 1) return first;
  const choices = Array.from(newest.values(), (entry) => `${entry.cluster} (${timeOf(entry)})`);
  return reject(`the bucket has several clusters; pass --from with one of: ${choices.join(", ")}`);
}

function* findSnapshot(
  bucket: Bucket,
  cluster: string,
  index: number | undefined,
): Steps<SnapshotEntry> {
  const snapshots = yield* listSnapshots(bucket, cluster);
  if (snapshots.length === 0)
    reject(
      `storage.remote.url has no snapshot of cluster ${cluster}; omit --from to find the clusters`,
    );
  const choices = snapshots.slice(-50).map((entry) => `${entry.index} (${timeOf(entry)})`);
  return (
    snapshots.findLast((entry) => index === undefined || entry.index === index) ??
    reject(
      `cluster ${cluster} has no snapshot ${index}; pass --snapshot with one of: ${choices.join(", ")}`,
    )
  );
}

function timeOf({ takenAt }: SnapshotEntry): string {
  return new Date(takenAt).toISOString();
}

function reject(message: string): never {
  throw new ChunkFailure("failed", message);
}
