// The offsets that a repair task compares in one round, with their digests and the missing batches.

import { f64At } from "../../base/arrays.ts";
import type { LeaderEpoch, NodeId } from "../../base/ids.ts";
import type { PeerWait } from "../../base/link_progress.ts";
import {
  copysetCount,
  isReplicaAt,
  memberAt,
  nodesetOf,
  type Placement,
  positionOf,
} from "../../contracts/log/copyset.ts";
import type { EpochRange } from "../../contracts/log/epochs.ts";
import type { Evidence } from "./absence.ts";
import { digestStride, noDigest, oneBlockShift } from "./messages.ts";
import type { Status } from "./repair_backlog.ts";

/** Consecutive batches. `base` advances as they arrive. */
export interface MissingRun {
  base: number;
  end: number;
  /** The nodes that have all of it. */
  readonly sources: NodeId[];
  /** The node that got the last request. A retry goes there too, and joins the original. */
  source: NodeId | null;
  isRequested: boolean;
  /** Follows the request while `isRequested`. */
  wait: PeerWait | null;
}

/** Batches that a response should have at most. They are appended in one step. */
export const runBatchesMax = 512;

type Bounds = "from" | "to" | "limit" | "firstEpoch" | "epoch" | "range" | "target";

export class RepairWindow {
  /** It covers the batches with base offsets in [from, to). */
  readonly from: number;
  readonly to: number;
  /** Up to here, the following offsets have the same status and placement. */
  readonly limit: number;
  /** The epochs of the first and the last offset. */
  readonly firstEpoch: LeaderEpoch;
  readonly epoch: LeaderEpoch;
  readonly range: EpochRange;
  /**
   * Identifies the placement of `range`, and is never 0. A digest counts only under the placement
   * under which it was requested and read:
   *
   * 1. Node 2 lags. Its response to node 4, which lists no batch, is delayed.
   * 2. Node 2 catches up, and a move makes it the only replica.
   * 3. A move to node 4 begins. The old response would now prove that the batches are lost.
   *
   * A request ID would also discard the response of a slow disk whenever a window is repeated.
   */
  readonly placementHash: number;
  /** Where a reassignment moves the range. Null for the task's `own` offsets. */
  readonly target: Placement | null;
  /** Includes this node's, once the task is comparing. */
  readonly digests = new Map<NodeId, { readonly evidence: Evidence; digest: Float64Array }>();
  /** The peers whose last `digest-response` had a read error. They still owe a whole digest. */
  readonly unreadable = new Set<NodeId>();
  /** The digest requests that have no response yet. */
  readonly waits = new Map<NodeId, PeerWait>();
  /** While pulling, in ascending order. */
  missing: MissingRun[] = [];
  /** While pulling: the status of the offsets once `missing` is stored. Null if they are done then. */
  outcome: Status | null = null;
  /** The mean size of the batches in the last response, or a guess. */
  batchBytes = 512;
  /** When the window last advanced, and when it last sent or repeated its requests. */
  progressAt: number;
  sentAt = -Infinity;
  private readonly node: NodeId;

  constructor(node: NodeId, bounds: Pick<RepairWindow, Bounds>, now: number) {
    this.node = node;
    this.from = bounds.from;
    this.to = bounds.to;
    this.limit = bounds.limit;
    this.firstEpoch = bounds.firstEpoch;
    this.epoch = bounds.epoch;
    this.range = bounds.range;
    this.placementHash = placementHashOf(bounds.range.placement);
    this.target = bounds.target;
    this.progressAt = now;
  }

  /** The window needs nothing below this offset. */
  get cursor(): number {
    return this.missing[0]?.base ?? this.from;
  }

  /** Where the next window starts. The last batch can extend two billion offsets past `to`. */
  get end(): number {
    const ends = this.digests.values().map(({ digest }) => endOf(digest));
    return Math.min(this.limit, Math.max(this.to, ...ends));
  }

  /** The largest blocks in which all batches have the same replicas, before and after a move. */
  get shift(): number {
    const { placement } = this.range;
    // This may become the only replica of a batch, so each is read and verified.
    if (this.target !== null && this.target.table.width < placement.table.width) return 0;
    const shiftOf = ({ table, shift }: Placement): number =>
      nodesetOf(table).length === table.width ? oneBlockShift : shift;
    return Math.min(shiftOf(placement), shiftOf(this.target ?? placement));
  }

