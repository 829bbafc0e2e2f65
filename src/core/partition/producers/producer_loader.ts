// Loads a partition's producer state on its leader (ADR 14). A load is a cursor over committed offsets:
// it starts at a snapshot, and applies the header of each later batch from any replica that has it.
//
//   starting    it waits for the end of the step, so that no callback runs within `load`
//   memory      it reads the cached snapshot and the recent headers, which usually reach the limit
//   searching   it asks the replicas for a newer snapshot (snapshot_search.ts)
//   applying    it has headers, and waits for a tick because the loads have used up this step
//   prefix      it reads the state at the end of the compacted prefix from the last chunk
//   fetching    it waits for a page of headers, from the local replica first
//
// Invariants: the table is the state after every batch below the cursor, except those that were trimmed
// or lost; the cursor passes a hole only if no offline node can have the batch (ADR 323); a load holds
// one page and one request per replica.

import { assert } from "../../../base/assert.ts";
import { type NodeId, type Offset, offset, type Slot } from "../../../base/ids.ts";
import { run, Signal, type Steps, waitFor } from "../../../base/steps.ts";
import { replicasAt } from "../../../contracts/log/copyset.ts";
import {
  epochContaining,
  type EpochRange,
  type PartitionEpochs,
} from "../../../contracts/log/epochs.ts";
import {
  abortedPerPartitionMax,
  producerLoadRetryMs,
  retryIntervalMs,
} from "../../../limits/limits.ts";
import { portionSizes } from "../../../limits/portions.ts";
import { evidenceOf } from "../../replication/replication.ts";
import type { PrefixReads, Search } from "../compaction/prefix_reads.ts";
import { hasMoved, isCovered, withoutAbandoned } from "../coverage.ts";
import { type Environment, isOnline, isResponsive, logPartition } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import type { PeerRequest } from "../peers/peer_requests.ts";
import { HeaderPage, HeaderReplay, headersPerStepMax } from "./header_replay.ts";
import type { ProducerStateSource } from "./producer_state_source.ts";
import { ProducerTable } from "./producers.ts";
import { decodeSnapshot, type RunningSearch, searchSnapshot } from "./snapshot_search.ts";

interface Caller {
  /** Whether the state is worth replaying a long log. */
  isNeeded(): boolean;
  /** Gets null if a batch may be on a replica that is offline or cannot read it. */
  done(table: ProducerTable | null): void;
}

interface Load {
  readonly slot: Slot;
  readonly limit: Offset;
  readonly caller: Caller;
  state: "starting" | "memory" | "searching" | "applying" | "prefix" | "fetching";
  replay: HeaderReplay;
  /** The placements under which the replay's pages were requested. */
  epochs: PartitionEpochs;
  search: RunningSearch | null;
  /** A response does not say where its page starts, so each page has a request ID of its own. */
  readonly requests: Map<NodeId, { readonly from: Offset; readonly request: PeerRequest }>;
  /** Notified by a page, and by the timers of the `requests`. */
  readonly changed: Signal;
}

/** The running loads keep one aborted transaction for this many bytes of the `state` pool's size. */
const poolBytesPerLoadedAborted = 2048;
/**
 * The offsets that a load replays only to renew the snapshot. Ten seconds of the fastest producer fit
 * after a snapshot. A stored log can have terabytes without one.
 */
const unneededOffsetsMax = { afterSnapshot: 10_000_000, withoutSnapshot: 1000 } as const;

export class ProducerLoader implements PartitionFeature {
  /** The loads that have needed neither a disk nor another node, since this process started. */
  memoryLoadCount = 0;
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #source: ProducerStateSource;
  readonly #prefix: PrefixReads;
  readonly #loads = new Map<Slot, Load>();
  readonly #starting: Load[] = [];
  readonly #ticked = new Signal();
  /** What is left of `headersPerStepMax`. A tick or a page renews it. */
  #headersLeft = headersPerStepMax;

