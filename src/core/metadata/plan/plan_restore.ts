// Restores the metadata of an old cluster into a new one (ADR 44).
//
// The records are split into numbered entries. The split depends only on the old metadata, so any
// node can resume an interrupted restore, and the controller accepts each entry once.
//
// Clients that reconnect early create empty topics. So the first entry only stops the creation of
// topics and all Produce requests. Once the leaders have confirmed that the existing topics are empty,
// the node that runs the restore adds their deletion to the second entry.

import type { MetadataRecord } from "../../../../proto/records/metadata.ts";
import { epochContaining } from "../../../contracts/log/epochs.ts";
import { elementAt } from "../../../base/arrays.ts";
import { leaderEpoch, type NodeId, offset, partitionIndex, type Slot } from "../../../base/ids.ts";
import { metadataEntryBytesMax } from "../../../limits/limits.ts";
import { restoredPrefix } from "../../../contracts/log/prefix.ts";
import type { Random } from "../../../base/random.ts";
import { inheritRemoteLog, remoteChangesOf } from "../../../contracts/log/remote_log.ts";
import { ConfigResource } from "../configs/configs.ts";
import { pauseRetention } from "../configs/recovered_retention.ts";
import { recoveryOf } from "../../../contracts/operations/disaster_recovery.ts";
import type { ClusterImage } from "../image/image.ts";
import type { PartitionState } from "../image/partition_table.ts";
import { snapshotRecords } from "../image/snapshot.ts";
import { rulesOf, singleReplicaOrigins, type Topic } from "../image/topics.ts";
import { storageNodes } from "../placement/node_roles.ts";
import { assignRoundRobin } from "../placement/placement.ts";
import type { Plan } from "./plan_result.ts";
import { markOf } from "../../../contracts/operations/offset_marks.ts";

/** The old cluster may have assigned more producer IDs after its last snapshot. */
const producerIdGap = 2 ** 32;
/**
 * Likewise for leader epochs. A consumer that stays connected validates its position only if the epoch
 * rises, and must learn that every epoch of the old cluster ends at the restored end (KIP-320).
 */
const epochGap = 2 ** 16;
const partitionsPerRecord = 1024;
/** Partitions and chunks. Each takes about 100 bytes. */
const rowsPerEntry = 4096;
const rowsPerRecord = 16;
/** Of configs and names. A character takes up to 3 bytes, which leaves half of an entry for the rows. */
const charsPerEntry = metadataEntryBytesMax / 6;
/** An offset takes 8 bytes. */
const charsPerEnd = 3;

/** Records that must be committed together. */
interface Unit {
  readonly records: readonly MetadataRecord[];
  readonly rows: number;
  readonly chars: number;
}

/** Accepts an entry from `restoreEntries` if it is the next one. */
export function planRestore(image: ClusterImage, records: readonly MetadataRecord[]): Plan {
  const [first] = records;
  const { step, stepCount, snapshot, ancestors } = image.restoreState;
  const isNext =
    first?.kind === "restore" &&
    first.state.step === step + 1 &&
    (step === 0 ||
      (first.state.snapshot === snapshot &&
        first.state.stepCount === stepCount &&
        first.state.ancestors.at(-1) === ancestors.at(-1)));
  return { records: isNext ? records : [], outcome: { kind: "restore" } };
}

/**
 * Transaction state is discarded, because every uploaded record is below the last stable offset.
 * Group offsets come last, because they are clamped to the other topics' ends when they load.
 */
export function restoredTopics(source: ClusterImage): readonly Topic[] {
  return [...source.topics()]
    .filter(({ name }) => name !== "__transaction_state")
    .sort(
      (a, b) => Number(a.name === "__consumer_offsets") - Number(b.name === "__consumer_offsets"),
    );
}

/** Returns why `source` cannot be restored into `target`, or null. */
export function validateRestore(
  source: ClusterImage,
  target: ClusterImage,
  replicasMax: number,
): string | null {
  const level = source.featureLevel;
  if (level > target.featureLevel)
    return `the restore needs feature level ${level}, but this cluster is at level ${target.featureLevel}; upgrade all nodes and run "pyralog cluster upgrade finalize"`;
  const storageCount = storageNodes(target.nodes()).length;
  for (const { name, replicationFactor } of restoredTopics(source)) {
    if (Math.min(replicationFactor, replicasMax) > storageCount)
      return `topic ${name} has ${replicationFactor} replicas, but the cluster has ${storageCount} nodes; start more nodes or pass --replication-factor ${storageCount}`;
  }
  return null;
}

/** Requires `validateRestore`. */
export function restoreEntries(
  source: ClusterImage,
  target: ClusterImage,
  replicasMax: number,
  random: Random,
): MetadataRecord[][] {
  // The operator who runs the restore keeps their password.
  const exists = (record: MetadataRecord): boolean =>
    record.kind === "user" && target.users.get(record.name) !== undefined;
  const units = [
    ...clusterRecords(source).map((record) => ({
      records: exists(record) ? [] : [record],
      rows: 0,
      chars: JSON.stringify(record).length,
    })),
    // It depends on the target, so its size must not affect the split.
    { records: [pauseRetention(source.configs, target.configs)], rows: 0, chars: 0 },
    ...restoredTopics(source).flatMap((topic) => [
      ...topicUnits(source, target, topic, replicasMax, random),
    ]),
  ];
  const entries: MetadataRecord[][] = [[], []];
  let rows = rowsPerEntry;
  let chars = 0;
  for (const unit of units) {
    if (rows >= rowsPerEntry || chars + unit.chars > charsPerEntry) {
      entries.push([]);
      [rows, chars] = [0, 0];
    }
    elementAt(entries, entries.length - 1).push(...unit.records);
    rows += unit.rows + rowsPerRecord;
    chars += unit.chars;
  }
  const ancestors = [...source.restoreState.ancestors, source.clusterId];
  const state = { ancestors, snapshot: source.index, stepCount: entries.length };
  return entries.map((records, i) => [
    { kind: "restore", state: { ...state, step: i + 1 } },
    ...records,
  ]);
}

