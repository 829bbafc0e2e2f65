// An immutable view of one partition's leader epochs in the metadata.
//
// Invariants: epochs increase; an end offset is set once; an epoch starts where the previous one
// ends; at most one epoch has a start and no end. Empty sealed epochs are not listed, and a batch of an
// unlisted epoch is an orphan.
//
// A partition can have thousands of epochs. Routine work uses `ranges`, or looks up single epochs.

import { hasReplica, nodesetOf, type Placement, samePlacement } from "./copyset.ts";
import { EpochStarts } from "./epoch_starts.ts";
import { countLeading, elementAt } from "../../base/arrays.ts";
import {
  type LeaderEpoch,
  type NodeId,
  type None,
  type Offset,
  offset as toOffset,
} from "../../base/ids.ts";

/** A `recovering` epoch has no start offset yet, and a `sealed` one has its end offset. */
export type EpochState = "recovering" | "open" | "sealed";

/** Consecutive epochs that differ in nothing that quorums and repair depend on. */
export interface EpochRange {
  /** The last epoch of the range. */
  readonly epoch: LeaderEpoch;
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

export interface EpochRecord extends EpochRange {
  readonly leader: NodeId;
  /**
   * Metadata index of the leader's registration, which identifies its process. 0 for past epochs.
   */
  readonly leaderIncarnation: number;
  readonly state: EpochState;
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
  /** Until this epoch is sealed, only its leader knows where the gap ends. 0 if the replica knows. */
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
  /** A high watermark that the replica may have acknowledged and lost, and its epoch. 0: none. */
  readonly committedTo?: number;
  readonly committedEpoch?: number;
}

/** Why a replica leaves the ISR, as the log of the reporting node says it. */
export const gapReasons = {
  silent: "it did not acknowledge a batch in time, and its link was not delivering one",
  slowLink: "its batches were still arriving after 30 s; its link is slower than the writes",
  behind: "it is further behind than the leader can keep batches for",
  offline: "it was offline when the partition changed its leader",
  restarted: "it has restarted, and has yet to copy or verify its records",
  incomplete: "it lacks committed records",
  corrupt: "its store has found corruption",
  diverged: "its log differs from the committed one",
} as const;
export type GapReason = keyof typeof gapReasons;

export interface RecordedGap extends Required<Gap> {
  /** Changes with every report, so that a replica cannot close a gap that it has not seen. */
  readonly version: number;
}

/** A replica stores each of its committed batches that starts below `offset`. */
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
  const committedEpoch = Math.max(a.committedEpoch ?? 0, b.committedEpoch ?? 0);
  const committedIn = (gap: Gap): number =>
    gap.committedEpoch === committedEpoch ? (gap.committedTo ?? 0) : 0;
  return {
    node: a.node,
    from: Math.min(a.from, b.from),
    epoch: Math.max(a.epoch, b.epoch),
    limboEpoch: Math.max(a.limboEpoch ?? 0, b.limboEpoch ?? 0),
    divergedTo: Math.max(a.divergedTo ?? 0, b.divergedTo ?? 0),
    conflictEpoch: Math.max(a.conflictEpoch ?? 0, b.conflictEpoch ?? 0),
    committedTo: Math.max(committedIn(a), committedIn(b)),
    committedEpoch,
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
  /** In ascending order: the sealed epochs in as few ranges as possible, then each of `unsealed`. */
  readonly ranges: readonly EpochRange[];
  readonly sealed: EpochStarts;
  /** The epoch that has a start and no end, then the recovering one if there is one. */
  readonly unsealed: readonly EpochRecord[];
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
    partition.ranges.some(({ placement }) => has(placement)) ||
    reassignmentNodes(partition.reassignment, partition.placement).includes(node)
  );
}

export function epochRecord(partition: PartitionEpochs, epoch: number): EpochRecord | undefined {
  for (const record of partition.unsealed) if (record.epoch === epoch) return record;
  const index = partition.sealed.countUpTo(epoch) - 1;
  const isListed = index >= 0 && partition.sealed.epochAt(index) === epoch;
  return isListed ? sealedRecordAt(partition, index) : undefined;
}

/** Returns the epoch whose range contains the offset. */
export function epochContaining(
  partition: PartitionEpochs,
  offset: number,
): EpochRecord | undefined {
  const unsealed = unsealedEpoch(partition);
  if (unsealed !== undefined && offset >= unsealed.start) return unsealed;
  const index = partition.sealed.countStartedBy(offset) - 1;
  return index < 0 ? undefined : sealedRecordAt(partition, index);
}

/** Returns the first later epoch that has a start. `epoch` need not be listed. */
export function epochAfter(partition: PartitionEpochs, epoch: number): EpochRecord | undefined {
  const index = partition.sealed.countUpTo(epoch);
  if (index < partition.sealed.count) return sealedRecordAt(partition, index);
  const unsealed = unsealedEpoch(partition);
  return unsealed !== undefined && unsealed.epoch > epoch ? unsealed : undefined;
}

/** Returns the epoch that has a start and no end, which epoch recovery seals. */
export function unsealedEpoch(partition: PartitionEpochs): EpochRecord | undefined {
  return partition.unsealed[0];
}

/** Builds a record for every epoch, in ascending order. For admin APIs and checkers. */
export function listEpochs(partition: PartitionEpochs): EpochRecord[] {
  const { sealed, unsealed } = partition;
  const records = Array.from({ length: sealed.count }, (_, at) => sealedRecordAt(partition, at));
  return [...records, ...unsealed];
}

/** The inverse of `listEpochs`. */
export function packEpochs(
  records: readonly EpochRecord[],
): Pick<PartitionEpochs, "ranges" | "sealed" | "unsealed"> {
  const sealed = records.filter(({ end }) => end >= 0);
  const unsealed = records.slice(sealed.length);
  const ranges: EpochRange[] = [];
  for (const { epoch, start, end, placement, lossPossible, abandoned } of sealed) {
    const last = ranges.at(-1);
    const isSame =
      last?.lossPossible === lossPossible &&
      last.abandoned?.join() === abandoned?.join() &&
      samePlacement(last.placement, placement);
    if (isSame) ranges[ranges.length - 1] = { ...last, epoch, end };
    else
      ranges.push({ epoch, start, end, placement, lossPossible, ...(abandoned && { abandoned }) });
  }
  const starts = sealed.map((record) => ({ ...record, start: toOffset(record.start) }));
  return { ranges: [...ranges, ...unsealed], sealed: EpochStarts.of(starts), unsealed };
}

function sealedRecordAt({ ranges, sealed }: PartitionEpochs, index: number): EpochRecord {
  const epoch = sealed.epochAt(index);
  const olderCount = countLeading(ranges.length, (at) => elementAt(ranges, at).epoch < epoch);
  const range = elementAt(ranges, olderCount);
  const record: EpochRecord = {
    epoch,
    leader: sealed.leaderAt(index),
    leaderIncarnation: 0,
    placement: range.placement,
    end: range.epoch === epoch ? range.end : sealed.startAt(index + 1),
    lossPossible: range.lossPossible,
    state: "sealed",
    start: sealed.startAt(index),
  };
  return range.abandoned === undefined ? record : { ...record, abandoned: range.abandoned };
}
