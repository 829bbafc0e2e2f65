// Invariants of compaction: what readers of a compacted partition may see, and where its chunks are.

import { copysetAt, replicasAt } from "../../../src/contracts/log/copyset.ts";
import { epochContaining, reassignedPlacement } from "../../../src/contracts/log/epochs.ts";
import { localPartOf } from "../../../src/contracts/log/prefix.ts";
import type { NodeId, Slot } from "../../../src/base/ids.ts";
import { ChunkReader } from "../../../src/server/background/chunks/chunk_format.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { readBatch, type StoredRecord } from "../../../src/wire/records.ts";
import type { Cluster } from "../cluster.ts";
import type { Scenario } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";
import { keyedRecordOf, type PartitionModel } from "./topic_model.ts";

/** What one consumer received while it read offsets [start, end). */
export interface Scan {
  readonly start: number;
  readonly end: number;
  readonly offsets: ReadonlySet<number>;
  /** The end of the prefix afterward. No record from there on may be missing. */
  readonly compactedTo: number;
  /** Only a record below this offset can have replaced another. */
  readonly replacingTo: number;
  /** Tombstones from this offset on had been in the prefix for less than delete.retention.ms. */
  readonly unexpiredFrom: number;
  /** The consumer finished within delete.retention.ms. */
  readonly isTimely: boolean;
}

/** Compares a scan with the full history, once every batch is acknowledged. Returns the live keys. */
export function verifyScan(partition: PartitionModel, scan: Scan): number {
  const { start, end, offsets, compactedTo, replacingTo, unexpiredFrom, isTimely } = scan;
  const latest = new Map<string, { offset: number; isTombstone: boolean }>();
  const table = new Set<string>();
  const historyEnd = Math.max(end, Math.min(replacingTo, partition.highWatermark));
  for (let offset = start; offset < historyEnd; offset += 1) {
    const value = partition.valueAt(offset);
    if (value === undefined) {
      // A producer gives up on a batch only if the leader has forgotten it.
      partition.check(offset < partition.forgottenTo, () => `duplicate at offset ${offset}`);
      return Infinity;
    }
    const { key, isTombstone } = keyedRecordOf(value);
    latest.set(key, { offset, isTombstone });
    if (!offsets.has(offset))
      partition.check(
        offset < compactedTo || offset >= end,
        () => `offset ${offset} is missing from the tail`,
      );
    else if (isTombstone) table.delete(key);
    else table.add(key);
  }
  for (const [key, { offset, isTombstone }] of latest) {
    if (offset >= end || offsets.has(offset)) continue;
    partition.check(isTombstone, () => `the latest value of ${key}, offset ${offset}, is missing`);
    partition.check(
      !table.has(key) || !isTimely,
      () => `deleted key ${key} came back: its tombstone at offset ${offset} is missing`,
    );
    partition.check(
      offset < unexpiredFrom,
      () => `the tombstone at offset ${offset} expired early`,
    );
  }
  return table.size;
}

/**
 * After every step of a pass, complete or not, the prefix describes its chunks truthfully: no key has
 * two records below `dirtyStart`, and none in the prefix supersedes one below `cleanedTo`.
 */
export function verifyPrefix(cluster: Cluster, partition: PartitionModel, slot: Slot): void {
  const { image } = cluster;
  const { end, dirtyStart, cleanedTo } = localPartOf(image.prefixOf(slot));
  const cleanEnd = dirtyStart < 0 ? end : dirtyStart;
  const offsets = new Map<string, number>();
  for (const chunk of chunksOf(cluster)) {
    const files = cluster.nodes
      .map(({ drive }) => drive.chunks)
      .find((each) => each.has(chunk.name));
    if (chunk.slot !== slot || files === undefined) continue;
    const bytes = new ChunkReader(files, chunk.name).batches(image.logStartOf(slot), Infinity);
    for (const batch of batchesOf(bytes))
      for (const { key, offset } of readBatch(batch) as StoredRecord[]) {
        const name = Buffer.from(key ?? []).toString();
        const previous = offsets.get(name) ?? -1;
        partition.check(
          previous < image.logStartOf(slot) || (offset >= cleanEnd && previous >= cleanedTo),
          () =>
            `${name} is left at offset ${previous} of the cleaned prefix, before offset ${offset}`,
        );
        offsets.set(name, offset);
      }
  }
}

