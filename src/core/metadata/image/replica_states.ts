// Derives Kafka's view of a partition (replicas, ISR) from its placements and gaps.
//
// A partition can have many copysets: one per stripe, and different ones for older epochs. The replica
// list is the copyset with the fewest in-sync members, so that Kafka's tools compute the right
// replication factor, under-replicated partitions and partitions under min.insync.replicas.

import { isOffline } from "../../../contracts/host/commands.ts";
import {
  copysetCount,
  hasMember,
  memberAt,
  minCopysetOverlap,
  negativeQuorum,
  nodesetOf,
  type Placement,
} from "../../../contracts/log/copyset.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import type { ClusterImage } from "./image.ts";

export interface Replicas {
  /** The preferred leader comes first. During a reassignment, the old replicas follow the new ones. */
  readonly replicaNodes: readonly NodeId[];
  readonly isrNodes: readonly NodeId[];
  readonly offlineReplicas: readonly NodeId[];
}

/** The weakest copyset of a placement. */
interface CopysetState {
  readonly replicas: Replicas;
  /** Online nodes of the whole nodeset. */
  readonly onlineCount: number;
  /** Members outside the ISR. */
  readonly deficit: number;
  readonly isWritable: boolean;
  readonly isReadable: boolean;
}

/** Whether the node has no gap, and has proven since its start that it lacks nothing else. */
export function isCaughtUp(image: ClusterImage, slot: Slot, node: NodeId): boolean {
  if (image.gaps.find(slot, node) !== undefined) return false;
  return image.nodeOf(node)?.isUnproven !== true || isUnreplicated(image, slot);
}

/** A sole replica has no peer to compare with. */
function isUnreplicated(image: ClusterImage, slot: Slot): boolean {
  return image.placementsOf(slot).every(({ table }) => table.width === 1);
}

/** Whether the node is caught up, and is a replica of every epoch or has finished copying them. */
export function hasRecords(image: ClusterImage, slot: Slot, node: NodeId): boolean {
  if (!isCaughtUp(image, slot, node)) return false;
  if (image.reassignmentOf(slot)?.caughtUp.includes(node) === true) return true;
  return image.placementsOf(slot).every(({ table }) => hasMember(table, node));
}

/** The replicas that keep committed batches which the log lacks, until an unclean election (ADR 130). */
export function conflictingReplicas(image: ClusterImage, slot: Slot): readonly NodeId[] {
  const electedEpoch = image.uncleanElectionOf(slot)?.epoch ?? 0;
  return image.gaps
    .of(slot)
    .flatMap(({ node, conflictEpoch }) => (conflictEpoch > electedEpoch ? node : []));
}

/** Whether a write quorum is online. Without one, a new leader could not finish its epoch recovery. */
export function hasOnlineQuorum(
  image: ClusterImage,
  slot: Slot,
  { table, writeQuorum }: Placement = image.placementOf(slot),
): boolean {
  const online = nodesetOf(table).filter(
    (node) => !isOffline(image.nodeOf(node)?.state ?? "fenced"),
  );
  return minCopysetOverlap(table, online) >= writeQuorum;
}

/**
 * How many replicas of one of the partition's placements must be in sync. A sealed epoch takes no
 * writes, and a higher write quorum only means that more replicas stored its records. So it needs no
 * more than the topic requires now.
 */
export function minIsrOf(image: ClusterImage, slot: Slot, placement: Placement): number {
  if (placement === image.targetPlacementOf(slot)) return placement.writeQuorum;
  return Math.min(placement.writeQuorum, image.placementOf(slot).writeQuorum);
}

/** Valid until the image changes. Results are shared, because a response may have 100,000. */
export class ReplicaStates {
  readonly #image: ClusterImage;
  readonly #offline: readonly NodeId[];
  readonly #hasUnproven: boolean;
  /** By placement and by the nodes that have a gap. */
  readonly #cache = new Map<Placement, Map<string, CopysetState>>();

  /** The `offline` nodes count as offline in addition to the fenced ones. */
  constructor(image: ClusterImage, offline: readonly NodeId[] = []) {
    this.#image = image;
    this.#offline = offline;
    this.#hasUnproven = [...image.nodes()].some(({ isUnproven }) => isUnproven);
  }

