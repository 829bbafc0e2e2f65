// A replica's side of producer state (ADR 14): it stores the leader's producer snapshots, and serves
// them and batch headers to a `ProducerLoader` on any node.

import { noBytes, viewOf } from "../../../base/arrays.ts";
import { leaderEpoch, type NodeId, offset, type Slot } from "../../../base/ids.ts";
import { producerSnapshotHeaderBytes } from "../../../limits/limits.ts";
import type { Input } from "../../../contracts/host/node_contract.ts";
import type { MessageOf } from "../peer_messages.ts";
import type { PrefixReads } from "../compaction/prefix_reads.ts";
import type { DiskCredit } from "../disk_credit.ts";
import { type Environment, logPartition } from "../environment.ts";
import type { InputHandlers, MessageHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peer_channel.ts";

type Request = MessageOf<"snapshot-request" | "headers-request">;

interface LocalReplica {
  readonly disk: DiskCredit;
  isInLimbo(slot: Slot): boolean;
}

/** A stored snapshot starts with the epoch of the leader that wrote it (uint32, little-endian). */
const epochBytes = 4;

/** The `next` of a headers response after an I/O error. No page ends at offset 0. */
export const readFailed = offset(0);

export class ProducerStateSource implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "producer-snapshot": (_, message) => this.store(message),
    "snapshot-request": (from, message) => this.#enqueue(from, message),
    "headers-request": (from, message) => this.#enqueue(from, message),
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

  constructor(env: Environment, peers: PeerChannel, replica: LocalReplica, prefix: PrefixReads) {
    this.#env = env;
    this.#peers = peers;
    this.#replica = replica;
    this.#prefix = prefix;
  }

  onRemoved(slot: Slot): void {
    this.#queues.delete(slot);
  }

  isUsing(slot: Slot): boolean {
    return this.#reading.has(slot);
  }

  store({ slot, epoch, at, state }: MessageOf<"producer-snapshot">): void {
    const bytes = new Uint8Array(epochBytes + state.byteLength);
    viewOf(bytes).setUint32(0, epoch, true);
    bytes.set(state, epochBytes);
    if (this.#replica.disk.take(bytes.byteLength + producerSnapshotHeaderBytes))
      this.#env.effects.disk.appendProducerSnapshot(slot, at, bytes);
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
    const isOutOfLimbo = !this.#replica.isInLimbo(slot);
    const queue = this.#queues.get(slot) ?? [];
    const served = queue[0]?.message === message ? queue.shift() : undefined;
    if (queue[0] === undefined) this.#queues.delete(slot);
    else this.#read(queue[0].message);
    if (served === undefined) return; // The replica was removed.
    const { request } = served.message;
    if (input.kind === "producer-snapshot-read") {
      const { status, at, state } = input.outcome;
      const isOk = status === "ok" && state.byteLength >= epochBytes;
      const isReadable = isOk || status === "absent";
      if (!isReadable)
        logPartition(this.#env, slot, "warn", "producer-snapshot-unreadable", { because: status });
      return this.#peers.send(served.from, {
        kind: "snapshot-response",
        slot,
        request,
        isConclusive: isOutOfLimbo && isReadable,
        epoch: leaderEpoch(isOk ? viewOf(state).getUint32(0, true) & 0x7fffffff : 0),
        at: isOk ? at : offset(0),
        state: state.subarray(epochBytes),
      });
    }
    // The requester continues from the chunks once its metadata has them.
    if ("from" in served.message && this.#prefix.overlaps(slot, served.message.from)) return;
    // The requester must see the trim in its own metadata; see `ProducerLoader.#skipTrimmed`.
    const { image } = this.#env;
    if (
      "from" in served.message &&
      image.isTransactional(slot) &&
      served.message.from < image.tailStartOf(slot)
    )
      return;
    const { status, headers, nextOffset } = input.outcome;
    const isTrimmed = status === "out-of-range";
    const next = isTrimmed ? image.tailStartOf(slot) : nextOffset;
    this.#peers.send(served.from, {
      kind: "headers-response",
      slot,
      request,
      isConclusive: isOutOfLimbo && (status === "ok" || isTrimmed),
      next: status === "failed" ? readFailed : next,
      headers: status === "ok" ? headers : noBytes,
    });
  }
}
