// Loads producer state from a partition's replicas, this node included (ADR 14).
//
// A load takes the newest snapshot (snapshot_search.ts), and then requests the headers of all later
// batches (header_replay.ts). This file decides which replica to query, and when a hole is final.
// Compacted batches are never replayed: the last chunk has the state at the end of the prefix.
// Headers that cover every offset need no quorum, because no other replica could add one (ADR 60).
// So the other replicas are queried only from where the local one has a gap.
//
// A replica that is ahead of the replay is paused while the pages of all loads exceed one bound.
// A replica that the replay has reached needs no room, so no load waits for another load's pages.

import { type NodeId, type Offset, offset, type Slot } from "../../../base/ids.ts";
import { run } from "../../../base/steps.ts";
import type { EpochRange, PartitionEpochs } from "../../../contracts/log/epochs.ts";
import {
  abortedPerPartitionMax,
  producerLoadsMax,
  retryIntervalMs,
} from "../../../limits/limits.ts";
import type { PrefixReads } from "../compaction/prefix_reads.ts";
import { epochsBetween, hasMoved, isCovered, membersOf } from "../coverage.ts";
import { type Environment, isOnline, isResponsive, logPartition } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import { type Evidence, evidenceOf, isAbsenceBelieved } from "../../replication/replication.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import type { PeerRequest } from "../peers/peer_requests.ts";
import { HeaderReplay, headersPerStepMax } from "./header_replay.ts";
import { readFailed } from "./producer_state_source.ts";
import { ProducerTable } from "./producers.ts";
import { searchSnapshot } from "./snapshot_search.ts";

/** How far one replica has sent its headers. */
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

interface Caller {
  /** Whether the state is worth replaying a long log. */
  isNeeded(): boolean;
  /** Gets null if I/O errors or offline replicas prevent a read quorum, or if a marker may be missing. */
  done(table: ProducerTable | null): void;
}

interface Load {
  readonly slot: Slot;
  readonly limit: Offset;
  /** When the load began. */
  readonly epochs: PartitionEpochs;
  readonly caller: Caller;
  /** In the last phase, only the replay's backlog remains. */
  phase: "snapshot" | "prefix" | "headers" | "backlog";
  /** The search for the snapshot, and then the timer that resends the `attempts`. */
  request: PeerRequest;
  replay: HeaderReplay;
  /** The size of the `pages` of all replicas. */
  pageBytes: number;
  readonly replicas: Map<NodeId, Progress>;
  /** Each replica's current attempt to send its headers. See `endAttempt`. */
  readonly attempts: Map<NodeId, PeerRequest>;
}

/** The running loads keep one aborted transaction for this many bytes of the `state` pool's size. */
const poolBytesPerLoadedAborted = 2048;
/** They keep one byte of pages for this many. Parsed, a page is three times larger. */
const poolBytesPerPageByte = 64;
/**
 * The offsets that a load replays only to renew the snapshot. Ten seconds of the fastest producer fit
 * after a snapshot. A log that 0.4.0 wrote can have terabytes without one.
 */
const unneededOffsetsMax = { afterSnapshot: 10_000_000, withoutSnapshot: 1000 } as const;

export class ProducerLoader implements PartitionFeature {
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #prefix: PrefixReads;
  readonly #loads = new Map<Slot, Load>();
  /** The loads that have a backlog, least recently served first. */
  readonly #backlogged = new Set<Load>();
  /** What is left of `headersPerStepMax`. A tick or a page renews it. */
  #headersLeft = headersPerStepMax;

  constructor(env: Environment, peers: PeerChannel, prefix: PrefixReads) {
    this.#env = env;
    this.#peers = peers;
    this.#prefix = prefix;
  }

