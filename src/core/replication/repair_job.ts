// The state of one repair job: a range of a sealed epoch, compared one window of offsets at a time.

import { f64At } from "../../base/arrays.ts";
import { isReplicaAt, type Placement } from "../../contracts/log/copyset.ts";
import type { LeaderEpoch, NodeId, Slot } from "../../base/ids.ts";
import { digestStride } from "./messages.ts";

export interface MissingBatch {
  readonly end: number;
  readonly checksum: number;
  /** The nodes that have it. */
  readonly sources: NodeId[];
}

/** An estimate for a `MissingBatch` and its entry in the map. */
const missingBatchBytes = 160;

interface JobRange {
  readonly slot: Slot;
  readonly epoch: LeaderEpoch;
  /** Where the epoch is stored now. */
  readonly source: Placement;
  /** Where a reassignment moves it, or null. */
  readonly target: Placement | null;
  /** The job has yet to finish the batches with base offsets in [from, end). */
  from: number;
  end: number;
}

export interface Job extends JobRange {
  /** The queue that runs the job, or null once it has finished or been canceled. */
  priority: "urgent" | "routine" | null;
  /** The end of the window that starts at `from`. Equal to it while no window is open. */
  to: number;
  /** No batch starts in [from, nextBase), because one from an earlier window extends that far. */
  nextBase: number;
  localDigest: Float64Array | null;
  /** The local digest is uncertain because of corruption. */
  isCorrupt: boolean;
  readonly digests: Map<NodeId, { readonly limbo: boolean; readonly digest: Float64Array }>;
  /** Nodes sent a digest request since the last retry. */
  readonly queried: Set<NodeId>;
  isCompared: boolean;
  /** By base offset, in ascending order. */
  missing: Map<number, MissingBatch>;
  /** The base offset of the batch request in flight, or -1. */
  requested: number;
  /** Log position after the last pulled batch. */
  logPosition: number;
  retries: number;
  /** When to report that this replica has a gap. Null until one is found. */
  reportAt: number | null;
  /** The size of the window when the job last had to queue. */
  waitingBytes: number;
  /** The job has yielded with this window, and made no progress since. */
  isStalled: boolean;
  /** Set if the window was closed while only offline nodes could help. See `Repair.inputsOf`. */
  blockedInputs: string | null;
}

export function newJob({ slot, epoch, source, target, from, end }: JobRange): Job {
  return {
    slot,
    epoch,
    source,
    target,
    from,
    end,
    priority: null,
    to: from,
    nextBase: from,
    localDigest: null,
    isCorrupt: false,
    digests: new Map(),
    queried: new Set(),
    isCompared: false,
    missing: new Map(),
    requested: -1,
    logPosition: 0,
    retries: 0,
    reportAt: null,
    waitingBytes: 0,
    isStalled: false,
    blockedInputs: null,
  };
}

export function openWindow(job: Job, from: number, offsetsMax: number): void {
  job.nextBase = Math.max(
    job.nextBase,
    from,
    job.localDigest === null ? 0 : endOf(job.localDigest),
    ...job.digests.values().map(({ digest }) => endOf(digest)),
  );
  job.from = from;
  closeWindow(job);
  // A mirrored batch can span two billion offsets.
  job.to = Math.min(job.end, Math.max(from + offsetsMax, job.nextBase));
}

/** Discards what is known about the window. `nextBase` stays, so that it is compared again in full. */
export function closeWindow(job: Job): void {
  job.to = job.from;
  job.isStalled = false;
  job.digests.clear();
  job.queried.clear();
  job.missing.clear();
  job.requested = -1;
  job.localDigest = null;
  job.isCompared = false;
}

export function windowBytes({ localDigest, digests, missing }: Job): number {
  let bytes = (localDigest?.byteLength ?? 0) + missing.size * missingBatchBytes;
  for (const { digest } of digests.values()) bytes += digest.byteLength;
  return bytes;
}

function endOf(digest: Float64Array): number {
  const last = digest.length - digestStride;
  return last < 0 ? 0 : f64At(digest, last) + f64At(digest, last + 1);
}

/**
 * Whether the digests together list a batch for every offset of the window, so that further ones could
 * add nothing. This lets repair proceed without a read quorum (ADR 60).
 */
export function isFullyListed(job: Job, localDigest: Float64Array): boolean {
  const cursors = Array.from(job.digests, ([node, { digest }]) => ({ node, digest, at: 0 }));
  const local = { digest: localDigest, at: 0 };
  for (let next = job.nextBase; next < job.to; ) {
    const found = seek(local, next)
      ? local
      : cursors.find((each) => seek(each, next) && isPlacedOn(each.node, job.source, next));
    if (found === undefined) return false;
    next += f64At(found.digest, found.at + 1);
  }
  return true;
}

/** Advances the cursor, and returns whether the digest has a batch that starts at `base`. */
function seek(cursor: { readonly digest: Float64Array; at: number }, base: number): boolean {
  while ((cursor.digest[cursor.at] ?? base) < base) cursor.at += digestStride;
  return cursor.digest[cursor.at] === base;
}

function isPlacedOn(node: NodeId, placement: Placement | null, base: number): boolean {
  return placement !== null && isReplicaAt(placement, base, node);
}

/** Returns the batches of the window that `self` should store and that only other nodes list. */
export function findMissing(job: Job, localDigest: Float64Array, self: NodeId): Job["missing"] {
  const { source, target } = job;
  const stored = new Set<number>();
  for (let at = 0; at < localDigest.length; at += digestStride) stored.add(f64At(localDigest, at));
  const missing = new Map<number, MissingBatch>();
  for (const [node, { digest }] of job.digests)
    for (let at = 0; at < digest.length; at += digestStride) {
      const base = f64At(digest, at);
      if (base < job.from || stored.has(base)) continue;
      if (!isPlacedOn(node, source, base)) continue;
      if (!isPlacedOn(self, source, base) && !isPlacedOn(self, target, base)) continue;
      const known = missing.get(base);
      if (known !== undefined) known.sources.push(node);
      else {
        const end = base + f64At(digest, at + 1);
        missing.set(base, { end, checksum: f64At(digest, at + 2), sources: [node] });
      }
    }
  return job.digests.size === 1 ? missing : new Map([...missing].sort(([a], [b]) => a - b));
}

/** Takes note of a digest that arrived after the comparison. */
export function addSource(job: Job, node: NodeId, digest: Float64Array): void {
  for (let at = 0; at < digest.length; at += digestStride)
    job.missing.get(f64At(digest, at))?.sources.push(node);
}