/** Committed chunks always have enough replicas. In the end they have all, and nothing else is left. */
export function checkChunks(scenario: Scenario): Checker {
  const { cluster } = scenario;
  let checkedIndex = 0;
  const committed = new Set<string>();
  /** A replaced disk is excused while its node, or its replica of the partition, is in limbo (ADR 62). */
  const isTrustedWith =
    (slot: Slot) =>
    (id: NodeId): boolean => {
      const node = cluster.image.nodeOf(id);
      // It lacks chunks that it has reported (ADR 130). `verify` checks that it gets them back.
      if (id === scenario.nodeWithWrongDisk) return false;
      if (!("diskLoss" in scenario.counters)) return true;
      const isLimbo = (cluster.image.gaps.find(slot, id)?.limboEpoch ?? 0) > 0;
      if (isLimbo && cluster.node(id).isReplacement) return false;
      return node?.memberId === cluster.node(id).drive.id && !node.isLimbo;
    };
  return {
    onLog(_node, _level, event) {
      if (event === "compacted") scenario.count("compactions");
    },
    onTrim({ image, settings: { nodeId } }, trimmed) {
      // A replica does not wait for a chunk that it cannot store, or that is lost
      // (docs/reference/known_limits.md).
      if ("diskFull" in scenario.counters || "diskLoss" in scenario.counters) return;
      for (const { slot, label, missing } of chunksOf(cluster, image))
        if (slot === trimmed && missing.includes(nodeId))
          fail(`node ${nodeId} trimmed its log without ${label}`);
    },
    onCommitted() {
      const { image } = cluster;
      if (image.index === checkedIndex) return;
      for (const chunk of chunksOf(cluster)) {
        const { name, label, copyset, width, missing, targets, since } = chunk;
        const isTrusted = isTrustedWith(chunk.slot);
        if (2 * (copyset.length - missing.filter(isTrusted).length) <= width)
          fail(`${label} is under-replicated: nodes ${missing.join()} do not store it`);
        // A target's report that it caught up may have been in flight during the commit.
        if (!committed.has(label) && since <= checkedIndex)
          for (const id of targets.filter(isTrusted))
            if (!cluster.node(id).drive.chunks.has(name))
              fail(`${label} is under-replicated: reassignment target ${id} does not store it`);
        committed.add(label);
      }
      checkedIndex = image.index;
    },
    verify() {
      scenario.spawn(
        "chunk repair",
        scenario.waitFor(() => findChunkProblem(cluster)),
      );
    },
  };
}

function* chunksOf(cluster: Cluster, image = cluster.image, kind: "chunk" | "run" = "chunk") {
  for (const topic of image.topics())
    for (const slot of topic.slots as Iterable<number> as Iterable<Slot>)
      for (const { epoch, sequence, end } of kind === "run"
        ? image.keyIndexOf(slot).runs
        : image.prefixOf(slot).chunks) {
        const name = { topic: topic.id, partition: image.slotPartition(slot), epoch, sequence };
        const label = `${kind} ${epoch}-${sequence} of ${topic.name}/${name.partition}`;
        // The oldest epoch stands for those that compaction has removed.
        const epochs = image.epochsOf(slot);
        const at = Math.max(end - 1, epochs.ranges[0]?.start ?? 0);
        const owner = epochContaining(epochs, at) ?? fail(`${label} has no epoch`);
        const copyset = replicasAt(owner.placement, end - 1);
        const { width } = owner.placement.table;
        const missing = copyset.filter((id) => !cluster.node(id).drive.chunks.has(name));
        const target = reassignedPlacement(epochs, owner.placement);
        const targets = target === null ? [] : copysetAt(target, end - 1);
        const since = image.reassignmentOf(slot)?.since ?? Infinity;
        yield { slot, name, label, copyset, width, missing, targets, since };
      }
}

function findChunkProblem(cluster: Cluster): string | null {
  let garbage = cluster.nodes.reduce((sum, { drive }) => sum + drive.chunks.files.size, 0);
  for (const { label, copyset, missing } of chunksOf(cluster)) {
    if (missing.length > 0) return `nodes ${missing.join()} do not store ${label}`;
    garbage -= copyset.length;
  }
  // A run that no replica has is built again only once a read misses it.
  for (const { label, copyset, missing } of chunksOf(cluster, cluster.image, "run")) {
    if (missing.length > 0 && missing.length < copyset.length)
      return `nodes ${missing.join()} do not store ${label}`;
    garbage -= copyset.length - missing.length;
  }
  return garbage === 0 ? null : `${garbage} garbage files are left`;
}
