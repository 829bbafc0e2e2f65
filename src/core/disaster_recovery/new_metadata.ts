// Derives the metadata of a new cluster from that of a lost one. Every partition moves to one node.
// Records that do not refer to nodes, such as configs, are kept as they are.

import type { MetadataRecord, MetadataRecordOf } from "../../../proto/records/metadata.ts";
import { elementAt } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { nodeStates } from "../../contracts/host/commands.ts";
import {
  type LeaderEpoch,
  leaderEpoch,
  type MemberId,
  type NodeId,
  offset,
  partitionIndex,
  type Slot,
  toLogPosition,
} from "../../base/ids.ts";
import { recoveryOf } from "../../contracts/operations/disaster_recovery.ts";
import type { Prefix } from "../../contracts/log/prefix.ts";
import {
  assignManually,
  ClusterImage,
  featureLevelMax,
  fileDefaultsOf,
  pauseRetention,
  snapshotRecords,
} from "../metadata/metadata.ts";
import { chunksBelow, emptyRemoteLog, inheritRemoteLog } from "../../contracts/log/remote_log.ts";
import { markOf } from "../../contracts/operations/offset_marks.ts";

/** A partition of the new cluster. Its store has every offset from the prefix's end to `end`. */
export interface RecoveredLog {
  readonly logStart: number;
  /** The number of deleted records in the batch that contains `logStart`. */
  readonly intoBatch: number;
  readonly prefix: Prefix | null;
  readonly end: number;
  /** Below this offset, the old cluster's uploads exist and have the same records as this log. */
  readonly unchangedTo: number;
  /** If set, the whole log belongs to this epoch, whatever the old metadata says. */
  readonly epoch?: LeaderEpoch | undefined;
}

interface Identity {
  readonly clusterId: string;
  readonly node: NodeId;
  readonly memberId: MemberId;
}

/** The lost nodes may have issued epochs and producer IDs that the surviving metadata lacks. */
const skippedEpochs = 1000;
const skippedProducerIds = 2 ** 32;

type PartitionState = MetadataRecordOf<"partition-states">["partitions"][number];

/** `logs` has an entry for every partition of `old`. */
export function newClusterImage(
  old: ClusterImage,
  logs: ReadonlyMap<Slot, RecoveredLog>,
  { clusterId, node, memberId }: Identity,
  { pausesDelays = false } = {},
): ClusterImage {
  const image = new ClusterImage(old.settings);
  const { assignments, ...placementList } = assignManually([[node]], 1);
  const template = old.nodeOf(node) ?? elementAt([...old.nodes()], 0);
  const newDisk = {
    featureLevelMax,
    fileDefaults: fileDefaultsOf(old.settings),
    bootCount: 0,
    logPosition: toLogPosition(0),
    isLimbo: false,
    isUnproven: false,
    isDiskImpaired: false,
    isCoordinatorOnly: false,
    fullness: 0,
    isIsolated: false,
    isStopping: false,
    hasFinishedWrites: false,
  };
  const hasRemoteData = old.restoreCount > 0 || logs.keys().some((slot) => old.isTiered(slot));
  const origin = old.restoreCount + 1;
  const restoredEndOf = restoredEnds(old, logs);
  const keptEnds = new Map(Array.from(logs, ([slot, log]) => [slot, keptEndOf(old, slot, log)]));
  const keepsAll = keptEnds
    .entries()
    .every(([slot, end]) => end >= (old.remoteLogOf(slot).chunks.at(-1)?.end ?? 0));
  let count = 0;
  const rewrite = (record: MetadataRecord): MetadataRecord | null => {
    switch (record.kind) {
      case "cluster":
        return { ...record, clusterId };
      // Like every new cluster.
      case "feature-level":
        return { ...record, level: featureLevelMax };
      case "node":
        if (record.node !== template.node) return null;
        return { ...record, ...newDisk, node, memberId, state: nodeStates.indexOf("active") };
      case "topic": {
        const pendingReplicationFactor =
          record.pendingReplicationFactor || record.replicationFactor;
        const ends = Array.from(old.topicById(record.topicId)?.partitionSlots() ?? [], (slot) => {
          const log = logs.get(slot);
          assert(log !== undefined, "every partition is recovered");
          return log.end;
        });
        return {
          ...record,
          ...placementList,
          assignments,
          pendingReplicationFactor,
          isRecovered: true,
          recovery: recoveryOf(clusterId, markOf(record), ends),
          truncations: [],
        };
      }
      case "partition-states": {
        const partitions = record.partitions.map((state, i) => {
          const slot = old.topicById(record.topicId)?.slotOf(record.first + i);
          const log = slot === undefined ? undefined : logs.get(slot);
          assert(log !== undefined, "every partition is recovered");
          return moveTo(node, state, log);
        });
        return { ...record, ...placementList, partitions };
      }
      case "remote-log": {
        const slot = old.topicById(record.topicId)?.slotOf(record.partition);
        assert(slot !== undefined, "a remote log belongs to a partition");
        const log = inheritRemoteLog(record.change, origin, restoredEndOf(slot));
        const keptEnd = keptEnds.get(slot);
        assert(keptEnd !== undefined, "every partition is recovered");
        const chunks = chunksBelow(log.chunks, keptEnd, record.change.from);
        return { ...record, change: { ...record.change, ...log, chunks } };
      }
      case "bucket-claim":
      case "key-index":
      case "out-of-sync":
      case "restore":
      case "rebalance":
      case "reassignments":
        return null;
      case "producer-ids":
        return { ...record, first: record.first + skippedProducerIds };
      case "snapshot-end":
        return { ...record, records: count - 1 };
      default:
        return record;
    }
  };
  snapshotRecords(old, (record) => {
    const rewritten = rewrite(record);
    if (rewritten === null) return;
    if (record.kind === "cluster" && hasRemoteData) {
      const ancestors = [...old.restoreState.ancestors, old.clusterId];
      const snapshot = keepsAll ? old.index : 0;
      image.apply({ kind: "restore", state: { ancestors, snapshot, step: 1, stepCount: 1 } }, 0);
      count += 1;
    }
    image.apply(rewritten, 0);
    count += 1;
    if (record.kind !== "partition-states") return;
    // A partition without a remote log needs one for its end.
    for (const i of record.partitions.keys()) {
      const { topicId } = record;
      const partition = partitionIndex(record.first + i);
      const slot = old.topicById(topicId)?.slotOf(partition);
      assert(slot !== undefined, "a snapshot has only existing partitions");
      if (old.remoteLogOf(slot) !== emptyRemoteLog || restoredEndOf(slot) === 0) continue;
      const log = inheritRemoteLog(emptyRemoteLog, origin, restoredEndOf(slot));
      const change = { ...log, from: 0, to: 0 };
      image.apply({ kind: "remote-log", topicId, partition, change }, 0);
      count += 1;
    }
  });
  image.apply(
    pauseRetention(old.configs, new ClusterImage(old.settings).configs, pausesDelays),
    image.index + 1,
  );
  return image;
}

