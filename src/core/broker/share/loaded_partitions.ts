// The share group state that this node has loaded as a leader: its timers, memory and lifetime. The
// state is a cache with locks, so it can be evicted. That costs redeliveries but loses no record.

import { Budget, type Claim } from "../../../limits/budget.ts";
import { Deadlines } from "../../../base/deadlines.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import { LoadedPartition, type Pacing } from "./loaded_partition.ts";
import type { ShareHost } from "./share_host.ts";

/** State without locks or requests is dropped after this long. */
const idleMs = 5 * 60_000;
/** Estimates of the heap that a partition and each of its ranges take. */
const partitionBytes = 2048;
const rangeBytes = 128;
/** State stays for minutes, and fetches do not evict it, so it must leave them a part of the pool. */
const poolFractionMax = 2 / 3;
/** New state leaves the rest of that part, and of the pool, to the locks that it is opened for. */
const openFractionMax = 15 / 16;
/** Relative to a partition's state, its entry in a session takes an eighth. The rest is for a read. */
const sessionFraction = 1 / 5;
/** The ranges whose locks one tick checks for an owner. The save of a partition counts as 50. */
const rangesPerTickMax = 20_000;
/** A coordinator that is loading or busy gets an owner's retries after a backoff, and this far apart. */
const retryBackoffMs = 30;
const retrySpacingMs = 0.05;
/** An owner's loads and saves per tick, and the partitions that it opens. A fetch can name 100,000. */
export const requestsPerTickMax = 2000;
/**
 * Opening a partition and evicting another leaves about 25 KB of garbage. A tick opens one for this many
 * bytes of `responses`, so that a low memory limit has room for that.
 */
const poolBytesPerOpen = 60_000;
const opensPerTickMin = 500;

type Admission = "now" | "later" | "no-room";

function bytesOf(group: string, rangeCount: number): number {
  return partitionBytes + 2 * group.length + rangeBytes * rangeCount;
}

export class LoadedPartitions implements Pacing {
  /** Records whose lock has expired since this node started. */
  expiredCount = 0;
  readonly #host: ShareHost;
  readonly #bySlot = new Map<Slot, Map<string, LoadedPartition>>();
  readonly #byGroup = new Map<string, Set<LoadedPartition>>();
  readonly #claims = new Map<LoadedPartition, readonly Claim[]>();
  /** The part of `responses` that the state holds. */
  readonly #memory = new Budget(0);
  readonly #timers = new Deadlines<LoadedPartition>();
  /** The listeners also evict between steps, when no response can be sent. */
  readonly #evicted = new Set<LoadedPartition>();
  /** By owner, the time of its last retry, until that has passed. */
  readonly #retryAt = new Map<string, number>();
  /** By owner: its requests in this tick, and those that wait. A partition has at most one. */
  readonly #turns = new Map<string, { count: number; waiting: Map<LoadedPartition, () => void> }>();
  /** By owner, the partitions that it has opened in this tick. */
  readonly #openCounts = new Map<string, number>();
  #changed = new Set<LoadedPartition>();

  constructor(host: ShareHost) {
    this.#host = host;
  }

  all(): Iterable<LoadedPartition> {
    return this.#claims.keys();
  }

  get byGroup(): ReadonlyMap<string, ReadonlySet<LoadedPartition>> {
    return this.#byGroup;
  }

  inGroup(group: string): Iterable<LoadedPartition> {
    return this.#byGroup.get(group) ?? [];
  }

  find(group: string, slot: Slot): LoadedPartition | undefined {
    return this.#bySlot.get(slot)?.get(group);
  }

  /**
   * Returns a function that says whether a fetch that uses `usedCount` partitions may `open` another: now,
   * in a later tick, or not at all. It is valid for one step.
   *
   * Without room, opening evicts the oldest state of the largest owner. A fetch stops at half of what that
   * owner holds, so that it does not reach the state that it has opened itself.
   */
  admission(group: string, owner: string): (slot: Slot, usedCount: number) => Admission {
    const bytes = bytesOf(group, 0);
    let largestBytes: number | undefined;
    return (slot, usedCount) => {
      const known = this.find(group, slot);
      if (known !== undefined && known.owner !== nodeOwner) return "now";
      const { capacity, used } = this.#host.budgets.responses;
      const limit = openFractionMax * capacity;
      const room = Math.min(limit - used, poolFractionMax * limit - this.#memory.used);
      if (room < bytes && usedCount > 0 && !this.#isSmall(owner, bytes)) {
        largestBytes ??= this.#memory.holders()[0]?.held ?? 0;
        if (2 * (usedCount + 1) * bytes > largestBytes) return "no-room";
      }
      const affordable = Math.max(opensPerTickMin, capacity / poolBytesPerOpen);
      const count = this.#openCounts.get(owner) ?? 0;
      return count < Math.min(requestsPerTickMax, affordable) ? "now" : "later";
    };
  }

  /**
   * Whether the owner may add to its sessions beyond its share of `responses`. Its state can take most
   * of that share for minutes, and would keep out the sessions that need the state.
   */
  hasSessionRoom(owner: string, addedBytes: number): boolean {
    const { responses } = this.#host.budgets;
    const stateBytes = this.#memory.heldBy(owner);
    return (
      responses.heldBy(owner) + addedBytes <= (1 + sessionFraction) * stateBytes &&
      responses.used + addedBytes <= openFractionMax * responses.capacity
    );
  }

  /** Unread responses can fill the pool, and must give way to an owner that has little state. */
  #isSmall(owner: string, addedBytes: number): boolean {
    return this.#memory.heldBy(owner) + addedBytes <= this.#host.budgets.responses.smallHoldingMax;
  }