  /** The copysets whose batches this node needs, each with the range's spares. */
  copysets(): readonly (readonly NodeId[])[] {
    const { target, node } = this;
    const { placement } = this.range;
    const { table, spares } = placement;
    const copysets: NodeId[][] = [];
    for (let copyset = 0; copyset < copysetCount(table); copyset += 1) {
      const nodes = Array.from({ length: table.width }, (_, at) => memberAt(table, copyset, at));
      for (const spare of spares?.nodes ?? []) if (!nodes.includes(spare)) nodes.push(spare);
      const isReceiver =
        target !== null &&
        (!hasSameBlocks(placement, target) || positionOf(target.table, copyset, node) >= 0);
      if (isReceiver || nodes.includes(node)) copysets.push(nodes);
    }
    return copysets;
  }

  addDigest(node: NodeId, digest: Float64Array, evidence: Evidence): void {
    const cursor = new DigestCursor(digest);
    for (const run of this.digests.has(node) ? [] : this.missing) {
      let { base } = run;
      while (base < run.end && cursor.seek(base)) base = cursor.end;
      if (base >= run.end) run.sources.push(node);
    }
    this.digests.set(node, { evidence, digest });
  }

  /**
   * Whether the digests, without that of `except`, list a batch for every offset. Further ones could then
   * add nothing, so repair needs no read quorum.
   */
  isFullyListed(except: NodeId | null): boolean {
    return this.pieces().every(
      ({ isStored, sources }) => isStored || sources.some((node) => node !== except),
    );
  }

  /** Sets `missing` to the batches that this node should store and that only other nodes list. */
  findMissing(): void {
    const wanted = this.target ?? this.range.placement;
    let count = 0;
    for (const { base, end, isOneBatch, sources } of this.pieces()) {
      if (sources.length === 0 || !isReplicaAt(wanted, base, this.node)) continue;
      const last = this.missing.at(-1);
      const canJoin = isOneBatch && count < runBatchesMax && last?.end === base;
      if (canJoin && last.sources.join() === sources.join()) last.end = end;
      else {
        this.missing.push({ base, end, sources, source: null, isRequested: false, wait: null });
        count = 0;
      }
      count += 1;
    }
  }

  /**
   * Splits the window at the bounds of all entries, which are also bounds of batches. Each piece is
   * stored here or not, and has the peers that list it and are among its replicas.
   */
  private *pieces() {
    const local = new DigestCursor(this.digests.get(this.node)?.digest ?? noDigest);
    const cursors = Array.from(
      this.digests,
      ([node, { digest }]) => [node, new DigestCursor(digest)] as const,
    );
    for (let base = this.from; base < this.to;) {
      const isStored = local.seek(base);
      const sources: NodeId[] = [];
      let end = isStored ? local.end : local.base;
      let isOneBatch = false;
      for (const [node, cursor] of isStored ? [] : cursors) {
        const isListed = cursor.seek(base);
        end = Math.min(end, isListed ? cursor.end : cursor.base);
        isOneBatch ||= isListed && cursor.isOneBatch;
        if (isListed && isReplicaAt(this.range.placement, base, node)) sources.push(node);
      }
      yield { base, end, isStored, isOneBatch, sources };
      base = end;
    }
  }
}

/** Whether both placements give each offset the same copyset index. */
export function hasSameBlocks(a: Placement, b: Placement): boolean {
  const count = copysetCount(a.table);
  if (count !== copysetCount(b.table)) return false;
  return count === 1 || (a.shift === b.shift && a.salt === b.salt);
}

/** FNV-1a. It covers the table's members, because its ID is valid only within one metadata image. */
export function placementHashOf({ table, salt, shift, writeQuorum, spares }: Placement): number {
  const layout = [table.width, salt, shift, writeQuorum, spares?.from ?? -1];
  const text = [layout, table.members, spares?.nodes ?? []].map((each) => each.join()).join(";");
  let hash = 0x811c9dc5;
  for (let at = 0; at < text.length; at += 1)
    hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  return 1 + (hash >>> 0);
}

function endOf(digest: Float64Array): number {
  const last = digest.length - digestStride;
  return last < 0 ? 0 : f64At(digest, last) + f64At(digest, last + 1);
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