/** The end of the chunks that the new cluster inherits. It uploads the rest again, as recovered. */
function keptEndOf(old: ClusterImage, slot: Slot, { prefix, unchangedTo }: RecoveredLog): number {
  // Only the bucket knows where the chunks in a manifest end, except at the end of a remote prefix.
  const last = old.remoteLogOf(slot).chunks.findLast(({ end }) => end <= unchangedTo);
  return Math.max(last?.end ?? 0, prefix?.isRemote ? prefix.end : 0);
}

/**
 * The copy has clamped the group offsets that it read from the survivors. Those in the bucket are clamped
 * when their coordinator loads them, as after a restore (restored_offsets.ts), which needs the end of
 * every partition. 0 records none.
 */
function restoredEnds(old: ClusterImage, logs: ReadonlyMap<Slot, RecoveredLog>) {
  const offsets = new Set(old.topicByName("__consumer_offsets")?.partitionSlots());
  const isRemote = (slot: Slot): boolean => logs.get(slot)?.prefix?.isRemote === true;
  const isNeeded = offsets.values().some(isRemote);
  return (slot: Slot): number =>
    (offsets.has(slot) ? isRemote(slot) : isNeeded) ? (logs.get(slot)?.end ?? 0) : 0;
}

/** Seals the old epochs at the log's end, and opens a new one there. */
function moveTo(leader: NodeId, state: PartitionState, log: RecoveredLog): PartitionState {
  const epoch = leaderEpoch(state.epoch + skippedEpochs);
  const sealed: PartitionState["sealed"][number][] = [];
  let { end } = log;
  const listed = [{ epoch: state.target, start: state.targetStart }, ...state.sealed];
  for (const each of log.epoch === undefined ? listed : [{ epoch: log.epoch, start: offset(0) }]) {
    if (each.start >= end || end <= log.logStart) continue;
    sealed.push({
      epoch: each.epoch,
      start: each.start,
      leader,
      placement: 0,
      lossPossible: false,
    });
    end = each.start;
  }
  // A prefix that was rebuilt from older data is part of the tail again, and needs an epoch.
  const tailStart = offset(log.prefix?.end ?? log.logStart - log.intoBatch);
  const oldest = sealed.pop();
  if (oldest !== undefined)
    sealed.push({ ...oldest, start: offset(Math.min(oldest.start, tailStart)) });
  return {
    ...state,
    leader,
    epoch,
    since: epoch,
    logStart: offset(log.logStart),
    intoBatch: log.intoBatch,
    prefix: log.prefix,
    placement: 0,
    desired: 0,
    target: epoch,
    targetStart: offset(log.end),
    targetLeader: leader,
    targetPlacement: 0,
    sealed,
  };
}