  /**
   * Loads the state after all batches below `limit`. Unless the load is canceled, `caller.done` runs
   * once, after this returns. Waits for an unreachable replica until it is fenced.
   */
  load(slot: Slot, limit: Offset, caller: Caller): void {
    this.cancel(slot);
    const load: Load = {
      slot,
      limit,
      epochs: this.#env.image.epochsOf(slot),
      caller,
      phase: "snapshot",
      request: searchSnapshot(this.#env, this.#peers, {
        slot,
        limit,
        // Headers can replace a snapshot, so an impaired disk is not awaited for one.
        canRespond: isResponsive,
        onNewer: ({ at }, table) => {
          load.replay = new HeaderReplay(table, at);
          this.#pruneAborted(load);
        },
        onEnd: () => this.#startHeaders(load),
      }),
      replay: new HeaderReplay(new ProducerTable(), 0),
      pageBytes: 0,
      replicas: new Map(),
      attempts: new Map(),
    };
    this.#loads.set(slot, load);
  }

  #startHeaders(load: Load): void {
    const { replayedTo } = load.replay;
    const start = this.#env.image.tailStartOf(load.slot);
    const countMax = unneededOffsetsMax[replayedTo > 0 ? "afterSnapshot" : "withoutSnapshot"];
    if (load.limit - Math.max(start, replayedTo) > countMax && !load.caller.isNeeded())
      return this.#finish(load, false);
    load.phase = "headers";
    load.request = this.#peers.requests.open({
      responses: [],
      resendMs: retryIntervalMs,
      send: () => this.#sendRequests(load),
      onResponse: () => {},
    });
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

  #sendRequests(load: Load): void {
    const { limit } = load;
    const members = this.#advance(load);
    const resumed = this.#resume(load, members);
    for (const to of members) {
      if (resumed.includes(to)) continue;
      // An uncertain replica may have repaired itself since it finished or was paused.
      const last = load.replicas.get(to);
      if (last !== undefined && (last.next >= limit || last.isPaused)) {
        if (last.next < limit && load.replay.hasBacklog) continue;
        if (last.isConclusive) continue;
        endAttempt(load, to);
        this.#progressOf(load, to).pages = last.pages;
      }
      this.#requestHeaders(load, to);
    }
  }

  /** Requests the next page from the paused `members` that may continue, and returns them. */
  #resume(load: Load, members: readonly NodeId[]): readonly NodeId[] {
    const hasRoom = this.#hasRoom();
    const resumed = members.filter((node) => {
      const progress = load.replicas.get(node);
      if (progress === undefined || progress.next >= load.limit) return false;
      if (!progress.isPaused && load.attempts.has(node)) return false;
      return hasRoom || (progress.next <= load.replay.replayedTo && !load.replay.hasBacklog);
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

  #progressOf({ slot, replicas, replay }: Load, node: NodeId): Progress {
    const next = offset(Math.max(this.#env.image.tailStartOf(slot), replay.replayedTo));
    const progress = replicas.get(node) ?? {
      next,
      isConclusive: true,
      hasFailed: false,
      isPaused: false,
      pages: [],
    };
    replicas.set(node, progress);
    return progress;
  }

  #onHeaders(load: Load, from: NodeId, message: MessageOf<"headers-response">): void {
    if (load.phase !== "headers") return;
    this.#headersLeft = headersPerStepMax;
    load.replay.addPage(message.headers, this.#env.image.epochsOf(load.slot));
    const progress = this.#progressOf(load, from);
    progress.hasFailed = message.next === readFailed;
    if (message.next > progress.next) {
      progress.next = message.next;
      progress.isConclusive &&= message.isConclusive;
      progress.isPaused = progress.next < load.limit;
      if (progress.next > (progress.pages.at(-1)?.end ?? 0))
        progress.pages.push({ end: progress.next, bytes: message.headers.byteLength });
    }
    this.#resume(load, this.#advance(load));
  }

  /** Ends the load if enough replicas have responded. Otherwise returns the replicas to query. */
  #advance(load: Load): readonly NodeId[] {
    if (load.phase === "backlog") this.#finish(load, true);
    if (load.phase !== "headers") return [];
    if (this.#prefix.overlaps(load.slot, load.replay.replayedTo)) this.#loadPrefix(load);
    else return this.#advanceHeaders(load);
    return [];
  }

  #advanceHeaders(load: Load): readonly NodeId[] {
    const { slot, limit, replicas } = load;
    const isTransactional = this.#env.image.isTransactional(slot);
    if (isTransactional) this.#skipTrimmed(load);
    load.replay.advanceToGap(this.#env.image.tailStartOf(slot), limit);
    this.#applyBacklog(load);
    countPages(load);
    // A replica's first request starts where the replay is by then.
    for (const node of replicas.keys()) if (!load.attempts.has(node)) replicas.delete(node);
    const { epochs, members, isDone, isPending, isExhausted } = this.#tally(load);
    if (load.replay.contiguousTo >= limit || this.#areHolesBelieved(load, epochs, limit)) {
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
      if (to > load.replay.replayedTo) {
        this.#replay(load, to);
        return this.#advanceHeaders(load);
      }
      if (this.#canReadAlone(load, members)) return [this.#env.settings.nodeId];
      const isAhead = (node: NodeId): boolean => reachedBy(load, node) > load.replay.replayedTo;
      if (members.some((node) => isPending(node) && !isAhead(node)) || this.#hasRoom())
        return members;
      // Later pages could neither fill the gap nor complete a read quorum.
      const because = `batches from offset ${load.replay.replayedTo} are missing, and too many replicas are offline or have lost data`;
      logPartition(this.#env, slot, "warn", "producers-not-loaded", { because });
      this.#finish(load, false);
    }
    return [];
  }

  /** Whether the local replica has had every batch so far, and no other one has been queried. */
  #canReadAlone(load: Load, members: readonly NodeId[]): boolean {
    const { nodeId } = this.#env.settings;
    if (!members.includes(nodeId) || !isResponsive(this.#env, nodeId)) return false;
    if (load.attempts.keys().some((node) => node !== nodeId)) return false;
    const { next, hasFailed } = this.#progressOf(load, nodeId);
    return !hasFailed && next <= load.replay.contiguousTo;
  }

  /**
   * The offset below which no further header is awaited, because a read quorum has passed it. It is
   * also enough that every member has, unless the replay could then skip a lost marker.
   */
  #settledTo(load: Load, epochs: readonly EpochRange[], members: readonly NodeId[]): number {
    const ends = members.map((node) => this.#progressOf(load, node).next).sort((a, b) => b - a);
    const settled = ends.find(
      (end) => end > load.replay.replayedTo && this.#areHolesBelieved(load, epochs, end),
    );
    if (settled !== undefined || this.#env.image.isTransactional(load.slot)) return settled ?? 0;
    return Math.min(...members.map((node) => reachedBy(load, node)));
  }

  /** A hole is rare, and a wrong one can hide a marker. So no replica counts as proven here. */
  #areHolesBelieved(load: Load, epochs: readonly EpochRange[], end: number): boolean {
    const evidenceFrom = (node: NodeId): Evidence =>
      evidenceOf(isConclusiveTo(load, node, end), false);
    const isAwaited = (node: NodeId): boolean =>
      reachedBy(load, node) < end &&
      load.replicas.get(node)?.hasFailed !== true &&
      isResponsive(this.#env, node);
    return isAbsenceBelieved(
      evidenceFrom,
      (counts) => isCovered(epochs, counts),
      () => membersOf(epochs).some(isAwaited),
    );
  }

  /** Counts the responses from the replicas of the offsets not yet replayed. */
  #tally(load: Load) {
    const { slot, limit, replicas } = load;
    const epochs = epochsBetween(this.#env.image.epochsOf(slot), load.replay.replayedTo, limit);
    const members = membersOf(epochs);
    // A member whose first page would start at the limit is done without a request.
    for (const node of members) this.#progressOf(load, node);
    const isDone = (node: NodeId): boolean => reachedBy(load, node) >= limit;
    const isPending = (node: NodeId): boolean =>
      !isDone(node) && replicas.get(node)?.hasFailed !== true && isOnline(this.#env, node);
    return { epochs, members, isDone, isPending, isExhausted: !members.some(isPending) };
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
      load.replay = load.replay.continueFrom(table, end, this.#env.image.logStartOf(slot));
      this.#backlogged.delete(load);
      for (const node of load.replicas.keys()) endAttempt(load, node);
      load.request.send();
    });
  }

  #skipTrimmed(load: Load): void {
    const start = offset(Math.min(load.limit, this.#env.image.tailStartOf(load.slot)));
    if (start <= load.replay.replayedTo) return;
    load.replay.skipTrimmed(start);
    for (const progress of load.replicas.values()) if (progress.next < start) progress.next = start;
  }

  #replay(load: Load, to: number): void {
    load.replay.advanceTo(to);
    this.#applyBacklog(load);
  }

  /** Later ticks apply what this step has no time for. */
  #applyBacklog(load: Load): void {
    if (!load.replay.hasBacklog) return;
    this.#headersLeft = load.replay.apply(this.#headersLeft, this.#env.wall);
    this.#pruneAborted(load);
    this.#backlogged.delete(load);
    if (load.replay.hasBacklog) this.#backlogged.add(load);
  }

  /** A load keeps an equal part, or what the others have left. `AbortScans` finds the rest. */
  #pruneAborted(load: Load): void {
    if (load.replay.table.abortedCount === 0) return;
    const total = this.#env.budgets.state.capacity / poolBytesPerLoadedAborted;
    let room = total;
    for (const other of this.#loads.values())
      if (other !== load) room -= other.replay.table.abortedCount;
    const countMax = Math.min(abortedPerPartitionMax, Math.max(1, room, total / producerLoadsMax));
    load.replay.table.pruneAborted(this.#env.image.tailStartOf(load.slot), Math.floor(countMax));
  }

  #finish(load: Load, isOk: boolean): void {
    const { slot, limit, caller } = load;
    if (isOk && load.replay.hasBacklog) {
      load.phase = "backlog";
      return;
    }
    if (hasMoved(load.epochs, this.#env.image.epochsOf(slot)))
      return this.load(slot, limit, caller);
    this.cancel(slot);
    load.replay.table.markSkipped(load.replay.skippedTo, this.#env.wall);
    caller.done(isOk ? load.replay.table : null);
  }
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
    if (!load.replay.hasBacklog)
      progress.pages = progress.pages.filter(({ end }) => end > load.replay.replayedTo);
    for (const { bytes } of progress.pages) load.pageBytes += bytes;
  }
}