  isOnline(node: NodeId): boolean {
    return !isOffline(this.#image.nodeOf(node)?.state ?? "fenced") && !this.#offline.includes(node);
  }

  #isInSync(slot: Slot, node: NodeId): boolean {
    if (!this.isOnline(node) || this.#image.nodeOf(node)?.isLimbo === true) return false;
    return isCaughtUp(this.#image, slot, node);
  }

  of(slot: Slot): Replicas {
    const reassignment = this.#image.reassignmentOf(slot);
    if (reassignment === null)
      return this.#withLeader(slot, this.#weakest(slot, this.#image.placementsOf(slot)));
    const { from, to } = this.moveOf(slot);
    const replicaNodes = [...new Set([...to, ...from])];
    const hasData = (node: NodeId): boolean =>
      from.includes(node) || reassignment.caughtUp.includes(node);
    return {
      replicaNodes,
      isrNodes: replicaNodes.filter((node) => hasData(node) && this.#isInSync(slot, node)),
      offlineReplicas: replicaNodes.filter((node) => !this.isOnline(node)),
    };
  }

  /** The replicas before and after the move of a partition that is being reassigned. */
  moveOf(slot: Slot): { readonly from: readonly NodeId[]; readonly to: readonly NodeId[] } {
    const oldest = this.#image.reassignmentOf(slot)?.moves?.at(-1);
    const placements =
      oldest === undefined ? this.#image.placementsOf(slot) : [oldest.to, oldest.from];
    const to = this.#weakest(slot, placements.slice(0, 1)).replicaNodes;
    // The oldest placement wins a tie, because members of later ones may lack its records.
    const older = placements.slice(1).reverse();
    return { from: older.length === 0 ? to : this.#weakest(slot, older).replicaNodes, to };
  }

  isUnderMinIsr(slot: Slot, placement: Placement): boolean {
    const inSyncMin = placement.table.width - this.stateOf(slot, placement).deficit;
    return inSyncMin < minIsrOf(this.#image, slot, placement);
  }

  /** Whether the topic's min.insync.replicas exceeds the replication factor, so acks=all fails. */
  isMinIsrTooHigh(slot: Slot): boolean {
    const { width } = this.#image.placementOf(slot).table;
    return (this.#image.slotTopic(slot)?.minInsyncReplicas(width) ?? 0) > width;
  }

  /**
   * A copyset of an older epoch may not contain the leader, but Kafka's tools expect it in the list. It
   * takes the place of a member that is equally in sync, so the counts stay the same. If there is none,
   * it is added outside the ISR.
   */
  #withLeader(slot: Slot, replicas: Replicas): Replicas {
    const leader = this.#image.leaderOf(slot);
    if (replicas.replicaNodes.includes(leader)) return replicas;
    const { table } = this.#image.placementOf(slot);
    if (table.strategy === "per_record_coordinator" || !hasMember(table, leader)) return replicas;
    const isInSync = this.#isInSync(slot, leader);
    const replaced = replicas.replicaNodes.findLast(
      (node) => this.#isInSync(slot, node) === isInSync,
    );
    const replicaNodes = [leader, ...replicas.replicaNodes.filter((node) => node !== replaced)];
    return {
      replicaNodes,
      isrNodes: replicas.isrNodes.map((node) => (node === replaced ? leader : node)),
      offlineReplicas: replicaNodes.filter((node) => !this.isOnline(node)),
    };
  }

  #weakest(slot: Slot, placements: readonly Placement[]): Replicas {
    const states = placements.map((placement) => this.stateOf(slot, placement));
    return states.reduce((a, b) => (b.deficit > a.deficit ? b : a)).replicas;
  }

  stateOf(slot: Slot, placement: Placement): CopysetState {
    let key = this.#hasUnproven && isUnreplicated(this.#image, slot) ? "sole," : "";
    for (const { node } of this.#image.gaps.of(slot)) key += `${node},`;
    const byGaps = this.#cache.get(placement) ?? new Map<string, CopysetState>();
    let state = byGaps.get(key);
    if (state === undefined) {
      state = this.#computeState(slot, placement);
      this.#cache.set(placement, byGaps.set(key, state));
    }
    return state;
  }

  #computeState(slot: Slot, placement: Placement): CopysetState {
    const { table, salt, writeQuorum } = placement;
    const online = nodesetOf(table).filter((node) => this.isOnline(node));
    const inSync = online.filter((node) => this.#isInSync(slot, node));
    const inSyncMin = minCopysetOverlap(table, inSync);
    const onlineMin = minCopysetOverlap(table, online);
    const offlineSpares = placement.spares?.nodes.filter((node) => !this.isOnline(node)) ?? [];
    for (let i = salt; ; i += 1) {
      const replicaNodes = Array.from({ length: table.width }, (_, position) =>
        memberAt(table, i % copysetCount(table), position),
      );
      const isrNodes = replicaNodes.filter((node) => inSync.includes(node));
      if (isrNodes.length > inSyncMin) continue;
      const offlineReplicas = replicaNodes.filter((node) => !online.includes(node));
      return {
        replicas: { replicaNodes, isrNodes, offlineReplicas },
        onlineCount: online.length,
        deficit: table.width - inSyncMin,
        // A replica with a gap still stores new batches, and serves the old ones that it has.
        isWritable: onlineMin >= writeQuorum,
        isReadable: inSyncMin > 0 || onlineMin - offlineSpares.length >= negativeQuorum(placement),
      };
    }
  }
}
