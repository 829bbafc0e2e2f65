// The state of one repair job: a range of a sealed epoch, compared one window of offsets at a time.

import { f64At } from "../../base/arrays.ts";
import { isReplicaAt, nodesetOf, type Placement } from "../../contracts/log/copyset.ts";
import type { LeaderEpoch, NodeId, Slot } from "../../base/ids.ts";
import { digestStride, oneBlockShift } from "./messages.ts";

/** Consecutive batches. `base` advances as they arrive. */
export interface MissingRange {
  base: number;
  end: number;
  /** The nodes that have all of it. */
  readonly sources: NodeId[];
  /** The node that got the last request. A retry goes there too, and joins the original. */
  source: NodeId | null;
  isRequested: boolean;
}

/** An estimate for a `MissingRange`. */
const missingRangeBytes = 160;
/** Batches that a response should have at most. They are appended in one step. */
export const runBatchesMax = 512;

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
  /** The index of the queue that runs the job, or null once it has finished or been canceled. */
  queue: number | null;
  /** The end of the window that starts at `from`. Equal to it while no window is open. */
  to: number;
  /** The batches that start below it are done. One from an earlier window can extend past `from`. */
  nextBase: number;
  localDigest: Float64Array | null;
  /** The local digest is uncertain because of corruption. */
  isCorrupt: boolean;
  readonly digests: Map<NodeId, { readonly limbo: boolean; readonly digest: Float64Array }>;
  /** Nodes sent a digest request since the last retry. */
  readonly queried: Set<NodeId>;
  isCompared: boolean;
  /** In ascending order. */
  missing: MissingRange[];
  /** Nodes that have failed to send batches. They are chosen last. */
  readonly failedSources: Set<NodeId>;
  /** The mean size of the batches in the last response, or a guess. */
  batchBytes: number;
  /** The first window that has a hole which a peer did not confirm, or Infinity. */
  unconfirmedFrom: number;
  /** Log position after the last pulled batch. */
  logPosition: number;
  /** Since the last batch arrived. */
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
    queue: null,
    to: from,
    nextBase: from,
    localDigest: null,
    isCorrupt: false,
    digests: new Map(),
    queried: new Set(),
    isCompared: false,
    missing: [],
    failedSources: new Set(),
    batchBytes: 512,
    unconfirmedFrom: Infinity,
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
  // The batches of a range must all have the same replicas.
  const sparesFrom = job.source.spares?.from ?? 0;
  if (sparesFrom > from) job.to = Math.min(job.to, sparesFrom);
}

/** Discards what is known about the window. `nextBase` stays, and the comparison resumes there. */
export function closeWindow(job: Job): void {
  job.to = job.from;
  job.isStalled = false;
  job.digests.clear();
  job.queried.clear();
  job.missing = [];
  job.localDigest = null;
  job.isCompared = false;
}

export function windowBytes({ localDigest, digests, missing }: Job): number {
  let bytes = (localDigest?.byteLength ?? 0) + missing.length * missingRangeBytes;
  for (const { digest } of digests.values()) bytes += digest.byteLength;
  return bytes;
}

function endOf(digest: Float64Array): number {
  const last = digest.length - digestStride;
  return last < 0 ? 0 : f64At(digest, last) + f64At(digest, last + 1);
}

/** The largest blocks in which all batches have the same replicas, before and after the job. */
export function digestShift({ source, target }: Job): number {
  // This may become the only replica of a batch, so each is read and verified.
  if (target !== null && target.table.width < source.table.width) return 0;
  const shiftOf = ({ table, shift }: Placement): number =>
    nodesetOf(table).length === table.width ? oneBlockShift : shift;
  return Math.min(shiftOf(source), shiftOf(target ?? source));
}

/** Visits a digest at ascending offsets. */
class DigestCursor {
  /** The entry that `seek` has found, or else the next one. Infinity after the last. */
  base = -1;
  end = -1;
  isOneBatch = false;
  readonly #digest: Float64Array;
  #at = 0;

  constructor(digest: Float64Array) {
    this.#digest = digest;
  }

  /** Returns whether an entry contains the offset. */
  seek(offset: number): boolean {
    for (const digest = this.#digest; this.end <= offset; this.#at += digestStride) {
      const isDone = this.#at === digest.length;
      this.base = isDone ? Infinity : f64At(digest, this.#at);
      this.end = isDone ? Infinity : this.base + f64At(digest, this.#at + 1);
      this.isOneBatch = !isDone && f64At(digest, this.#at + 2) !== 0;
    }
    return this.base <= offset;
  }
}

/**
 * Splits the window at the bounds of all entries, which are also bounds of batches. Each piece is
 * stored here or not, and has the peers that list it and are among its replicas.
 */
function* piecesOf(job: Job, localDigest: Float64Array) {
  const local = new DigestCursor(localDigest);
  const peers = Array.from(
    job.digests,
    ([node, { digest }]) => [node, new DigestCursor(digest)] as const,
  );
  for (let base = job.nextBase; base < job.to; ) {
    const isStored = local.seek(base);
    const sources: NodeId[] = [];
    let end = isStored ? local.end : local.base;
    let isOneBatch = false;
    for (const [node, cursor] of isStored ? [] : peers) {
      const isListed = cursor.seek(base);
      end = Math.min(end, isListed ? cursor.end : cursor.base);
      isOneBatch ||= isListed && cursor.isOneBatch;
      if (isListed && isPlacedOn(node, job.source, base)) sources.push(node);
    }
    yield { base, end, isStored, isOneBatch, sources };
    base = end;
  }
}

/**
 * Whether the digests together list a batch for every offset of the window, so that further ones could
 * add nothing. This lets repair proceed without a read quorum (ADR 60).
 */
export function isFullyListed(job: Job, localDigest: Float64Array): boolean {
  return piecesOf(job, localDigest).every(
    ({ isStored, sources }) => isStored || sources.length > 0,
  );
}

function isPlacedOn(node: NodeId, placement: Placement | null, base: number): boolean {
  return placement !== null && isReplicaAt(placement, base, node);
}

/** Returns the batches of the window that `self` should store and that only other nodes list. */
export function findMissing(job: Job, localDigest: Float64Array, self: NodeId): MissingRange[] {
  const missing: MissingRange[] = [];
  let count = 0;
  for (const { base, end, isOneBatch, sources } of piecesOf(job, localDigest)) {
    if (sources.length === 0) continue;
    if (!isPlacedOn(self, job.source, base) && !isPlacedOn(self, job.target, base)) continue;
    const last = missing.at(-1);
    const canJoin = isOneBatch && count < runBatchesMax && last?.end === base;
    if (canJoin && last.sources.join() === sources.join()) last.end = end;
    else {
      missing.push({ base, end, sources, source: null, isRequested: false });
      count = 0;
    }
    count += 1;
  }
  return missing;
}

/** Takes note of a digest that arrived after the comparison. */
export function addSource(job: Job, node: NodeId, digest: Float64Array): void {
  const cursor = new DigestCursor(digest);
  for (const range of job.missing) {
    let { base } = range;
    while (base < range.end && cursor.seek(base)) base = cursor.end;
    if (base >= range.end) range.sources.push(node);
  }
}
