// The status of a partition: whether it serves, and if not, why (ADR 68). Metadata responses, health
// reports and metrics all come from `PartitionStatuses.of`, so they cannot disagree.

import type { NodeId, Slot } from "../../../base/ids.ts";
import { negativeQuorum, type Placement, replicaNodesOf } from "../../../contracts/log/copyset.ts";
import {
  leaderProblems,
  localProblems,
  type PartitionProblem,
  replicaProblems,
} from "../../../contracts/operations/partition_problems.ts";
import type { ControllerState } from "../../../contracts/host/node_contract.ts";
import type { ClusterImage } from "./image.ts";
import { conflictingReplicas, ReplicaStates } from "./replica_states.ts";

/** What a node knows in addition to the metadata. */
export interface Observations {
  readonly controller: ControllerState;
  /** Partitions that have been failing over for seconds, in one attempt or in one after another. */
  readonly failingOver: ReadonlyMap<Slot, "stalled" | "repeated">;
}

/** What only the leader of a partition knows. */
export interface LocalFaults {
  readonly isDiskFailing: boolean;
  readonly bySlot: ReadonlyMap<Slot, PartitionProblem>;
}

interface PartitionStatus {
  /** Null if the partition is available. */
  readonly problem: PartitionProblem | null;
  /** Null if no node is known to serve the partition. During a normal failover, the new leader. */
  readonly leader: NodeId | null;
  readonly isUnderReplicated: boolean;
  readonly isUnderMinIsr: boolean;
  readonly isReassigning: boolean;
}

/** Valid until the image or the observations change. */
export class PartitionStatuses {
  readonly replicas: ReplicaStates;
  readonly #withoutOwnDisk: ReplicaStates;
  readonly #image: ClusterImage;
  readonly #observations: Observations;

  constructor(image: ClusterImage, observations: Observations) {
    const { stopped, unreachable } = observations.controller;
    this.replicas = new ReplicaStates(image, [...stopped, ...unreachable]);
    this.#withoutOwnDisk = new ReplicaStates(image, [
      ...stopped,
      ...unreachable,
      image.settings.nodeId,
    ]);
    this.#image = image;
    this.#observations = observations;
  }

  of(slot: Slot, faults: LocalFaults): PartitionStatus {
    const image = this.#image;
    let isUnderReplicated = false;
    let isReadable = true;
    let isUnderMinIsr = this.replicas.isMinIsrTooHigh(slot);
    for (const placement of image.placementsOf(slot)) {
      const state = this.replicas.stateOf(slot, placement);
      isUnderReplicated ||= state.deficit > 0;
      isUnderMinIsr ||= this.replicas.isUnderMinIsr(slot, placement);
      isReadable &&= this.#isReadable(slot, placement, state);
    }
    const leaderProblem = this.#leaderProblem(slot);
    return {
      problem: leaderProblem ?? this.#requestProblem(slot, isReadable, faults),
      leader: leaderProblem === null ? image.leaderOf(slot) : null,
      isUnderReplicated,
      isUnderMinIsr,
      isReassigning: image.reassignmentOf(slot) !== null,
    };
  }

  /** The same as the `leader` of the status, without visiting the partition's older epochs. */
  leaderOf(slot: Slot): NodeId | null {
    return this.#leaderProblem(slot) === null ? this.#image.leaderOf(slot) : null;
  }

  #isReadable(slot: Slot, placement: Placement, state: { isReadable: boolean }): boolean {
    const abandoned = this.#image.uncleanElectionOf(slot)?.abandoned;
    if (state.isReadable || abandoned === undefined) return state.isReadable;
    return replicaNodesOf(placement).every(
      (node) => this.replicas.isOnline(node) || abandoned.includes(node),
    );
  }

  #leaderProblem(slot: Slot): PartitionProblem | null {
    const image = this.#image;
    const { controller, failingOver } = this.#observations;
    const leader = image.leaderOf(slot);
    if (controller.unreachable.includes(leader)) return leaderProblems.leaderUnconfirmed;
    if (!this.replicas.isOnline(leader)) return leaderProblems.leaderOffline;
    if (image.epochStateOf(slot) === "open") {
      // The unreachable nodes may have a controller. They cannot seal the epoch without a member of
      // every write quorum. If they have stopped instead, the leader still serves consumers.
      const mayBeDeposed = controller.unreachable.length > 0 && !this.#isWritable(slot);
      return mayBeDeposed ? leaderProblems.leaderUnconfirmed : null;
    }
    if (this.#hasLostOnlyReplica(slot, leader)) return leaderProblems.replicaLost;
    const target = image.targetPlacementOf(slot);
    const { onlineCount, deficit } = this.replicas.stateOf(slot, target);
    const needed = negativeQuorum(target);
    if (onlineCount < needed) return leaderProblems.failoverBlocked;
    if (controller.hasController && failingOver.get(slot) !== "stalled") return null;
    // Only the replicas know which copyset the epoch ends in, and whether its last batches are safe.
    const isShort = target.table.width - deficit < Math.max(needed, target.writeQuorum);
    return isShort ? leaderProblems.failoverBlocked : leaderProblems.failoverStalled;
  }

  /** Such a partition is not among the failovers, because it normally stays unsealed until it is used. */
  #hasLostOnlyReplica(slot: Slot, node: NodeId): boolean {
    const image = this.#image;
    const record = image.nodeOf(node);
    const target = image.targetOf(slot);
    const isLimbo =
      (record?.isLimbo === true && !record.isSyncedDataIntact) ||
      (image.gaps.find(slot, node)?.limboEpoch ?? 0) >= target;
    if (!isLimbo || !image.isOnlyOn(slot, node)) return false;
    return (
      image.slotTopic(slot)?.durability !== "os" &&
      (image.uncleanElectionOf(slot)?.epoch ?? 0) < target
    );
  }

  #requestProblem(slot: Slot, isReadable: boolean, faults: LocalFaults): PartitionProblem | null {
    if (!this.#isWritable(slot)) return replicaProblems.noWriteQuorum;
    const conflicting = conflictingReplicas(this.#image, slot);
    if (
      conflicting.length > 0 &&
      !this.#isWritable(slot, new ReplicaStates(this.#image, conflicting))
    )
      return replicaProblems.replicaConflict;
    if (!isReadable) return replicaProblems.recordsOffline;
    if (this.#observations.failingOver.has(slot)) return replicaProblems.leadersResigning;
    if (!this.#image.isLedBy(slot, this.#image.settings.nodeId)) return null;
    if (faults.isDiskFailing && !this.#isWritable(slot, this.#withoutOwnDisk))
      return localProblems.diskFailing;
    return faults.bySlot.get(slot) ?? null;
  }

  /** Only a controller can move the leader on to the desired placement. */
  #isWritable(slot: Slot, replicas = this.replicas): boolean {
    const placement = this.#observations.controller.hasController
      ? this.#image.placementOf(slot)
      : this.#image.targetPlacementOf(slot);
    return replicas.stateOf(slot, placement).isWritable;
  }
}
