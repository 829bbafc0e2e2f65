// How far the erasure of a key has come (ADR 415). Each partition's leader reports its own marker, and
// every interface combines the reports here.

/** The most keys in one DescribeErasures request. */
export const erasureKeysMax = 1000;

/**
 * In the order of progress. The index is the state on the wire.
 *
 * - `none`: the key has no marker, or has records in a partition without one.
 * - `hidden`: a read of the key stops at the marker.
 * - `removed`: a replay of the topic lacks the earlier records too.
 * - `erased`: no file of a node and no object in the bucket has them.
 */
export const erasureStates = ["none", "hidden", "removed", "erased"] as const;
export type ErasureState = (typeof erasureStates)[number];

/** What one partition knows about one key. */
export interface PartitionErasure {
  /** An index into `erasureStates`. It is `none` while an open transaction precedes the marker. */
  readonly state: number;
  /** The offset and the timestamp of the key's last marker, or -1. */
  readonly markerOffset: number;
  readonly markerTimestamp: number;
  /** Without a marker: whether the partition may have records of the key. */
  readonly hasRecords: boolean;
  readonly waitsFor: string | null;
  /** When the state should be `erased`, in Unix ms, or -1 without a marker. */
  readonly deadline: number;
}

export interface ErasureStatus {
  readonly state: ErasureState;
  /** What must happen before the next state, as a phrase for users. Null if nothing is pending. */
  readonly waitsFor: string | null;
  /** The time of the last marker, and when the state should be `erased`. Unix ms, or null without a marker. */
  readonly requestedAt: number | null;
  readonly deadline: number | null;
}

/** Whether a read of the key stops at the marker at `offset`, or at a later one. */
export function isMarkerVisible(erasure: PartitionErasure, offset: number): boolean {
  return erasure.markerOffset >= offset && erasure.state > 0;
}

/**
 * Takes the key's entry of every partition that can have the key. The least advanced marker decides. A
 * partition without a marker matters only if it has the key: a mirror's standby and a topic that has grown
 * cannot tell which partitions the key had when it was erased.
 */
export function combineErasures(partitions: readonly PartitionErasure[]): ErasureStatus {
  const marked = partitions.filter(({ markerOffset }) => markerOffset >= 0);
  const [slowest] = marked.toSorted((a, b) => a.state - b.state || b.deadline - a.deadline);
  const nothing = { state: "none", waitsFor: null, requestedAt: null, deadline: null } as const;
  if (slowest === undefined) return nothing;
  if (partitions.some(({ markerOffset, hasRecords }) => markerOffset < 0 && hasRecords))
    return {
      ...nothing,
      waitsFor: "a marker in a partition that has records of the key; erase the key again",
    };
  return {
    state: erasureStates[slowest.state] ?? "none",
    waitsFor: slowest.waitsFor,
    requestedAt: Math.max(...marked.map(({ markerTimestamp }) => markerTimestamp)),
    deadline: Math.max(...marked.map(({ deadline }) => deadline)),
  };
}
