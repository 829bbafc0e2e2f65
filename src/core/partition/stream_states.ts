// Which partitions have their stream open in the local store.
//
// A partition that involves other nodes opens as soon as the metadata assigns it here. A local one
// opens on first use, or in the background so that retention reaches it. That keeps startup time
// independent of the number of local partitions.
//
// One record can assign thousands of partitions, so those beyond a tick's limit are queued. A request
// or a peer's message opens a queued partition at once.
//
// No stream opens while a metadata snapshot is loading. Its ACLs apply only at its end, so a new topic
// would be served under those of a deleted topic with the same name.

import { f64At, ensureCapacity, u8At } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { isAssignedTo } from "../../contracts/log/epochs.ts";
import { type Offset, type Slot, slot as slotOf } from "../../base/ids.ts";
import { portionOf } from "../../limits/portions.ts";
import type { OpenedPartition } from "../../contracts/host/node_contract.ts";
import type { Environment } from "./environment.ts";
import { hasReplica } from "../../contracts/log/copyset.ts";

const State = { closed: 0, opening: 1, stored: 2, held: 3 } as const;

export class StreamStates {
  readonly #env: Environment;
  #state = new Uint8Array(0);
  #logStart = new Float64Array(0);
  /** The next slot that background opening visits. */
  #cursor = 0;
  /** The streams that have started to open since the last tick began. */
  #openCount = 0;
  /** Closed streams that are queued or wait for a snapshot, oldest first. They may not be assigned here. */
  readonly #queued = new Set<Slot>();
  /** Streams that the store could not open, in retry order. */
  readonly #failed = new Set<Slot>();
  /** Stored streams of partitions that are no longer assigned here, and whether each is yet to be opened. */
  readonly #leftovers = new Map<Slot, boolean>();
  /** `from` is the store's log start offset. */
  readonly #canTrim: (slot: Slot, from: number) => boolean;
  /** Log start offsets that wait for `canTrim`, in retry order. */
  readonly #deferredTrims = new Map<Slot, Offset>();

  constructor(env: Environment, canTrim: (slot: Slot, from: number) => boolean) {
    this.#canTrim = canTrim;
    this.#env = env;
  }

  reserve(count: number): void {
    this.#state = ensureCapacity(this.#state, count);
    this.#logStart = ensureCapacity(this.#logStart, count);
  }

  isStored(slot: Slot): boolean {
    return u8At(this.#state, slot) === State.stored;
  }

  /** Whether this node is the leader and the only replica, in every retained and planned epoch. */
  isLocal(slot: Slot): boolean {
    return this.#env.image.isOnlyOn(slot, this.#env.settings.nodeId);
  }

  /** Whether this node is the leader, or a replica in any retained or planned epoch. */
  isAssigned(slot: Slot): boolean {
    const { image, settings } = this.#env;
    if (image.slotTopic(slot) === undefined) return false;
    // The usual case needs no list of epochs.
    if (hasReplica(image.placementOf(slot), settings.nodeId) || this.isLocal(slot)) return true;
    return isAssignedTo(image.epochsOf(slot), settings.nodeId);
  }

  get hasBacklog(): boolean {
    return this.#cursor < this.#env.image.slotCount || this.#queued.size > 0;
  }

  /** Starts opening the stream if it is closed and the partition is assigned to this node. */
  open(slot: Slot): void {
    if (u8At(this.#state, slot) !== State.closed) return;
    const { image, effects } = this.#env;
    const topic = image.slotTopic(slot);
    this.#failed.delete(slot);
    if (image.isLoadingSnapshot) return void this.#queued.add(slot);
    this.#queued.delete(slot);
    if (topic === undefined || !(this.isAssigned(slot) || this.#leftovers.get(slot) === true))
      return;
    this.#state[slot] = State.opening;
    this.#openCount += 1;
    effects.open(slot, topic.id, image.slotPartition(slot));
  }

  /** A node that is starting has no requests to delay, so it passes no limit. */
  openEventually(
    slot: Slot,
    openCountMax = portionOf(this.#env.settings, "assignedOpensPerTick"),
  ): void {
    if (u8At(this.#state, slot) !== State.closed) return;
    if (slot >= this.#cursor && (this.#env.image.nodeCount === 1 || this.isLocal(slot))) return;
    if (this.#openCount < openCountMax) this.open(slot);
    else this.#queued.add(slot);
  }

  /** Opens an unassigned stream once, to check it for a conflict. Returns false once that is done. */
  inspect(slot: Slot): boolean {
    if (this.#leftovers.get(slot) === false) return false;
    this.#leftovers.set(slot, true);
    if (u8At(this.#state, slot) === State.closed) this.#queued.add(slot);
    return true;
  }

  openIfQueued(slot: Slot): void {
    if (this.#queued.has(slot)) this.open(slot);
  }

  tick(): void {
    this.#openCount = 0;
    const { image, settings } = this.#env;
    if (this.#queued.size > 0) {
      const countMax = portionOf(settings, "assignedOpensPerTick", this.#queued.size);
      for (const slot of this.#queued.values().take(countMax)) this.open(slot);
    }
    if (this.#deferredTrims.size > 0) {
      const countMax = portionOf(settings, "deferredTrimsPerTick", this.#deferredTrims.size);
      for (const trim of this.#deferredTrims.entries().take(countMax).toArray()) this.trim(...trim);
    }
    const opensMax = portionOf(settings, "backgroundOpensPerTick", image.slotCount - this.#cursor);
    if (this.#failed.size > 0)
      for (const slot of this.#failed.values().take(opensMax)) this.open(slot);
    for (let i = 0; i < opensMax && this.#cursor < image.slotCount; i += 1) {
      this.open(slotOf(this.#cursor));
      this.#cursor += 1;
    }
  }

  /** `stored` is null if the store could not open the stream. */
  onOpened(slot: Slot, stored: OpenedPartition | null): void {
    assert(u8At(this.#state, slot) === State.opening, "only an opening stream opens");
    this.#state[slot] = stored === null ? State.closed : State.stored;
    if (stored === null) this.#failed.add(slot);
    else this.#logStart[slot] = stored.logStart;
  }

  /** Skips a trim that the store already has: each one costs a synced frame. */
  trim(slot: Slot, logStart: Offset): void {
    if (logStart <= f64At(this.#logStart, slot)) return;
    this.#deferredTrims.delete(slot);
    if (!this.#canTrim(slot, f64At(this.#logStart, slot)))
      return void this.#deferredTrims.set(slot, logStart);
    this.#logStart[slot] = logStart;
    this.#env.effects.disk.trim(slot, logStart);
  }

  /** Whether the store is known to have deleted the partition's batches below this offset. */
  isTrimmedTo(slot: Slot, end: number): boolean {
    if (this.isStored(slot)) return f64At(this.#logStart, slot) >= end;
    const isKept = this.isAssigned(slot) || this.#leftovers.get(slot) === true;
    return u8At(this.#state, slot) === State.closed && !isKept;
  }

  /** Closes the stream without deleting it. Only `reopen` opens it again. */
  hold(slot: Slot): void {
    this.#deferredTrims.delete(slot);
    this.#state[slot] = State.held;
  }

  reopen(slot: Slot): void {
    this.#state[slot] = State.closed;
    this.open(slot);
  }

  remove(slot: Slot): void {
    if (this.#env.image.slotTopic(slot) === undefined) this.#leftovers.delete(slot);
    else this.#leftovers.set(slot, false);
    this.#deferredTrims.delete(slot);
    this.#queued.delete(slot);
    this.#state[slot] = State.closed;
    this.#env.effects.disk.remove(slot);
  }
}