/** Everything that belongs to neither a topic nor a node. */
function clusterRecords(source: ClusterImage): MetadataRecord[] {
  const records: MetadataRecord[] = [];
  snapshotRecords(source, (record) => {
    if (["user", "acls", "quotas", "bucket"].includes(record.kind)) records.push(record);
    if (record.kind === "producer-ids")
      records.push({ ...record, first: record.first + producerIdGap });
    if (
      record.kind === "configs" &&
      (record.resource !== ConfigResource.broker || record.name === "")
    )
      records.push(record);
  });
  // Each entry takes effect at once, so an Allow must not precede a Deny that limits it.
  const isDeny = (record: MetadataRecord): boolean =>
    record.kind === "acls" && record.added.some(({ permission }) => permission === "Deny");
  return records.sort((a, b) => Number(isDeny(b)) - Number(isDeny(a)));
}

function* topicUnits(
  source: ClusterImage,
  target: ClusterImage,
  topic: Topic,
  replicasMax: number,
  random: Random,
): Generator<Unit> {
  const { id: topicId, name, internal } = topic;
  const replicationFactor = Math.min(topic.replicationFactor, replicasMax);
  const rules = rulesOf({ configs: topic.configs, internal, replicationFactor });
  const configs = Array.from(source.configs.of(ConfigResource.topic, name), ([key, value]) => ({
    name: key,
    value,
  }));
  // A topic that the restore reduces to one replica may be meant to grow with its cluster.
  const origin = topic.replicationFactor === 1 ? topic.singleReplica : "unknown";
  const slots = [...topic.partitionSlots()];
  const ends = slots.map((slot) => source.remoteEndOf(slot));
  const recovery = recoveryOf(target.clusterId, markOf(topic), ends);
  for (let first = 0; first < slots.length; first += partitionsPerRecord) {
    const added = slots.slice(first, first + partitionsPerRecord);
    const { assignments, ...placements } = assignRoundRobin(target, rules, added.length, random);
    const partitions = added.map((slot, i) =>
      restoredState(source, slot, elementAt(assignments, i % assignments.length)),
    );
    const shared = { topicId, assignments, ...placements };
    // In one entry, so that no partition opens at offset 0.
    const records: MetadataRecord[] = [
      first === 0
        ? {
            kind: "topic",
            ...shared,
            name,
            partitions: added.length,
            replicationFactor,
            pendingReplicationFactor: 0,
            isRecovered: true,
            truncations: [],
            recovery,
            singleReplica: singleReplicaOrigins.indexOf(origin),
            growths: topic.growths,
            wasKeyedLater: topic.isKeyed && !topic.wasAlwaysKeyed,
            configs,
          }
        : { kind: "partitions", ...shared, count: first + added.length, wall: 0 },
      {
        kind: "partition-states",
        topicId,
        first: partitionIndex(first),
        ...placements,
        partitions,
      },
    ];
    const chars = first === 0 ? JSON.stringify(configs).length + charsPerEnd * ends.length : 0;
    yield { records, rows: added.length, chars };
  }
  for (const slot of slots) {
    const partition = source.slotPartition(slot);
    const end = source.remoteEndOf(slot);
    if (end === 0) continue;
    const log = inheritRemoteLog(source.remoteLogOf(slot), source.restoreCount + 1, end);
    for (const change of remoteChangesOf(log))
      yield {
        records: [{ kind: "remote-log", topicId, partition, change }],
        rows: change.chunks.length,
        chars: 0,
      };
  }
}

/** Every record is remote, and a new epoch opens after the last one. */
function restoredState(
  source: ClusterImage,
  slot: Slot,
  { leader, placement }: { readonly leader: NodeId; readonly placement: number },
): PartitionState {
  const logStart = source.logStartOf(slot);
  const end = offset(source.remoteEndOf(slot));
  const epoch = leaderEpoch(source.epochOf(slot) + epochGap);
  // Consumers validate their committed offsets against the epoch of the last record (KIP-320).
  const last = end > logStart ? epochContaining(source.epochsOf(slot), end - 1) : undefined;
  return {
    leader,
    epoch,
    since: epoch,
    logStart,
    intoBatch: 0,
    isTransactional: source.isTransactional(slot),
    prefix: end > logStart ? restoredPrefix(end) : null,
    placement,
    desired: placement,
    target: epoch,
    targetStart: end,
    targetLeader: leader,
    targetPlacement: placement,
    sealed:
      last === undefined
        ? []
        : [
            {
              epoch: last.epoch,
              start: offset(last.start),
              leader,
              placement,
              lossPossible: false,
            },
          ],
  };
}
