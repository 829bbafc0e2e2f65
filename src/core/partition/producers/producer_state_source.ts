// A replica's side of producer state (ADR 14): it stores the leader's producer snapshots, and serves
// them and batch headers to a `ProducerLoader` on any node. A request reads the disk only for what is
// no longer in memory.

import { noBytes, viewOf } from "../../../base/arrays.ts";
import { leaderEpoch, type NodeId, offset, type Slot } from "../../../base/ids.ts";
import { producerSnapshotCacheBytes, producerSnapshotHeaderBytes } from "../../../limits/limits.ts";
import type {
  HeadersOutcome,
  Input,
  ProducerSnapshotOutcome,
} from "../../../contracts/host/node_contract.ts";
import type { MessageOf } from "../peer_messages.ts";
import type { PrefixReads } from "../compaction/prefix_reads.ts";
import type { DiskCredit } from "../disk_credit.ts";
import { type Environment, logPartition } from "../environment.ts";
import type { InputHandlers, MessageHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peer_channel.ts";
import type { RecentHeaders } from "./recent_headers.ts";
import { scaleToLimit } from "../../../limits/memory_plan.ts";

type Request = MessageOf<"snapshot-request" | "headers-request">;

type Snapshot = Pick<MessageOf<"producer-snapshot">, "epoch" | "at" | "state">;

interface LocalReplica {
  readonly disk: DiskCredit;
  readonly recentHeaders: RecentHeaders;
  isInLimbo(slot: Slot): boolean;
  isLocal(slot: Slot): boolean;
}

/** A stored snapshot starts with the epoch of the leader that wrote it (uint32, little-endian). */
const epochBytes = 4;
const noSnapshot: Snapshot = { epoch: leaderEpoch(0), at: offset(0), state: noBytes };
/** The heap that a cached snapshot takes besides its state. */
const entryOverheadBytes = 256;

/** The `next` of a headers response after an I/O error. No page ends at offset 0. */
export const readFailed = offset(0);

export class ProducerStateSource implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "producer-snapshot": (_, message) => this.store(message),
    "snapshot-request": (from, message) => {
      const cached = this.#snapshots.get(message.slot);
      if (cached === undefined) this.#enqueue(from, message);
      else this.#sendSnapshot(from, message, cached);
    },
    "headers-request": (from, message) => {
      const page = this.#replica.recentHeaders.read(message.slot, message.from, message.limit);
      if (page === null) this.#enqueue(from, message);
      else this.#sendHeaders(from, message, page);
    },
  };
  readonly inputs: InputHandlers = {
    "producer-snapshot-read": (input) => this.#onDiskRead(input),
    "headers-read": (input) => this.#onDiskRead(input),
  };
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #replica: LocalReplica;
  readonly #prefix: PrefixReads;
  /** Requests for the local store, which serves one per partition at a time. */
  readonly #queues = new Map<Slot, { readonly from: NodeId; readonly message: Request }[]>();
  /** The request of each read in flight. The read can outlast the replica, and so its queue. */
  readonly #reading = new Map<Slot, Request>();
  /** The newest snapshots, least recently written first. */
  readonly #snapshots = new Map<Slot, Snapshot>();
  #snapshotBytes = 0;

  constructor(env: Environment, peers: PeerChannel, replica: LocalReplica, prefix: PrefixReads) {
    this.#env = env;
    this.#peers = peers;
    this.#replica = replica;
    this.#prefix = prefix;
  }

  onRemoved(slot: Slot): void {
    this.#evict(slot);
    this.#queues.delete(slot);
  }

  isUsing(slot: Slot): boolean {
    return this.#reading.has(slot);
  }

  /** Best effort. A delayed snapshot does not replace a newer one. */
  store({ slot, epoch, at, state }: Snapshot & { readonly slot: Slot }): void {
    const cached = this.#snapshots.get(slot) ?? noSnapshot;
    if (epoch < cached.epoch || (epoch === cached.epoch && at < cached.at)) return;
    this.#cache(slot, { epoch, at, state });
    const bytes = new Uint8Array(epochBytes + state.byteLength);
    viewOf(bytes).setUint32(0, epoch, true);
    bytes.set(state, epochBytes);
    if (this.#replica.disk.take(bytes.byteLength + producerSnapshotHeaderBytes))
      this.#env.effects.disk.appendProducerSnapshot(slot, at, bytes);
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

  #enqueue(from: NodeId, message: Request): void {
    const queue = this.#queues.get(message.slot);
    if (queue === undefined) {
      this.#queues.set(message.slot, [{ from, message }]);
      if (!this.#reading.has(message.slot)) this.#read(message);
    } else if (!queue.some((each) => each.from === from)) queue.push({ from, message });
  }

  #read(message: Request): void {
    this.#reading.set(message.slot, message);
    const { effects } = this.#env;
    if (message.kind === "snapshot-request") effects.disk.readProducerSnapshot(message.slot);
    else effects.disk.readHeaders(message.slot, message.from, message.limit);
  }

  /** Responds to the oldest queued request. */
  #onDiskRead(input: Extract<Input, { kind: "producer-snapshot-read" | "headers-read" }>): void {
    const { slot } = input;
    const message = this.#reading.get(slot);
    this.#reading.delete(slot);
    const queue = this.#queues.get(slot) ?? [];
    const served = queue[0]?.message === message ? queue.shift() : undefined;
    if (queue[0] === undefined) this.#queues.delete(slot);
    else this.#read(queue[0].message);
    if (served === undefined) return; // The replica was removed.
    if (input.kind === "producer-snapshot-read") {
      const snapshot = this.#decode(slot, input.outcome);
      if (snapshot !== null && !this.#snapshots.has(slot)) this.#cache(slot, snapshot);
      this.#sendSnapshot(served.from, served.message, snapshot);
    } else if (served.message.kind === "headers-request")
      this.#sendHeaders(served.from, served.message, input.outcome);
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

  #sendSnapshot(to: NodeId, { slot, request }: Request, snapshot: Snapshot | null): void {
    const isConclusive = snapshot !== null && !this.#replica.isInLimbo(slot);
    const fields = { slot, request, isConclusive, ...(snapshot ?? noSnapshot) };
    this.#peers.send(to, { kind: "snapshot-response", ...fields });
  }

  #sendHeaders(to: NodeId, message: MessageOf<"headers-request">, page: HeadersOutcome): void {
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
      isConclusive: !this.#replica.isInLimbo(slot) && (status === "ok" || isTrimmed),
      next: status === "failed" ? readFailed : next,
      headers: status === "ok" ? headers : noBytes,
    });
  }
}
