// Copies the newest producer snapshot to a new or rebuilt replica. An idle partition writes no other,
// and the snapshot also covers producers whose batches are already trimmed (ADR 14).

import type { Slot } from "../../../base/ids.ts";
import { isPortionFull } from "../../../limits/portions.ts";
import { type Environment, isOnline } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { ProducerStateSource } from "./producer_state_source.ts";
import { type RunningSearch, searchSnapshot } from "./snapshot_search.ts";

export class SnapshotPulls implements PartitionFeature {
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #source: ProducerStateSource;
  readonly #running = new Map<Slot, RunningSearch>();
  /** The reassignment, by metadata index, for which the snapshot was last pulled. 0 is a rebuild. */
  readonly #pulled = new Map<Slot, number>();
  /** The pulls that wait for a place, oldest first, each with its reassignment. */
  readonly #queued = new Map<Slot, number>();
  /** The partitions of a node in limbo that have yet to start their pull. */
  readonly #rebuilding = new Set<Slot>();

  constructor(env: Environment, peers: PeerChannel, source: ProducerStateSource) {
    this.#env = env;
    this.#peers = peers;
    this.#source = source;
  }

  /** Requests the pull for the reassignment `since`. Returns true once it is done. */
  pull(slot: Slot, since: number): boolean {
    if (this.#pulled.get(slot) === since) return true;
    if (this.#running.has(slot)) return false;
    if (this.#isFull) this.#queued.set(slot, since);
    else this.#start(slot, since);
    return false;
  }

  get #isFull(): boolean {
    return isPortionFull(this.#env.settings, "snapshotPulls", this.#running.size);
  }

  #start(slot: Slot, since: number): void {
    this.#queued.delete(slot);
    const search = searchSnapshot(this.#env, this.#peers, {
      slot,
      from: 0,
      limit: this.#env.image.targetStartOf(slot),
      canRespond: isOnline,
      onNewer: (snapshot) => this.#source.store(snapshot),
      onEnd: () => {
        this.#running.delete(slot);
        this.#pulled.set(slot, since);
      },
    });
    this.#running.set(slot, search);
  }

  onStored(slot: Slot): void {
    if (this.#isInLimbo) this.#rebuilding.add(slot);
  }

  get #isInLimbo(): boolean {
    return this.#env.image.nodeOf(this.#env.settings.nodeId)?.isLimbo === true;
  }

  tick(): void {
    for (const [slot, since] of this.#queued) {
      if (this.#isFull) return;
      this.#start(slot, since);
    }
    // The epochs of the lost snapshots are sealed by the time that limbo ends.
    if (this.#rebuilding.size === 0 || this.#isInLimbo) return;
    for (const slot of this.#rebuilding) {
      if (this.#isFull) return;
      this.#rebuilding.delete(slot);
      this.pull(slot, 0);
    }
  }

  onRemoved(slot: Slot): void {
    this.#running.get(slot)?.end();
    this.#running.delete(slot);
    this.#queued.delete(slot);
    this.#pulled.delete(slot);
    this.#rebuilding.delete(slot);
  }
}
