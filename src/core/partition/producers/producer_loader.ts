// Loads producer state from a partition's replicas, this node included (ADR 14).
//
// The leader periodically sends a producer snapshot to the current copyset. A load takes the newest
// valid snapshot from a read quorum and then replays the headers of all later batches. A snapshot is
// valid only up to the sealed end of its epoch. Without a readable one, all headers are replayed.
// Compacted batches are never replayed: the last chunk has the state at the end of the prefix.
// Headers that cover every offset need no quorum, because no other replica could add one (ADR 60).
//
// A replica that is ahead of the replay is paused while the pages of all loads exceed one bound.
// A replica that the replay has reached needs no room, so no load waits for another load's pages.

import { elementAt, viewOf } from "../../../base/arrays.ts";
import { Attribute } from "../../../contracts/log/batch_summary.ts";
import { copysetAt } from "../../../contracts/log/copyset.ts";
import type { EpochRecord, PartitionEpochs } from "../../../contracts/log/epochs.ts";
import {
  keyedProducerIdMin,
  type LeaderEpoch,
  type NodeId,
  type Offset,
  offset,
  type Slot,
} from "../../../base/ids.ts";
import {
  abortedPerPartitionMax,
  producerLoadsMax,
  retryIntervalMs,
} from "../../../limits/limits.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchBaseSequence,
  batchBytes,
  batchEndOffset,
  batchHeaderBytes,
  batchLastOffsetDelta,
  batchMaxTimestamp,
  batchProducerEpoch,
  batchProducerId,
  hasProducer,
} from "../../../wire/batch.ts";
import type { MessageOf } from "../peer_messages.ts";
import type { PrefixReads } from "../compaction/prefix_reads.ts";
import { run, type Signal, type Steps } from "../../../base/steps.ts";
import { epochsBetween, hasMoved, isCovered, isOrphan, membersOf } from "../coverage.ts";
import { type Environment, isOnline, isResponsive, logPartition } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peer_channel.ts";
import type { PeerRequest } from "../peer_requests.ts";
import { type ProducerStateSource, readFailed } from "./producer_state_source.ts";
import { ProducerTable } from "./producers.ts";
import { readMarker } from "../../../wire/markers.ts";

/** How far one replica has responded in the current phase. */
interface Progress {
  /** Start of its next page; the load's limit once it has finished. */
  next: Offset;
  /** False if it has skipped corrupt data or may have lost some. */
  isConclusive: boolean;
  /** Its last read ended in an I/O error. */
  hasFailed: boolean;
  /** Its next page has not been requested yet. */
  isPaused: boolean;
  /** Its pages that have not been applied in full, including those of an earlier attempt. */
  pages: { readonly end: number; readonly bytes: number }[];
}

interface Load {
  readonly slot: Slot;
  readonly request: PeerRequest;
  readonly limit: Offset;
  readonly needsHeaders: boolean;
  /** When the load began. */
  readonly epochs: PartitionEpochs;
  readonly done: (load: Load | null) => void;
  /** In the last phase, only `backlog` remains to be applied. */
  phase: "snapshot" | "prefix" | "headers" | "backlog";
  /** Only kept by a load that needs no headers. */
  snapshot: MessageOf<"producer-snapshot"> | null;
  /** The state after all batches below `replayedTo`, once `backlog` is empty. */
  table: ProducerTable;
  /** Headers below `replayedTo` in offset order. `table` has the first `appliedCount` of them. */
  backlog: (DataView | "trimmed")[];
  appliedCount: number;
  /** The size of the `pages` of all replicas. */
  pageBytes: number;
  replayedTo: number;
  /** The snapshot and the received headers cover every retained offset below this one. */
  contiguousTo: number;
  /** The offsets of received headers that `contiguousTo` has not reached. New ranges may overlap. */
  ranges: { readonly base: number; end: number }[];
  readonly replicas: Map<NodeId, Progress>;
  /** Each replica's current attempt to send its headers. See `endAttempt`. */
  readonly attempts: Map<NodeId, PeerRequest>;
  /** Headers with a producer id at or above `replayedTo`, by base offset. */
  readonly headers: Map<number, DataView>;
}

