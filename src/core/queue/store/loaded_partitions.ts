// The share group state that this node has loaded as a leader: its timers, memory and lifetime. It is
// charged to the `state` pool until it is idle. An owner without room opens no further partitions.

import type { Holding } from "../../../limits/budget.ts";
import { Deadlines } from "../../../base/deadlines.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import { anyStateId } from "../../../contracts/log/share.ts";
import { LoadedPartition } from "./loaded_partition.ts";
import { OutcomeMemory } from "./outcome_memory.ts";
import type { Supplies } from "../select/supplier.ts";
import type { ShareHost } from "../share_host.ts";

/** State without locks or requests is dropped after this long. */
const idleMs = 5 * 60_000;
/** Estimates of the heap that a partition, each of its ranges and each backoff take. */
const partitionBytes = 2048;
const rangeBytes = 128;
const backoffBytes = 96;

function bytesOf(group: string, rangeCount: number): number {
  return partitionBytes + 2 * group.length + rangeBytes * rangeCount;
}

export class LoadedPartitions {
  /** Records whose lock has expired since this node started. */
  expiredCount = 0;
  /** The last saves that are in flight. A node that stops waits for them. */
  retiringCount = 0;
  readonly #host: ShareHost;
  readonly #supplies: Supplies;
  readonly #isKept: (group: string, holder: string) => boolean;
  readonly #bySlot = new Map<Slot, Map<string, LoadedPartition>>();
  readonly #byGroup = new Map<string, Set<LoadedPartition>>();
  readonly #memory = new Map<LoadedPartition, Holding>();
  readonly #timers = new Deadlines<LoadedPartition>();
  readonly #outcomes: OutcomeMemory;
  #changed = new Set<LoadedPartition>();

  /** `isKept` selects the holders whose locks a partition's next leader gets. */
  constructor(supplies: Supplies, isKept: (group: string, holder: string) => boolean) {
    this.#isKept = isKept;
    this.#host = supplies.host;
    this.#supplies = supplies;
    this.#outcomes = new OutcomeMemory(supplies.host);
  }

  all(): Iterable<LoadedPartition> {
    return this.#memory.keys();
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

  /** Whether the partition is open, or the owner has the memory for it. The pool counts a rejection. */
  canOpen(group: string, slot: Slot, owner: string): boolean {
    const { state } = this.#host.budgets;
    if (this.find(group, slot) !== undefined || state.canCharge(owner, bytesOf(group, 0)))
      return true;
    state.recordRejection(owner);
    return false;
  }

  /** Starts the load if necessary. It may fail at once, so the result may be dropped. */
  open(group: string, slot: Slot, owner: string, stateId = ""): LoadedPartition {
    const known = this.find(group, slot);
    if (known !== undefined) return known;
    const key = { group, slot, owner, stateId };
    const partition = new LoadedPartition(this.#supplies, key, this.#onChange);
    this.#bySlot.set(
      slot,
      (this.#bySlot.get(slot) ?? new Map<string, LoadedPartition>()).set(group, partition),
    );
    this.#byGroup.set(
      group,
      (this.#byGroup.get(group) ?? new Set<LoadedPartition>()).add(partition),
    );
    const memory = this.#host.budgets.state.hold(owner);
    memory.resize(bytesOf(group, 0));
    this.#memory.set(partition, memory);
    partition.load();
    return partition;
  }

  /**
   * Calls `done` with the partition once it is loaded. Otherwise the code is FENCED_STATE_EPOCH if there is
   * no state and `creates` is false, or why the load failed.
   */
  whenLoaded(
    group: string,
    slot: Slot,
    owner: string,
    done: (loaded: LoadedPartition | number) => void,
    creates = false,
  ): void {
    if (!this.canOpen(group, slot, owner)) return done(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    const loaded = this.open(group, slot, owner, creates ? "" : anyStateId);
    const finish = (): void => {
      if (!loaded.isDropped) done(loaded);
      else done(loaded.isMissing ? ErrorCode.FENCED_STATE_EPOCH : loaded.dropCode);
    };
    if (loaded.state !== null || loaded.isDropped) finish();
    else loaded.sync(finish);
  }

  dropSlot(slot: Slot, code: number): void {
    for (const partition of [...(this.#bySlot.get(slot)?.values() ?? [])])
      if (code !== ErrorCode.NOT_LEADER_OR_FOLLOWER) partition.drop(code);
      else this.#retire(partition);
  }

  #retire(partition: LoadedPartition): void {
    const isKept = (holder: string): boolean => this.#isKept(partition.group, holder);
    this.retiringCount += 1;
    partition.retire(isKept, () => (this.retiringCount -= 1));
  }

  tick(): void {
    const { now } = this.#host;
    this.#timers.advance(now, (partition) => {
      this.expiredCount += partition.state?.expire(partition.rules, now) ?? 0;
      const isUnused = now >= partition.usedAt + idleMs;
      if (isUnused && partition.isIdle) return this.#retire(partition);
      if (isUnused) partition.usedAt = now;
      partition.markChanged();
    });
    this.#outcomes.tick();
  }

  /** Saves the partitions that have changed since the last call, and passes each to `then`. */
  flush(then: (partition: LoadedPartition) => void): boolean {
    const changed = this.#changed;
    if (changed.size === 0) return false;
    this.#changed = new Set();
    for (const partition of changed) {
      const { state, group, owner, usedAt } = partition;
      const failureChars = state
        ? state.failureChars + state.errors.chars + state.backoffs.failureChars
        : 0;
      const extraBytes = backoffBytes * (state?.backoffs.size ?? 0) + 2 * failureChars;
      partition.moveResults();
      const resultBytes = this.#outcomes.update(partition);
      const bytes = bytesOf(group, state?.rangeCount ?? 0) + extraBytes + resultBytes;
      if (state !== null)
        this.#timers.set(
          partition,
          Math.min(state.nextDeadline, partition.retryAt, usedAt + idleMs),
        );
      this.#memory.get(partition)?.resize(bytes);
      if (state !== null) state.isMemoryShort = !this.#host.budgets.state.canCharge(owner, bytes);
      partition.flush();
      then(partition);
    }
    return true;
  }

  readonly #onChange = (partition: LoadedPartition): void => {
    this.#changed.add(partition);
    const memory = this.#memory.get(partition);
    if (!partition.isDropped || memory === undefined) return;
    const { group, slot } = partition;
    memory.resize(0);
    this.#memory.delete(partition);
    this.#timers.cancel(partition);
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