  constructor(
    env: Environment,
    peers: PeerChannel,
    source: ProducerStateSource,
    prefix: PrefixReads,
  ) {
    this.#env = env;
    this.#peers = peers;
    this.#source = source;
    this.#prefix = prefix;
  }

  /**
   * Loads the state after all batches below `limit`, which must be in sealed epochs. Unless the load is
   * canceled, `caller.done` runs once, after this returns. Waits for a silent replica until it is fenced.
   */
  load(slot: Slot, limit: Offset, caller: Caller): void {
    assert(!this.#loads.has(slot), "a partition has one load");
    assert(limit <= this.#env.image.targetStartOf(slot), "a load replays only sealed epochs");
    const load: Load = {
      slot,
      limit,
      caller,
      state: "starting",
      replay: new HeaderReplay(new ProducerTable(), 0),
      epochs: this.#env.image.epochsOf(slot),
      search: null,
      requests: new Map(),
      changed: new Signal(),
    };
    this.#loads.set(slot, load);
    this.#starting.push(load);
  }

  cancel(slot: Slot): void {
    const load = this.#loads.get(slot);
    if (load === undefined) return;
    load.search?.end();
    endRequests(load);
    this.#loads.delete(slot);
  }

  get hasBacklog(): boolean {
    return this.#loads.values().some(({ state }) => state === "applying");
  }

  /** Call at the end of a step. Returns true if a load has started, which may have sent messages. */
  flush(): boolean {
    if (this.#starting.length === 0) return false;
    for (const load of this.#starting.splice(0)) {
      const isCanceled = (): boolean => this.#loads.get(load.slot) !== load;
      const finish = (isLoaded: boolean): void => {
        if (isCanceled()) return;
        this.cancel(load.slot);
        load.caller.done(isLoaded ? load.replay.finish(load.limit, this.#env.wall) : null);
      };
      if (!isCanceled()) run(this.#run(load), finish, () => (isCanceled() ? false : undefined));
    }
    return true;
  }

  tick(): void {
    this.#headersLeft = headersPerStepMax;
    this.#ticked.notify();
  }

  /** Returns false if the load has failed. */
  *#run(load: Load): Steps<boolean> {
    const { slot, limit } = load;
    if (this.#source.canServeFromMemory(slot) && (yield* this.#replayMemory(load))) return true;
    yield* this.#searchSnapshot(load);
    const { replay } = load;
    const countMax = unneededOffsetsMax[replay.at > 0 ? "afterSnapshot" : "withoutSnapshot"];
    const count = limit - Math.max(this.#env.image.tailStartOf(slot), replay.at);
    if (count > countMax && !load.caller.isNeeded()) return false;
    while (replay.at < limit) {
      const tailStart = Math.min(this.#env.image.tailStartOf(slot), limit);
      if (replay.canApply(load.epochs)) yield* this.#apply(load);
      else if (this.#prefix.overlaps(slot, replay.at)) yield* this.#readPrefix(load);
      else if (replay.at < tailStart) replay.skipTrimmed(tailStart);
      else if (!(yield* this.#findHeader(load))) return false;
    }
    return true;
  }

  /** Returns true if this node's caches cover every offset. Otherwise the load keeps their part. */
  *#replayMemory(load: Load): Steps<boolean> {
    const { slot, limit } = load;
    load.state = "memory";
    const snapshot = this.#source.cachedSnapshotOf(slot);
    const cached = decodeSnapshot(this.#env, slot, snapshot, 0, limit);
    if (cached !== null) this.#startAt(load, cached, snapshot.at);
    const { replay } = load;
    while (replay.at < limit) {
      const page = this.#source.recentPageOf(slot, offset(replay.at), limit);
      if (page === null) return false;
      replay.pages.set(this.#env.settings.nodeId, page);
      if (!replay.canApply(load.epochs)) return false;
      yield* this.#apply(load);
    }
    assert(replay.at === limit && replay.skippedTo === 0, "memory has covered every offset");
    this.memoryLoadCount += 1;
    return true;
  }

  #searchSnapshot(load: Load): Steps<null> {
    load.state = "searching";
    return waitFor((done) => {
      load.search = searchSnapshot(this.#env, this.#peers, {
        slot: load.slot,
        from: load.replay.at,
        limit: load.limit,
        // An impaired disk is not awaited for a snapshot that headers can replace.
        canRespond: isResponsive,
        onNewer: ({ at }, table) => this.#startAt(load, table, at),
        onEnd: () => done(null),
      });
    });
  }

  #startAt(load: Load, table: ProducerTable, at: number): void {
    assert(at > load.replay.at && at <= load.limit, "a snapshot advances the cursor");
    load.replay = new HeaderReplay(table, at);
    this.#pruneAborted(load);
  }

  /** Applies headers until no page has the next one. */
  *#apply(load: Load): Steps {
    load.state = "applying";
    for (const { replay } = load; ; yield* this.#ticked.wait()) {
      this.#headersLeft = replay.apply(load.epochs, this.#headersLeft, this.#env.wall);
      this.#pruneAborted(load);
      if (this.#headersLeft > 0 || !replay.canApply(load.epochs)) return;
    }
  }

  /** A load keeps an equal part, or what the others have left. `AbortScans` finds the rest. */
  #pruneAborted(load: Load): void {
    if (load.replay.table.abortedCount === 0) return;
    const total = this.#env.budgets.state.capacity / poolBytesPerLoadedAborted;
    let room = total;
    for (const other of this.#loads.values())
      if (other !== load) room -= other.replay.table.abortedCount;
    const countMax = Math.min(
      abortedPerPartitionMax,
      Math.max(1, room, total / portionSizes.producerLoads),
    );
    load.replay.table.pruneAborted(this.#env.image.tailStartOf(load.slot), Math.floor(countMax));
  }

  /** Moves the cursor to the end of the prefix, or waits a moment if the last chunk cannot be read now. */
  *#readPrefix(load: Load): Steps {
    const { slot } = load;
    load.state = "prefix";
    // A canceled load must not interrupt the read.
    const { status, bytes, searchedTo } = yield* waitFor<Search>((done) =>
      run(this.#prefix.readProducers(slot), done),
    );
    if (status === "failed") {
      const retryAt = this.#env.now + retryIntervalMs;
      while (this.#env.now < retryAt) yield* this.#ticked.wait();
      return;
    }
    const table = ProducerTable.fromSnapshot(bytes, searchedTo);
    const because = "the last chunk is corrupt or lost on every replica";
    if (table === null) logPartition(this.#env, slot, "error", "producers-incomplete", { because });
    load.replay.continueFrom(table, searchedTo, this.#env.image.logStartOf(slot));
  }

  /** No page has the batch at the cursor. Waits for another page, or decides about the hole. */
  *#findHeader(load: Load): Steps<boolean> {
    const { image, settings } = this.#env;
    const { replay } = load;
    const epochs = image.epochsOf(load.slot);
    if (hasMoved(load.epochs, epochs)) {
      endRequests(load);
      replay.pages.clear();
    }
    load.epochs = epochs;
    const range = epochContaining(epochs, replay.at);
    assert(range !== undefined && range.end > replay.at, "the cursor is in a sealed epoch");
    const nodes = withoutAbandoned(range).filter((node) => image.nodeOf(node) !== undefined);
    const isLost = isCovered([range], (node) => replay.pageOf(node)?.evidence === "proven");
    const awaited = nodes.filter(
      (node) =>
        replay.pageOf(node) === undefined &&
        (node === settings.nodeId || (isLost ? isResponsive : isOnline)(this.#env, node)),
    );
    if (awaited.length === 0) return this.#passHole(load, range, nodes, isLost);
    load.state = "fetching";
    for (const node of this.#recipientsOf(load, range, awaited)) this.#requestPage(load, node);
    yield* load.changed.wait();
    return true;
  }

  #recipientsOf({ replay }: Load, range: EpochRange, awaited: readonly NodeId[]) {
    const { settings, now } = this.#env;
    const replicas = replicasAt(range.placement, offset(replay.at));
    const local = settings.nodeId;
    if (awaited.includes(local) && replicas.includes(local) && isResponsive(this.#env, local))
      return [local];
    // A replica that lacked the batch may have repaired itself while another one keeps silent.
    const isOutdated = (node: NodeId): boolean =>
      now >= (replay.pageOf(node)?.readAt ?? Infinity) + producerLoadRetryMs;
    return [...awaited, ...replicas.filter(isOutdated)];
  }

  #requestPage(load: Load, to: NodeId): void {
    const { slot, limit, requests } = load;
    const pending = requests.get(to);
    // A replica may never respond for offsets that have left the tail.
    if (pending !== undefined && pending.from >= this.#env.image.tailStartOf(slot)) return;
    pending?.request.end();
    const from = offset(load.replay.at);
    let sentAt = -Infinity;
    const request: PeerRequest = this.#peers.requests.open({
      responses: ["headers-response"],
      resendMs: retryIntervalMs,
      send: () => {
        if (this.#peers.requests.isOverdue(to, "headers-response", sentAt)) {
          sentAt = this.#env.now;
          this.#peers.send(to, { kind: "headers-request", slot, request: request.id, from, limit });
          request.watch(to);
        }
        load.changed.notify();
      },
      onResponse: (_, response: MessageOf<"headers-response">) => {
        request.end();
        requests.delete(to);
        const { headers, next, isConclusive, isProven } = response;
        // After an I/O error, the replica is asked again at the next hole.
        const evidence = next > from ? evidenceOf(isConclusive, isProven) : "failed";
        const end = Math.max(next, from + 1);
        const page = new HeaderPage(new Uint8Array(headers), end, evidence, this.#env.now);
        load.replay.pages.set(to, page);
        if (load.state === "fetching") this.#headersLeft = headersPerStepMax;
        load.changed.notify();
      },
    });
    requests.set(to, { from, request });
    request.send();
  }

  /**
   * No further page can be expected from `nodes`, which are all that may have the committed batch at the
   * cursor. `isLost` means that a read quorum of proven replicas lacks it. Returns false to fail the load.
   */
  #passHole(load: Load, range: EpochRange, nodes: readonly NodeId[], isLost: boolean): boolean {
    const { slot, replay } = load;
    const evidenceFrom = (node: NodeId) => replay.pageOf(node)?.evidence ?? "offline";
    const missing = nodes.filter((node) => ["offline", "failed"].includes(evidenceFrom(node)));
    if (!isLost && missing.length > 0) {
      const because = `offset ${replay.at} can only be on node ${missing.join(" or ")}, which is offline or has I/O errors`;
      const level = missing.some((node) => evidenceFrom(node) === "failed") ? "error" : "warn";
      logPartition(this.#env, slot, level, "producers-not-loaded", { because });
      return false;
    }
    const isCorrupt = !isLost && nodes.some((node) => evidenceFrom(node) === "none");
    const because = `offset ${replay.at} is ${isCorrupt ? "corrupt or lost" : "missing"} on all replicas`;
    if (replay.skippedTo <= this.#env.image.tailStartOf(slot))
      logPartition(this.#env, slot, isCorrupt ? "error" : "warn", "producers-incomplete", {
        because,
      });
    // Rejecting idempotent batches would not restore these, but without one of the markers, aborted
    // records would be served as committed.
    if (isCorrupt && this.#env.image.isTransactional(slot)) return false;
    replay.skipHole(load.epochs, Math.min(range.end, load.limit));
    return true;
  }
}

function endRequests({ requests }: Load): void {
  for (const { request } of requests.values()) request.end();
  requests.clear();
}