  /** Starts the load if necessary. It may fail at once, so the result may be dropped. */
  open(group: string, slot: Slot, owner: string, stateId = ""): LoadedPartition {
    const known = this.find(group, slot);
    // State that the node has resumed for its dead letters has no locks. Its client must pay for those.
    if (known?.owner === nodeOwner && owner !== nodeOwner)
      known.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    else if (known !== undefined) return known;
    const key = { group, slot, owner, stateId };
    const partition = new LoadedPartition(this.#host, key, this.#onChange, this);
    this.#bySlot.set(
      slot,
      (this.#bySlot.get(slot) ?? new Map<string, LoadedPartition>()).set(group, partition),
    );
    this.#byGroup.set(
      group,
      (this.#byGroup.get(group) ?? new Set<LoadedPartition>()).add(partition),
    );
    this.#openCounts.set(owner, (this.#openCounts.get(owner) ?? 0) + 1);
    this.#charge(partition);
    partition.load();
    return partition;
  }

  #charge(partition: LoadedPartition): void {
    const { group, owner } = partition;
    const { responses } = this.#host.budgets;
    const memory = this.#memory;
    const bytes = bytesOf(group, 0);
    memory.capacity = poolFractionMax * responses.capacity;
    // A full pool would evict this owner's largest claim, which is the session that needs the partition.
    const isLargest = [memory, responses].every((each) => 2 * each.heldBy(owner) > each.used);
    const isShort = responses.used + bytes > openFractionMax * responses.capacity;
    if (isLargest && isShort && !this.#isSmall(owner, bytes)) memory.evictTo(memory.used - bytes);
    memory.evictTo(openFractionMax * memory.capacity - bytes);
    const evict = (): void => {
      this.#evicted.add(partition);
      for (const claim of claims) claim.resize(0);
    };
    const claims: Claim[] = [memory.claim(owner, evict), responses.claim(owner, evict)];
    this.#claims.set(partition, claims);
    for (const claim of claims) claim.resize(bytes);
  }

  dropSlot(slot: Slot, code: number): void {
    for (const partition of [...(this.#bySlot.get(slot)?.values() ?? [])]) partition.drop(code);
  }

  tick(): void {
    const { now } = this.#host;
    this.#openCounts.clear();
    for (const [owner, at] of this.#retryAt) if (at <= now) this.#retryAt.delete(owner);
    for (const [owner, turn] of this.#turns) {
      if (turn.waiting.size === 0) this.#turns.delete(owner);
      turn.count = 0;
      for (const [partition, send] of turn.waiting) {
        if (turn.count >= requestsPerTickMax) break;
        turn.waiting.delete(partition);
        this.inTurn(partition, send);
      }
    }
    const visited = new Map<string, number>();
    this.#timers.advance(now, (partition) => {
      const ranges = visited.get(partition.owner) ?? 0;
      visited.set(partition.owner, ranges + 50 + (partition.state?.rangeCount ?? 0));
      const ticks = Math.floor(ranges / rangesPerTickMax);
      if (ticks > 0) return this.#timers.set(partition, now + 10 * ticks);
      this.expiredCount += partition.state?.expire(partition.rules, now) ?? 0;
      const isUnused = now >= partition.usedAt + idleMs;
      if (isUnused && partition.isIdle) return partition.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
      if (isUnused) partition.usedAt = now;
      partition.markChanged();
    });
  }

  /** Saves the partitions that have changed since the last call, and passes each to `then`. */
  flush(then: (partition: LoadedPartition) => void): boolean {
    this.#dropEvicted();
    const changed = this.#changed;
    if (changed.size === 0) return false;
    this.#changed = new Set();
    for (const partition of changed) {
      const { state, group, usedAt } = partition;
      const bytes = bytesOf(group, state?.rangeCount ?? 0);
      if (state !== null)
        this.#timers.set(partition, Math.min(state.nextDeadline, usedAt + idleMs));
      for (const claim of this.#claims.get(partition) ?? []) claim.resize(bytes);
      // Backoffs stop growing well before they would evict the locks of other partitions.
      if (state !== null) state.isMemoryShort = 2 * this.#memory.used > this.#memory.capacity;
      this.#dropEvicted();
      partition.flush();
      then(partition);
    }
    return true;
  }

  #dropEvicted(): void {
    if (this.#evicted.size === 0) return;
    for (const partition of this.#evicted) partition.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    this.#evicted.clear();
  }

  inTurn(partition: LoadedPartition, send: () => void): void {
    const turn = this.#turns.get(partition.owner) ?? { count: 0, waiting: new Map() };
    this.#turns.set(partition.owner, turn);
    turn.count += 1;
    if (turn.count <= requestsPerTickMax) send();
    else turn.waiting.set(partition, send);
  }

  nextRetry(owner: string): number {
    const last = this.#retryAt.get(owner) ?? -Infinity;
    const at = Math.max(this.#host.now + retryBackoffMs, last + retrySpacingMs);
    this.#retryAt.set(owner, at);
    return at;
  }

  readonly #onChange = (partition: LoadedPartition): void => {
    this.#changed.add(partition);
    const claims = this.#claims.get(partition);
    if (!partition.isDropped || claims === undefined) return;
    const { group, slot } = partition;
    for (const claim of claims) claim.resize(0);
    this.#claims.delete(partition);
    this.#timers.cancel(partition);
    this.#turns.get(partition.owner)?.waiting.delete(partition);
    removeFrom(this.#bySlot, slot, group);
    removeFrom(this.#byGroup, group, partition);
  };
}

/** Removes an element from one of a map's collections, and the collection once it is empty. */
export function removeFrom<K, E>(
  collections: Map<K, { delete(element: E): boolean; readonly size: number }>,
  key: K,
  element: E,
): void {
  const collection = collections.get(key);
  collection?.delete(element);
  if (collection?.size === 0) collections.delete(key);
}
