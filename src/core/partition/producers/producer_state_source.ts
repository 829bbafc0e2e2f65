// A replica's side of producer state (ADR 14): it stores the leader's producer snapshots, and serves
// them and batch headers to a `ProducerLoader` on any node. A request reads the disk only for what is
// no longer in memory.

import { noBytes, viewOf } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { leaderEpoch, type NodeId, type Offset, offset, type Slot } from "../../../base/ids.ts";
import { producerSnapshotCacheBytes, producerSnapshotHeaderBytes } from "../../../limits/limits.ts";
import type {
  HeadersOutcome,
  ProducerSnapshotOutcome,
} from "../../../contracts/host/node_contract.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import type { PrefixReads } from "../compaction/prefix_reads.ts";
import type { DiskCredit } from "../disk_credit.ts";
import { type Environment, logPartition } from "../environment.ts";
import type { InputHandlers, MessageHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import { type Evidence, evidenceOf } from "../../replication/replication.ts";
import { HeaderPage } from "./header_replay.ts";
import type { RecentHeaders } from "./recent_headers.ts";
import { scaleToLimit } from "../../../limits/memory_plan.ts";
import { RequestQueue } from "./request_queue.ts";

export type Snapshot = Pick<MessageOf<"producer-snapshot">, "epoch" | "at" | "state">;

interface LocalReplica {
  readonly disk: DiskCredit;
  readonly recentHeaders: RecentHeaders;
  isInLimbo(slot: Slot): boolean;
  isProven(slot: Slot): boolean;
  isLocal(slot: Slot): boolean;
}

/** A stored snapshot starts with the epoch of the leader that wrote it (uint32, little-endian). */
const epochBytes = 4;
const noSnapshot: Snapshot = { epoch: leaderEpoch(0), at: offset(0), state: noBytes };
/** The heap that a cached snapshot takes besides its state. */
const entryOverheadBytes = 256;

/** The `next` of a headers response after an I/O error. No page ends at offset 0. */
const readFailed = offset(0);

export class ProducerStateSource implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "producer-snapshot": (_, message) => this.store(message),
    "snapshot-sync-request": (from, message) => this.#sync(from, message),
    "snapshot-request": (from, message) => {
      const cached = this.#snapshots.get(message.slot);
      if (cached === undefined) this.#snapshotReads.add(from, message);
      else this.#sendSnapshot(from, message, cached);
    },
    "headers-request": (from, message) => {
      const page = this.#replica.recentHeaders.read(message.slot, message.from, message.limit);
      if (page === null) this.#headerReads.add(from, message);
      else this.#sendHeaders(from, message, page, this.#evidenceOf(message.slot));
    },
  };
  readonly inputs: InputHandlers = {
    "producer-snapshot-read": ({ slot, outcome }) => {
      const served = this.#snapshotReads.complete(slot);
      if (served === null) return;
      const snapshot = this.#decode(slot, outcome);
      if (snapshot !== null && !this.#snapshots.has(slot)) this.#cache(slot, snapshot);
      this.#sendSnapshot(served.from, served.message, snapshot);
    },
    "headers-read": ({ slot, outcome }) => {
      const evidence = this.#readEvidence.get(slot) ?? "none";
      this.#readEvidence.delete(slot);
      const served = this.#headerReads.complete(slot);
      if (served !== null) this.#sendHeaders(served.from, served.message, outcome, evidence);
    },
  };
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #replica: LocalReplica;
  readonly #prefix: PrefixReads;
  readonly #snapshotReads: RequestQueue<MessageOf<"snapshot-request">>;
  readonly #headerReads: RequestQueue<MessageOf<"headers-request">>;
  /** As of the start of each read of headers, which may miss the batches that end a repair. */
  readonly #readEvidence = new Map<Slot, Evidence>();
  /** The newest snapshots, least recently written first. */
  readonly #snapshots = new Map<Slot, Snapshot>();
  #snapshotBytes = 0;
  /** The last `snapshot-sync-request` of each partition, until the log is durable up to `position`. */
  readonly #syncs = new Map<Slot, { from: NodeId; request: number; position: number }>();

  constructor(env: Environment, peers: PeerChannel, replica: LocalReplica, prefix: PrefixReads) {
    this.#env = env;
    this.#peers = peers;
    this.#replica = replica;
    this.#prefix = prefix;
    this.#snapshotReads = new RequestQueue(env, ({ slot }) =>
      env.effects.disk.readProducerSnapshot(slot),
    );
    this.#headerReads = new RequestQueue(env, ({ slot, from, limit }) => {
      this.#readEvidence.set(slot, this.#evidenceOf(slot));
      env.effects.disk.readHeaders(slot, from, limit);
    });
  }

  #evidenceOf(slot: Slot): Evidence {
    return evidenceOf(!this.#replica.isInLimbo(slot), this.#replica.isProven(slot));
  }

  /** Whether a load on this node may rely on the caches, without asking another replica. */
  canServeFromMemory(slot: Slot): boolean {
    return this.#evidenceOf(slot) === "proven";
  }

  /** Its offset is 0 if none is cached. Requires `canServeFromMemory`. */
  cachedSnapshotOf(slot: Slot): Snapshot {
    assert(this.#replica.isProven(slot), "only a proven replica loads from memory");
    return this.#snapshots.get(slot) ?? noSnapshot;
  }

  /** Returns null if only the store has all headers from `from` on. */
  recentPageOf(slot: Slot, from: Offset, limit: Offset): HeaderPage | null {
    const page = this.#replica.recentHeaders.read(slot, from, limit);
    if (page === null) return null;
    return new HeaderPage(page.headers, page.nextOffset, this.#evidenceOf(slot), this.#env.now);
  }

  /** Stays the same while a read hangs, and is 0 if none is pending. */
  get pendingRead(): number {
    return this.#headerReads.progress || this.#snapshotReads.progress;
  }

  onRemoved(slot: Slot): void {
    this.#evict(slot);
    this.#syncs.delete(slot);
    this.#snapshotReads.remove(slot);
    this.#headerReads.remove(slot);
  }

  isUsing(slot: Slot): boolean {
    return this.#snapshotReads.isReading(slot) || this.#headerReads.isReading(slot);
  }

  /** Best effort. A delayed snapshot does not replace a newer one. */
  store(snapshot: Snapshot & { readonly slot: Slot }): void {
    if (this.#newestOf(snapshot.slot, snapshot) === snapshot) this.#stage(snapshot.slot, snapshot);
  }

  #newestOf(slot: Slot, snapshot: Snapshot): Snapshot {
    const { epoch, at } = snapshot;
    const cached = this.#snapshots.get(slot) ?? noSnapshot;
    return epoch < cached.epoch || (epoch === cached.epoch && at < cached.at) ? cached : snapshot;
  }

  /** Returns false if the store has no room for it now. */
  #stage(slot: Slot, { epoch, at, state }: Snapshot): boolean {
    this.#cache(slot, { epoch, at, state });
    const bytes = new Uint8Array(epochBytes + state.byteLength);
    viewOf(bytes).setUint32(0, epoch, true);
    bytes.set(state, epochBytes);
    return (
      this.#replica.disk.take(bytes.byteLength + producerSnapshotHeaderBytes) &&
      this.#env.effects.disk.appendProducerSnapshot(slot, at, bytes)
    );
  }

  /** While the staging ring is full, this leaves it to the leader to resend. */
  #sync(from: NodeId, message: MessageOf<"snapshot-sync-request">): void {
    const { slot, request } = message;
    if (this.#syncs.get(slot)?.request === request) return;
    const isStaged = this.#stage(slot, this.#newestOf(slot, message));
    // The lowest fence changes nothing, but the store syncs it with everything before it.
    const position = isStaged ? this.#env.effects.disk.replicas.fence(slot, leaderEpoch(0)) : null;
    if (position !== null) this.#syncs.set(slot, { from, request, position });
    else if (!this.#replica.disk.isWritable)
      this.#peers.send(from, { kind: "snapshot-sync-response", slot, request, isDurable: false });
  }

  /** `durable` is a log position. */
  onDiskProgress(durable: number): void {
    if (this.#syncs.size === 0) return;
    for (const [slot, { from, request, position }] of this.#syncs) {
      if (position > durable) continue;
      this.#syncs.delete(slot);
      this.#peers.send(from, { kind: "snapshot-sync-response", slot, request, isDurable: true });
    }
  }

  /** A local partition loads its state only after a restart, when the cache is empty anyway. */
  #cache(slot: Slot, snapshot: Snapshot): void {
    this.#evict(slot);
    if (this.#replica.isLocal(slot)) return;
    this.#snapshots.set(slot, { ...snapshot, state: new Uint8Array(snapshot.state) });
    this.#snapshotBytes += snapshot.state.byteLength + entryOverheadBytes;
    const bytesMax = scaleToLimit(producerSnapshotCacheBytes, this.#env.settings.memory);
    if (this.#snapshotBytes <= bytesMax) return;
    for (const oldest of this.#snapshots.keys()) {
      this.#evict(oldest);
      if (this.#snapshotBytes <= bytesMax) return;
    }
  }

  #evict(slot: Slot): void {
    const cached = this.#snapshots.get(slot);
    if (cached !== undefined) this.#snapshotBytes -= cached.state.byteLength + entryOverheadBytes;
    this.#snapshots.delete(slot);
  }

  /** Returns null if the stored snapshot is unreadable. */
  #decode(slot: Slot, { status, at, state }: ProducerSnapshotOutcome): Snapshot | null {
    if (status === "absent") return noSnapshot;
    if (status === "ok" && state.byteLength >= epochBytes) {
      const epoch = leaderEpoch(viewOf(state).getUint32(0, true) & 0x7fffffff);
      return { epoch, at, state: state.subarray(epochBytes) };
    }
    logPartition(this.#env, slot, "warn", "producer-snapshot-unreadable", { because: status });
    return null;
  }

  #sendSnapshot(
    to: NodeId,
    { slot, request }: MessageOf<"snapshot-request">,
    snapshot: Snapshot | null,
  ): void {
    const isConclusive = snapshot !== null && !this.#replica.isInLimbo(slot);
    const isProven = this.#replica.isProven(slot);
    const fields = { slot, request, isConclusive, isProven, ...(snapshot ?? noSnapshot) };
    this.#peers.send(to, { kind: "snapshot-response", ...fields });
  }

  #sendHeaders(
    to: NodeId,
    message: MessageOf<"headers-request">,
    page: HeadersOutcome,
    evidence: Evidence,
  ): void {
    const { slot, request, from } = message;
    const { image } = this.#env;
    // The requester continues from the chunks once its metadata has them.
    if (this.#prefix.overlaps(slot, from)) return;
    // The requester must see the trim in its own metadata; see `HeaderReplay.skipTrimmed`.
    if (image.isTransactional(slot) && from < image.tailStartOf(slot)) return;
    const { status, headers, nextOffset } = page;
    const isTrimmed = status === "out-of-range";
    const next = isTrimmed ? image.tailStartOf(slot) : nextOffset;
    this.#peers.send(to, {
      kind: "headers-response",
      slot,
      request,
      isConclusive: evidence !== "none" && (status === "ok" || isTrimmed),
      isProven: evidence === "proven",
      next: status === "failed" ? readFailed : next,
      headers: status === "ok" ? headers : noBytes,
    });
  }
}
