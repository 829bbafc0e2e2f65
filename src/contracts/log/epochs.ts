// An immutable view of one partition's leader epochs in the metadata.
//
// Invariants: epochs increase; an end offset is set once; an epoch starts where the previous one
// ends; at most one epoch has a start and no end.

import { hasReplica, nodesetOf, type Placement, samePlacement } from "./copyset.ts";
import { countLeading, elementAt } from "../../base/arrays.ts";
import type { LeaderEpoch, NodeId, None, Offset } from "../../base/ids.ts";

/** A `recovering` epoch has no start offset yet, and a `sealed` one has its end offset. */
export type EpochState = "recovering" | "open" | "sealed";

export interface EpochRecord {
  readonly epoch: LeaderEpoch;
  readonly leader: NodeId;
  /**
   * Metadata index of the leader's registration, which identifies its process. 0 for past epochs.
   */
  readonly leaderIncarnation: number;
  readonly state: EpochState;
  /** -1 = not known yet. */
  readonly start: Offset | None;
  /** Exclusive; -1 = not decided yet. */
  readonly end: Offset | None;
  readonly placement: Placement;
  /** Epoch recovery could not prove that no committed records followed `end`. */
  readonly lossPossible: boolean;
  /**
   * Set if an unclean election has accepted the loss of this epoch's records. Recovery, reads and
   * repair do not wait for these nodes, which have been offline ever since (ADR 63).
   */
  readonly abandoned?: readonly NodeId[];
}

/** When a batch counts as stored: in the page cache ("os") or synced to disk ("fsync"). */
export type Durability = "os" | "fsync";

/**
 * Sealed epochs are being copied to the partition's target placement. They keep their old placement
 * until every target node has its batches.
 */
export interface Reassignment {
  /** Metadata index at which the target placement was set. */
  readonly since: number;
  /** Target nodes that have finished. */
  readonly caughtUp: readonly NodeId[];
  /**
   * For a striped partition: the targets of the placements that change, newest first (ADR 97). Their
   * nodes are in the placement that they replace or in the partition's target placement, or lead it.
   */
  readonly moves?: readonly PlacementMove[];
}

export interface PlacementMove {
  readonly from: Placement;
  readonly to: Placement;
}

/** Where the reassignment in progress moves an epoch with this placement. Null if it stays. */
export function reassignedPlacement(
  { reassignment, placement }: PartitionEpochs,
  source: Placement,
): Placement | null {
  if (reassignment === null) return null;
  if (reassignment.moves === undefined) return placement;
  return reassignment.moves.find(({ from }) => samePlacement(from, source))?.to ?? null;
}

/** The nodes that must report that they caught up. `desired` is the partition's target placement. */
export function reassignmentNodes(
  reassignment: Reassignment | null,
  desired: Placement,
): readonly NodeId[] {
  if (reassignment === null) return [];
  const targets = reassignment.moves?.map(({ to }) => to) ?? [desired];
  return [...new Set(targets.flatMap(({ table }) => nodesetOf(table)))];
}

/** A replica may lack committed records from offset `from` on, so it is not in the ISR. */
export interface Gap {
  readonly node: NodeId;
  readonly from: number;
  /** The replica cannot repair the gap before this epoch is sealed. 0 if it need not wait. */
  readonly epoch: number;
  /**
   * The replica may have lost batches of epochs up to this one, and stays in limbo for this partition
   * after its node has left limbo. Defaults to 0, which means none.
   */
  readonly limboEpoch?: number;
  /** The replica has stored this high watermark, and an unclean election truncated the log below it. */
  readonly divergedTo?: number;
  /** The replica keeps committed batches beyond the end of this epoch, and serves nothing. 0: none. */
  readonly conflictEpoch?: number;
}

/** A replica stores each of its committed batches that starts below `offset` (ADR 132). */
export interface VerifiedOffset {
  /** 0 if nothing is verified. */
  readonly offset: number;
  /** A uint32 of the placements under which that holds. */
  readonly hash: number;
}

/** The `from` of a replica that lacks only chunk files. */
export const chunksOnly = Number.MAX_SAFE_INTEGER;

/** Returns a gap that includes both. They must be of the same replica. */
export function mergeGaps(a: Gap, b: Gap = a): Required<Gap> {
  return {
    node: a.node,
    from: Math.min(a.from, b.from),
    epoch: Math.max(a.epoch, b.epoch),
    limboEpoch: Math.max(a.limboEpoch ?? 0, b.limboEpoch ?? 0),
    divergedTo: Math.max(a.divergedTo ?? 0, b.divergedTo ?? 0),
    conflictEpoch: Math.max(a.conflictEpoch ?? 0, b.conflictEpoch ?? 0),
  };
}

export interface PartitionEpochs {
  /** The newest epoch. */
  readonly current: LeaderEpoch;
  /**
   * Base offset of the oldest batch in the replicated log. The client-visible log start may be inside
   * that batch, or below it if the partition is compacted.
   */
  readonly logStart: Offset;
  readonly durability: Durability;
  /** New batches are synced even at durability "os", which still applies to older ones. */
  readonly isTransactional?: boolean;
  /** The target placement. A leader whose epoch has a different one bumps the epoch. */
  readonly placement: Placement;
  readonly reassignment: Reassignment | null;
  /** Set after an unclean election: the highest `Gap.divergedTo` so far. */
  readonly divergedTo?: number;
  /** In ascending order, without empty sealed epochs. A batch of an unlisted epoch is an orphan. */
  readonly epochs: readonly EpochRecord[];
}

/**
 * Whether the node is the leader, or a replica in any retained or planned epoch. The target of a move
 * stays assigned after retention has deleted that epoch, because the reassignment awaits its report.
 */
export function isAssignedTo(partition: PartitionEpochs, node: NodeId): boolean {
  const has = (placement: Placement): boolean => hasReplica(placement, node);
  return (
    epochRecord(partition, partition.current)?.leader === node ||
    has(partition.placement) ||
    partition.epochs.some(({ placement }) => has(placement)) ||
    reassignmentNodes(partition.reassignment, partition.placement).includes(node)
  );
}

/** Callers look up every epoch of a partition, which can have thousands. */
export function epochRecord({ epochs }: PartitionEpochs, epoch: number): EpochRecord | undefined {
  // Each stored batch looks up the newest one.
  const newest = epochs[epochs.length - 1];
  const record = newest?.epoch === epoch ? newest : lastUpTo(epochs, "epoch", epoch);
  return record?.epoch === epoch ? record : undefined;
}

/** Returns the epoch whose range contains the offset. */
export function epochContaining(
  { epochs }: PartitionEpochs,
  offset: number,
): EpochRecord | undefined {
  const record = lastUpTo(epochs, "start", offset);
  return record !== undefined && (record.end < 0 || offset < record.end) ? record : undefined;
}

/** Returns the last epoch whose field is known and at most `max`. Only the newest can lack a start. */
function lastUpTo(
  epochs: readonly EpochRecord[],
  field: "epoch" | "start",
  max: number,
): EpochRecord | undefined {
  const count = countLeading(epochs.length, (at) => {
    const value = elementAt(epochs, at)[field];
    return value >= 0 && value <= max;
  });
  return count === 0 ? undefined : epochs[count - 1];
}

/** Returns the epoch that has a start and no end, which epoch recovery seals. */
export function unsealedEpoch(partition: PartitionEpochs): EpochRecord | undefined {
  for (let at = partition.epochs.length - 1; at >= 0; at -= 1) {
    const record = partition.epochs[at];
    if (record !== undefined && record.start >= 0) return record.end < 0 ? record : undefined;
  }
  return undefined;
}
