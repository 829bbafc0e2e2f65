// Plans the steps of a rebalance. placement/balancer.ts chooses the moves.

import type { Command, PartitionMove, PartitionName } from "../../../contracts/host/commands.ts";
import { hasMember, nodesetOf, type Placement } from "../../../contracts/log/copyset.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import type { ClusterImage } from "../image/image.ts";
import { hasRecords } from "../image/replica_states.ts";
import { isImpaired, isStopping } from "../placement/node_roles.ts";
import { placementOn, stripesOf } from "../placement/placement.ts";
import { withoutPin } from "../placement/placement_table.ts";
import { leaderCandidates, PartitionChanges, startReassignments } from "./plan_partitions.ts";
import { errorResult, type Plan, success } from "./plan_result.ts";

type CommandOf<K extends Command["kind"]> = Extract<Command, { kind: K }>;

export function planRebalance(
  image: ClusterImage,
  { kind, status, moves }: CommandOf<"rebalance">,
): Plan {
  if (status.version !== image.rebalance.version) {
    const result = errorResult(ErrorCode.INVALID_REQUEST, "the rebalance was changed concurrently");
    return { records: [], outcome: { kind, result } };
  }
  const changes = new PartitionChanges();
  const stripes = stripesOf(image);
  const copied: PartitionName[] = [];
  const started = new Set<Slot | undefined>();
  for (const move of moves) {
    const slot = slotOf(image, move);
    if (slot === undefined || !isCurrent(image, slot, move)) continue;
    const placement = image.placementOf(slot);
    if (placement.table.strategy === "per_partition")
      moveTo(image, slot, move, placementOn(move.to, placement.writeQuorum), changes);
    else if (move.copiesData || move.leader !== image.leaderOf(slot)) {
      // Records are copied to spread their copysets, which an operator's nodeset may prevent.
      const next = stripes.place(move.copiesData ? withoutPin(placement) : placement, move.leader);
      if (move.leader === image.leaderOf(slot)) changes.place(move, next);
      else changes.assign(move, image.epochOf(slot), move.leader, next);
    }
    if (move.copiesData) copied.push(move);
    started.add(slot);
  }
  // Canceling must not revert a reassignment that the rebalance did not start.
  const moving = status.moving.filter(
    (each) => moves.length === 0 || started.has(slotOf(image, each)),
  );
  const record = { kind, status: { ...status, moving, version: status.version + 1 } };
  return {
    records: [...changes.records(), ...startReassignments(copied), record],
    outcome: { kind, result: success },
  };
}

function slotOf(image: ClusterImage, { topic, partition }: PartitionName): Slot | undefined {
  return image.topicById(topic)?.slotOf(partition);
}

/** An operator's reassignment or a node failure takes precedence over the plan. */
function isCurrent(
  image: ClusterImage,
  slot: Slot,
  { from, to, leader, copiesData }: PartitionMove,
): boolean {
  if (image.reassignmentOf(slot) !== null) return false;
  const { table } = image.placementOf(slot);
  if (nodesetOf(table).join() !== from.join()) return false;
  const isStriped = table.strategy !== "per_partition";
  if (isStriped ? copiesData && to.length < table.width : to.length !== table.width) return false;
  const added = isStriped && copiesData ? to : to.filter((node) => !from.includes(node));
  const nodes = [leader, ...added].map((node) => image.nodeOf(node));
  return nodes.every((node) => node?.state === "active" && !isImpaired(node) && !isStopping(node));
}

/** Sets a per-partition placement. The leader is a node that has the records, if there is one. */
function moveTo(
  image: ClusterImage,
  slot: Slot,
  name: PartitionName,
  placement: Placement,
  changes: PartitionChanges,
): void {
  const current = image.leaderOf(slot);
  const candidates = leaderCandidates(image, nodesetOf(placement.table));
  const inSync = candidates.find((node) => hasRecords(image, slot, node));
  const stays = inSync !== candidates[0] && hasMember(placement.table, current);
  const leader = stays ? current : (inSync ?? candidates[0] ?? current);
  if (leader === current) changes.place(name, placement);
  else changes.assign(name, image.epochOf(slot), leader, placement);
}

export function planCancelRebalance(
  image: ClusterImage,
  { kind, at }: CommandOf<"cancel-rebalance">,
): Plan {
  const outcome = { kind, result: success };
  if (image.rebalance.state !== "running") return { records: [], outcome };
  let { movesDone, bytesDone } = image.rebalance;
  const changes = new PartitionChanges();
  for (const move of image.rebalance.moving) {
    const slot = slotOf(image, move);
    if (slot === undefined || image.reassignmentOf(slot) === null) {
      movesDone += 1;
      bytesDone += move.bytes;
      continue;
    }
    const former = revertTarget(image, slot);
    if (former !== null) moveTo(image, slot, move, former, changes);
  }
  const version = image.rebalance.version + 1;
  const ended = { state: "canceled", finishedAt: at, waitingFor: null, moving: [] } as const;
  const status = { ...image.rebalance, ...ended, version, movesDone, bytesDone };
  return { records: [...changes.records(), { kind: "rebalance", status }], outcome };
}

/** Null if the move has to finish: the partition is striped, or its old placement is no longer valid. */
function revertTarget(image: ClusterImage, slot: Slot): Placement | null {
  const { table, writeQuorum } = image.placementOf(slot);
  const nodes = nodesetOf(image.formerPlacementOf(slot).table);
  if (table.strategy !== "per_partition" || nodes.length !== table.width) return null;
  return nodes.every((node) => image.nodeOf(node)?.state === "active")
    ? placementOn(nodes, writeQuorum)
    : null;
}
