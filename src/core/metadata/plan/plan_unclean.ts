// Plans unclean elections (ADR 63). The partition already has a leader, so an election only records
// which replicas that leader no longer waits for.

import { ErrorCode } from "../../../base/error_code.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import type { Command, CommandResult, PartitionName } from "../../../contracts/host/commands.ts";
import { replicaNodesOf } from "../../../contracts/log/copyset.ts";
import { chunksOnly, type EpochRange } from "../../../contracts/log/epochs.ts";
import type { MetadataRecord } from "../../../../proto/records/metadata.ts";
import type { ClusterImage } from "../image/image.ts";
import { conflictingReplicas, ReplicaStates } from "../image/replica_states.ts";
import type { UncleanElection } from "../image/metadata_view.ts";
import { groupByTopic } from "./plan_partitions.ts";
import { errorResult, type Plan, success } from "./plan_result.ts";

export interface UncleanPreview {
  /** An error if the election is not needed or not possible. */
  readonly result: CommandResult;
  /** The newest epoch that may lose records. */
  readonly epoch: number;
  readonly abandoned: readonly NodeId[];
  /** `missingFrom` is the first offset that the replica may lack, or null if it was in sync. */
  readonly survivors: readonly { readonly node: NodeId; readonly missingFrom: number | null }[];
}

const notNeeded = errorResult(
  ErrorCode.ELECTION_NOT_NEEDED,
  "the partition is not waiting for an offline replica",
);

function isServing(image: ClusterImage, slot: Slot, replicas: ReplicaStates): boolean {
  if (image.epochStateOf(slot) !== "open" || !replicas.isOnline(image.leaderOf(slot))) return false;
  return image
    .placementsOf(slot)
    .every((each) => replicas.stateOf(slot, each).deficit < each.table.width);
}

/**
 * An election applies to a partition that is failing over, or that has sealed epochs of which no
 * online replica is complete. It also lets a conflicting replica discard its batches.
 */
export function previewUncleanElection(
  image: ClusterImage,
  slot: Slot,
  replicas = new ReplicaStates(image),
): UncleanPreview {
  const isOpen = image.epochStateOf(slot) === "open";
  const epoch = image.targetOf(slot) - Number(isOpen);
  const ranges = image.epochsOf(slot).ranges.filter((each) => each.epoch <= epoch);
  const nodes = [...new Set(ranges.flatMap(({ placement }) => replicaNodesOf(placement)))];
  const abandoned = nodes.filter((node) => !replicas.isOnline(node)).sort((a, b) => a - b);
  const conflicting = conflictingReplicas(image, slot);
  const survivors = nodes
    .filter((node) => replicas.isOnline(node) && !conflicting.includes(node))
    .sort((a, b) => a - b)
    .map((node) => {
      const { isLimbo = false, isUnproven = false } = image.nodeOf(node) ?? {};
      const from = isLimbo || isUnproven ? 0 : image.gaps.find(slot, node)?.from;
      return {
        node,
        missingFrom:
          from === undefined || from === chunksOnly ? null : Math.max(from, image.logStartOf(slot)),
      };
    });
  const isIncomplete = ({ placement, abandoned: before }: EpochRange): boolean =>
    replicas.stateOf(slot, placement).deficit === placement.table.width &&
    replicaNodesOf(placement).some(
      (node) => abandoned.includes(node) && before?.includes(node) !== true,
    );
  const before = ranges.at(-1)?.abandoned;
  const isNeeded = isOpen
    ? ranges.some(isIncomplete)
    : before === undefined || abandoned.some((node) => !before.includes(node));
  let result = success;
  if (!replicas.isOnline(image.leaderOf(slot)))
    result = errorResult(
      ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE,
      "no replica of the partition is online",
    );
  else if (!isNeeded && conflicting.length === 0) result = notNeeded;
  return { result, epoch, abandoned, survivors };
}

export function planUncleanElections(
  image: ClusterImage,
  command: Extract<Command, { kind: "elect-unclean" }>,
): Plan {
  const replicas = new ReplicaStates(image);
  const elected = [];
  const partitions: CommandResult[] = [];
  for (const name of command.partitions) {
    const slot = image.topicById(name.topic)?.slotOf(name.partition);
    if (slot === undefined) {
      partitions.push(
        errorResult(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "unknown topic or partition"),
      );
      continue;
    }
    // A request may name every partition of the cluster.
    if (isServing(image, slot, replicas) && conflictingReplicas(image, slot).length === 0) {
      partitions.push(notNeeded);
      continue;
    }
    const { result, epoch, abandoned } = previewUncleanElection(image, slot, replicas);
    partitions.push(result);
    const divergedTo = image.uncleanElectionOf(slot)?.divergedTo ?? 0;
    if (result.code === ErrorCode.NONE) elected.push({ ...name, epoch, abandoned, divergedTo });
  }
  return { records: recordElections(elected), outcome: { kind: command.kind, partitions } };
}

/**
 * Returns the elections that the forced removal of a node implies. Repair stops waiting for a removed
 * node, so no election would be accepted later, and readers skip lost records only after one. An election
 * that would also give up the records of another node is left to the operator.
 */
export function giveUpRecords(image: ClusterImage, node: NodeId): readonly MetadataRecord[] {
  const replicas = new ReplicaStates(image);
  const isRemoved = (each: NodeId): boolean => each === node || image.nodeOf(each) === undefined;
  const elected = image.slotsOn(node).flatMap((slot) => {
    const topic = image.slotTopic(slot)?.id;
    if (topic === undefined || image.epochStateOf(slot) !== "open") return [];
    if (isServing(image, slot, replicas) || conflictingReplicas(image, slot).length > 0) return [];
    const { result, epoch, abandoned } = previewUncleanElection(image, slot, replicas);
    if (result.code !== ErrorCode.NONE || !abandoned.every(isRemoved)) return [];
    const divergedTo = image.uncleanElectionOf(slot)?.divergedTo ?? 0;
    return [{ topic, partition: image.slotPartition(slot), epoch, abandoned, divergedTo }];
  });
  return recordElections(elected);
}

function recordElections(
  elected: readonly (PartitionName & UncleanElection)[],
): readonly MetadataRecord[] {
  const topics = groupByTopic(elected, ({ partition, epoch, abandoned, divergedTo }) => ({
    partition,
    epoch,
    abandoned,
    divergedTo,
  }));
  return topics.length === 0 ? [] : [{ kind: "unclean-elections", topics }];
}