/** The running loads keep one aborted transaction for this many bytes of the `state` pool's size. */
const poolBytesPerLoadedAborted = 2048;
/** They keep one byte of pages for this many. Parsed, a page is three times larger. */
const poolBytesPerPageByte = 64;
/** The headers that one step applies, for all loads. A page has about half as many. */
export const headersPerStepMax = 32_768;
/** Moving this many entries of a table's index takes about as long as applying a header. */
const movesPerHeader = 2048;

export class ProducerLoader implements PartitionFeature {
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #source: ProducerStateSource;
  readonly #prefix: PrefixReads;
  readonly #loads = new Map<Slot, Load>();
  /** The reassignment, by metadata index, for which the newest snapshot was last pulled. */
  readonly #pulled = new Map<Slot, number>();
  /** The loads that have a backlog, least recently served first. */
  readonly #backlogged = new Set<Load>();
  /** What is left of `headersPerStepMax`. A tick or a page renews it. */
  #headersLeft = headersPerStepMax;

  constructor(
    env: Environment,
    peers: PeerChannel,
    source: ProducerStateSource,
    prefix: PrefixReads,
  ) {
    this.#prefix = prefix;
    this.#env = env;
    this.#peers = peers;
    this.#source = source;
  }

  /** Sends the state after all batches below `at` to the copyset of that offset. Best effort. */
  writeSnapshot(slot: Slot, epoch: LeaderEpoch, at: Offset, state: Uint8Array): void {
    for (const to of copysetAt(this.#env.image.placementOf(slot), at))
      this.#peers.send(to, { kind: "producer-snapshot", slot, epoch, at, state });
  }

  /**
   * Loads the state after all batches below `limit`. Unless the load is canceled, `done` runs in a
   * later step, with null if I/O errors or offline replicas prevent a read quorum, or if a marker may
   * be missing. Waits for an unreachable replica until it is fenced.
   */
  load(slot: Slot, limit: Offset, done: (table: ProducerTable | null) => void): void {
    this.#start(slot, limit, true, (load) => done(load?.table ?? null));
  }

  /**
   * Copies the newest snapshot to this node during a reassignment, because it covers producers whose
   * batches are already trimmed. Returns true once that is done.
   */
  pullSnapshot(slot: Slot, since: number): boolean {
    if (this.#pulled.get(slot) === since) return true;
    if (this.#loads.has(slot)) return false;
    this.#start(slot, this.#env.image.targetStartOf(slot), false, (load) => {
      if (load?.snapshot) this.#source.store(load.snapshot);
      this.#pulled.set(slot, since);
    });
    return false;
  }

  #start(slot: Slot, limit: Offset, needsHeaders: boolean, done: Load["done"]): void {
    this.cancel(slot);
    const load: Load = {
      slot,
      request: this.#peers.requests.open({
        responses: ["snapshot-response"],
        resendMs: retryIntervalMs,
        send: () => this.#sendRequests(load),
        onResponse: (from, message: MessageOf<"snapshot-response">) =>
          this.#onSnapshot(load, from, message),
      }),
      limit,
      needsHeaders,
      epochs: this.#env.image.epochsOf(slot),
      done,
      phase: "snapshot",
      snapshot: null,
      table: new ProducerTable(),
      backlog: [],
      appliedCount: 0,
      pageBytes: 0,
      replayedTo: 0,
      contiguousTo: 0,
      ranges: [],
      replicas: new Map(),
      attempts: new Map(),
      headers: new Map(),
    };
    // Without a snapshot, the whole log counts toward writing the next one.
    load.table.bytesSinceSnapshot = this.#env.effects.disk.bytesOf(slot);
    this.#loads.set(slot, load);
    load.request.send();
  }

  cancel(slot: Slot): void {
    const load = this.#loads.get(slot);
    if (load === undefined) return;
    load.request.end();
    for (const attempt of load.attempts.values()) attempt.end();
    this.#loads.delete(slot);
    this.#backlogged.delete(load);
  }

  get hasBacklog(): boolean {
    return this.#backlogged.size > 0;
  }

  tick(): void {
    this.#headersLeft = headersPerStepMax;
    // A load that uses up the step moves to the end of the set.
    for (const load of this.#backlogged) {
      if (this.#headersLeft <= 0) return;
      this.#applyBacklog(load);
      this.#resume(load, this.#advance(load));
    }
  }

  onRemoved(slot: Slot): void {
    this.cancel(slot);
    this.#pulled.delete(slot);
  }

  #sendRequests(load: Load): void {
    const { slot, request, limit } = load;
    const members = this.#advance(load);
    const resumed = this.#resume(load, members);
    for (const to of members) {
      if (resumed.includes(to)) continue;
      // An uncertain replica may have repaired itself since it finished or was paused.
      const last = load.replicas.get(to);
      if (last !== undefined && (last.next >= limit || last.isPaused)) {
        if (last.next < limit && load.backlog.length > 0) continue;
        if (last.isConclusive) continue;
        endAttempt(load, to);
        if (load.phase === "headers") this.#progressOf(load, to).pages = last.pages;
      }
      if (load.phase === "snapshot")
        this.#peers.send(to, { kind: "snapshot-request", slot, request: request.id });
      else this.#requestHeaders(load, to);
    }
  }

  /** Requests the next page from the paused `members` that may continue, and returns them. */
  #resume(load: Load, members: readonly NodeId[]): readonly NodeId[] {
    const hasRoom = this.#hasRoom();
    const resumed = members.filter((node) => {
      const progress = load.replicas.get(node);
      if (progress?.isPaused !== true) return false;
      return hasRoom || (progress.next <= load.replayedTo && load.backlog.length === 0);
    });
    for (const node of resumed) {
      this.#progressOf(load, node).isPaused = false;
      this.#requestHeaders(load, node);
    }
    return resumed;
  }

  #hasRoom(): boolean {
    let room = this.#env.budgets.state.capacity / poolBytesPerPageByte;
    for (const { pageBytes } of this.#loads.values()) room -= pageBytes;
    return room > 0;
  }

  #requestHeaders(load: Load, to: NodeId): void {
    const { slot, limit } = load;
    const attempt: PeerRequest =
      load.attempts.get(to) ??
      this.#peers.requests.open({
        responses: ["headers-response"],
        // `#sendRequests` decides when to resend.
        resendMs: Infinity,
        send: () => {
          const from = this.#progressOf(load, to).next;
          this.#peers.send(to, { kind: "headers-request", slot, request: attempt.id, from, limit });
        },
        onResponse: (from, message: MessageOf<"headers-response">) =>
          this.#onHeaders(load, from, message),
      });
    load.attempts.set(to, attempt);
    attempt.send();
  }

  #progressOf({ slot, replicas, replayedTo }: Load, node: NodeId): Progress {
    const next = offset(Math.max(this.#env.image.tailStartOf(slot), replayedTo));
    const progress = replicas.get(node) ?? progressAt(next, true);
    replicas.set(node, progress);
    return progress;
  }

  #onSnapshot(load: Load, from: NodeId, message: MessageOf<"snapshot-response">): void {
    if (load.phase !== "snapshot") return;
    const { slot, epoch, at, state, isConclusive } = message;
    const { end } = this.#env.image.epochEnd(slot, epoch, load.limit);
    if (at <= Math.min(end, load.limit) && at > load.replayedTo) {
      const table = ProducerTable.fromSnapshot(state, at);
      if (table === null) {
        logPartition(this.#env, slot, "warn", "producer-snapshot-unreadable", {
          because: "unknown format",
        });
      } else {
        if (load.needsHeaders) load.table = table;
        else
          load.snapshot = {
            kind: "producer-snapshot",
            slot,
            epoch,
            at,
            state: new Uint8Array(state),
          };
        this.#pruneAborted(load);
        load.replayedTo = at;
        load.contiguousTo = at;
      }
    }
    load.replicas.set(from, progressAt(load.limit, isConclusive));
    this.#advance(load);
  }

  #onHeaders(load: Load, from: NodeId, message: MessageOf<"headers-response">): void {
    if (load.phase !== "headers") return;
    this.#headersLeft = headersPerStepMax;
    const epochs = this.#env.image.epochsOf(load.slot);
    const { buffer } = new Uint8Array(message.headers);
    for (let at = 0; at + batchHeaderBytes <= buffer.byteLength; ) {
      const header = new DataView(buffer, at);
      const isMarker = (batchAttributes(header, 0) & Attribute.control) !== 0;
      at += Math.max(batchHeaderBytes, isMarker ? batchBytes(header, 0) : 0);
      const base = batchBaseOffset(header, 0);
      if (base < load.replayedTo || isOrphan(epochs, header, 0)) continue;
      if (batchProducerId(header, 0) >= 0) load.headers.set(base, header);
      const last = load.ranges.at(-1);
      const end = batchEndOffset(header, 0);
      if (last?.end === base) last.end = end;
      else load.ranges.push({ base, end });
    }
    const progress = this.#progressOf(load, from);
    progress.hasFailed = message.next === readFailed;
    if (message.next > progress.next) {
      progress.next = message.next;
      progress.isConclusive &&= message.isConclusive;
      progress.isPaused = progress.next < load.limit;
      if (progress.next > (progress.pages.at(-1)?.end ?? 0))
        progress.pages.push({ end: progress.next, bytes: buffer.byteLength });
    }
    this.#resume(load, this.#advance(load));
  }

  /** Ends the phase if enough replicas have responded. Otherwise returns the replicas to query. */
  #advance(load: Load): readonly NodeId[] {
    if (load.phase === "backlog") this.#finish(load, true);
    if (load.phase === "prefix" || load.phase === "backlog") return [];
    if (load.phase === "snapshot") return this.#advanceSnapshot(load);
    if (this.#prefix.overlaps(load.slot, load.replayedTo)) this.#loadPrefix(load);
    else return this.#advanceHeaders(load);
    return [];
  }

  /**
   * A snapshot is a cache, so an older one will do if no more replicas can respond. The local one is
   * always awaited, because it counts even if every batch has been trimmed.
   */
  #advanceSnapshot(load: Load): readonly NodeId[] {
    const { nodeId } = this.#env.settings;
    const { members, isDone, hasQuorum, isExhausted } = this.#tally(load);
    if (!isDone(nodeId) || !(hasQuorum || isExhausted)) return [...new Set([nodeId, ...members])];
    load.phase = "headers";
    load.replicas.clear();
    if (load.needsHeaders) load.request.send();
    else this.#finish(load, true);
    return [];
  }

  #advanceHeaders(load: Load): readonly NodeId[] {
    const { slot, limit, replicas } = load;
    const isTransactional = this.#env.image.isTransactional(slot);
    if (isTransactional) this.#skipTrimmed(load);
    this.#replayContiguous(load);
    countPages(load);
    const { epochs, members, isDone, isPending, hasQuorum, isExhausted } = this.#tally(load);
    if (load.contiguousTo >= limit || (hasQuorum && this.#haveAllPassed(load, members, limit))) {
      this.#replay(load, limit);
      this.#finish(load, true);
    } else if (members.every(isDone)) {
      // Some headers are lost for good. Rejecting idempotent batches would not restore them, but
      // without one of the markers, aborted records would be served as committed.
      const because = "batches are corrupt or lost on too many replicas";
      logPartition(this.#env, slot, "error", "producers-incomplete", { because });
      this.#replay(load, limit);
      this.#finish(load, !isTransactional);
    } else if (isExhausted) {
      const because = `nodes ${members.filter((node) => !isDone(node)).join(", ")} are offline or have I/O errors`;
      const level = replicas.values().some(({ hasFailed }) => hasFailed) ? "error" : "warn";
      logPartition(this.#env, slot, level, "producers-not-loaded", { because });
      this.#finish(load, false);
    } else {
      const to = this.#settledTo(load, epochs, members);
      if (to > load.replayedTo) {
        this.#replay(load, to);
        return this.#advanceHeaders(load);
      }
      const isAhead = (node: NodeId): boolean => reachedBy(load, node) > load.replayedTo;
      if (members.some((node) => isPending(node) && !isAhead(node)) || this.#hasRoom())
        return members;
      // Later pages could neither fill the gap nor complete a read quorum.
      const because = `batches from offset ${load.replayedTo} are missing, and too many replicas are offline or have lost data`;
      logPartition(this.#env, slot, "warn", "producers-not-loaded", { because });
      this.#finish(load, false);
    }
    return [];
  }

  /**
   * The offset below which no further header is awaited, because a read quorum has passed it. It is
   * also enough that every member has, unless the replay could then skip a lost marker.
   */
  #settledTo(load: Load, epochs: readonly EpochRecord[], members: readonly NodeId[]): number {
    const ends = members.map((node) => this.#progressOf(load, node).next).sort((a, b) => b - a);
    const hasQuorumAt = (end: number): boolean =>
      isCovered(epochs, (node) => isConclusiveTo(load, node, end)) &&
      this.#haveAllPassed(load, members, end);
    const settled = ends.find((end) => end > load.replayedTo && hasQuorumAt(end));
    if (settled !== undefined || this.#env.image.isTransactional(load.slot)) return settled ?? 0;
    return Math.min(...members.map((node) => reachedBy(load, node)));
  }

  /** A quorum with a hole may include a disk that went back in time, so the others count too (ADR 130). */
  #haveAllPassed(load: Load, members: readonly NodeId[], end: number): boolean {
    return members.every(
      (node) =>
        reachedBy(load, node) >= end ||
        load.replicas.get(node)?.hasFailed === true ||
        !isResponsive(this.#env, node),
    );
  }

  /** Counts the responses of the current phase from the replicas of the offsets not yet replayed. */
  #tally(load: Load) {
    const { slot, limit, replicas } = load;
    const epochs = epochsBetween(this.#env.image.epochsOf(slot), load.replayedTo, limit);
    const members = membersOf(epochs);
    // A member whose first page would start at the limit is done without a request.
    if (load.phase === "headers") for (const node of members) this.#progressOf(load, node);
    const isDone = (node: NodeId): boolean => reachedBy(load, node) >= limit;
    const hasQuorum = isCovered(epochs, (node) => isConclusiveTo(load, node, limit));
    // Every member has finished, failed or gone offline, so waiting cannot add anything.
    // Headers can replace a snapshot, so an impaired disk is not awaited for one.
    const canRespond = load.phase === "snapshot" && load.needsHeaders ? isResponsive : isOnline;
    const isPending = (node: NodeId): boolean =>
      !isDone(node) && replicas.get(node)?.hasFailed !== true && canRespond(this.#env, node);
    return { epochs, members, isDone, isPending, hasQuorum, isExhausted: !members.some(isPending) };
  }

  /** Continues from the end of the prefix. */
  #loadPrefix(load: Load): void {
    const { slot } = load;
    load.phase = "prefix";
    run(this.#prefix.readProducers(slot), ({ status, bytes, searchedTo: end }) => {
      if (this.#loads.get(slot) !== load) return;
      load.phase = "headers";
      // The next tick tries again.
      if (status === "failed") return;
      const table = ProducerTable.fromSnapshot(bytes, end);
      const because = "the last chunk is corrupt or lost on every replica";
      if (table === null)
        logPartition(this.#env, slot, "error", "producers-incomplete", { because });
      load.table = table ?? new ProducerTable();
      load.replayedTo = end;
      load.contiguousTo = end;
      for (const node of load.replicas.keys()) endAttempt(load, node);
      load.headers.clear();
      load.backlog = [];
      load.appliedCount = 0;
      load.ranges = [];
      load.request.send();
    });
  }

  /**
   * Retention may have removed the marker of a transaction that the table has as open, which would then
   * never end. The replay finds the open transactions that still have records.
   */
  #skipTrimmed(load: Load): void {
    const start = offset(Math.min(load.limit, this.#env.image.tailStartOf(load.slot)));
    if (start <= load.replayedTo) return;
    this.#replay(load, start);
    load.backlog.push("trimmed");
    this.#applyBacklog(load);
    for (const progress of load.replicas.values()) if (progress.next < start) progress.next = start;
  }

  /** Replays up to the first offset for which no replica has sent a header. */
  #replayContiguous(load: Load): void {
    let next = Math.max(load.contiguousTo, this.#env.image.tailStartOf(load.slot));
    const merged: Load["ranges"] = [];
    for (const { base, end } of load.ranges.toSorted((a, b) => a.base - b.base)) {
      if (base <= next) next = Math.max(next, end);
      if (end <= Math.max(next, load.replayedTo)) continue;
      const last = merged.at(-1);
      if (last !== undefined && base <= last.end) last.end = Math.max(last.end, end);
      else merged.push({ base, end });
    }
    load.ranges = merged;
    load.contiguousTo = Math.min(next, load.limit);
    this.#replay(load, load.contiguousTo);
  }

  /** Moves buffered headers below `to` to the backlog, and starts to apply them. */
  #replay(load: Load, to: number): void {
    if (to <= load.replayedTo) return;
    const ready: [number, DataView][] = [];
    load.headers.forEach((header, base) => base < to && ready.push([base, header]));
    for (const [base, header] of ready.sort(([a], [b]) => a - b)) {
      load.headers.delete(base);
      load.backlog.push(header);
    }
    load.replayedTo = to;
    this.#applyBacklog(load);
  }

  /** Later ticks apply what this step has no time for. */
  #applyBacklog(load: Load): void {
    const { table, backlog } = load;
    for (; load.appliedCount < backlog.length && this.#headersLeft > 0; load.appliedCount += 1) {
      const header = elementAt(backlog, load.appliedCount);
      this.#headersLeft -= 1;
      if (header === "trimmed") {
        load.table.transactions.open.clear();
        continue;
      }
      table.bytesSinceSnapshot += batchBytes(header, 0);
      const { movedCount } = table;
      replayHeader(load.table, header, this.#env.wall);
      this.#headersLeft -= (table.movedCount - movedCount) / movesPerHeader;
    }
    this.#pruneAborted(load);
    this.#backlogged.delete(load);
    if (load.appliedCount < backlog.length) return void this.#backlogged.add(load);
    load.backlog = [];
    load.appliedCount = 0;
  }

  /** A load keeps an equal part, or what the others have left. `AbortScans` finds the rest. */
  #pruneAborted(load: Load): void {
    if (load.table.abortedCount === 0) return;
    const total = this.#env.budgets.state.capacity / poolBytesPerLoadedAborted;
    let room = total;
    for (const other of this.#loads.values()) if (other !== load) room -= other.table.abortedCount;
    const countMax = Math.min(abortedPerPartitionMax, Math.max(1, room, total / producerLoadsMax));
    load.table.pruneAborted(this.#env.image.tailStartOf(load.slot), Math.floor(countMax));
  }

  #finish(load: Load, isOk: boolean): void {
    const { slot, limit, needsHeaders, done } = load;
    if (isOk && load.backlog.length > 0) {
      load.phase = "backlog";
      return;
    }
    if (needsHeaders && hasMoved(load.epochs, this.#env.image.epochsOf(slot)))
      return this.#start(slot, limit, needsHeaders, done);
    this.cancel(slot);
    done(isOk ? load : null);
  }
}

function progressAt(next: Offset, isConclusive: boolean): Progress {
  return { next, isConclusive, hasFailed: false, isPaused: false, pages: [] };
}

/**
 * A response does not say where its page starts, so the next attempt needs another request ID:
 *
 * 1. A replica skips a corrupt batch in its first page, and gets the request for the second twice.
 * 2. It sends the second page, and the load starts to read it again from the corrupt batch.
 * 3. The duplicate of the second page would now prove that the replica never had that batch.
 */
function endAttempt({ attempts, replicas }: Load, node: NodeId): void {
  attempts.get(node)?.end();
  attempts.delete(node);
  replicas.delete(node);
}

/** Earlier attempts count, or slow uncertain replicas could keep starting over. */
function reachedBy({ replicas }: Load, node: NodeId): number {
  const progress = replicas.get(node);
  return progress === undefined ? -1 : Math.max(progress.next, progress.pages.at(-1)?.end ?? 0);
}

/** Whether the replica's current attempt counts toward a read quorum for the offsets below `end`. */
function isConclusiveTo({ replicas }: Load, node: NodeId, end: number): boolean {
  const progress = replicas.get(node);
  return progress?.isConclusive === true && progress.next >= end;
}

/** Forgets the pages that have been applied, and updates `pageBytes`. */
function countPages(load: Load): void {
  load.pageBytes = 0;
  for (const progress of load.replicas.values()) {
    if (load.backlog.length === 0)
      progress.pages = progress.pages.filter(({ end }) => end > load.replayedTo);
    for (const { bytes } of progress.pages) load.pageBytes += bytes;
  }
}

/**
 * A producer that expires too early may write a duplicate. Only LogAppendTime shows when the producer
 * was last active; a CreateTime may be years old, so such a batch counts as written now.
 */
export function replayHeader(
  table: ProducerTable,
  header: DataView,
  wall: number,
  base = batchBaseOffset(header, 0),
  owner?: string,
): void {
  const timestamp = batchMaxTimestamp(header, 0);
  if ((batchAttributes(header, 0) & Attribute.transactional) !== 0) {
    const marker = readMarker(
      new Uint8Array(header.buffer, header.byteOffset, header.byteLength),
      0,
    );
    if (marker !== null) return table.recordMarker(marker, base, timestamp, wall);
    table.transactions.recordBatch(batchProducerId(header, 0), base, wall);
  }
  const isAppendTime = (batchAttributes(header, 0) & Attribute.logAppendTime) !== 0;
  const producerId = batchProducerId(header, 0);
  if (producerId >= keyedProducerIdMin) table.prepareReplayedKey(producerId);
  table.recordBatch(
    producerId,
    batchProducerEpoch(header, 0),
    batchBaseSequence(header, 0),
    batchLastOffsetDelta(header, 0) + 1,
    base,
    timestamp,
    isAppendTime ? Math.min(timestamp, wall) : wall,
    owner,
  );
}

/**
 * Replays runs of whole batches, and waits for a tick whenever it has done as much as a load does in
 * one step. Returns `runs`, or copies if it has waited, because a read is valid only until then.
 */
export function* replayRuns(
  table: ProducerTable,
  runs: readonly Uint8Array[],
  wall: number,
  ticked: Signal,
): Steps<readonly Uint8Array[]> {
  let valid = runs;
  let headersLeft = headersPerStepMax;
  for (const [index, { byteLength }] of runs.entries()) {
    for (let at = 0; at < byteLength; ) {
      if (headersLeft <= 0) {
        if (valid === runs) valid = runs.map((records) => new Uint8Array(records));
        yield* ticked.wait();
        headersLeft = headersPerStepMax;
      }
      const rest = elementAt(valid, index).subarray(at);
      const header = viewOf(rest);
      at += batchBytes(header, 0);
      if (!hasProducer(rest)) continue;
      const { movedCount } = table;
      replayHeader(table, header, wall);
      headersLeft -= 1 + (table.movedCount - movedCount) / movesPerHeader;
    }
  }
  return valid;
}
