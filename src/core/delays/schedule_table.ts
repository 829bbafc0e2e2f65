// The waiting records that repeat, by offset and in the order of their IDs.

import { countLeading, elementAt } from "../../base/arrays.ts";
import type { Schedule } from "./schedules.ts";

export interface StoredSchedule extends Schedule {
  /** The cluster's time when its due time was computed, in Unix ms. */
  readonly armedAt: number;
}

export const scheduleBytes = 512;
/** More new IDs than this are sorted with all the others. */
const unsortedMax = 1000;

export class ScheduleTable {
  readonly byOffset = new Map<number, StoredSchedule>();
  readonly #byId = new Map<string, StoredSchedule>();
  /** Since the first listing: the IDs, of which `#removedCount` are gone, and those that were added. */
  #sorted: string[] | null = null;
  #removedCount = 0;
  readonly #unsorted = new Set<string>();

  get size(): number {
    return this.byOffset.size;
  }

  get(offset: number): StoredSchedule | undefined {
    return this.byOffset.get(offset);
  }

  /** `replaced` is the offset of the ID's previous record, or -1. */
  set(offset: number, schedule: StoredSchedule, replaced: number): void {
    const previous = this.byOffset.get(replaced);
    // A declaration or a move that keeps the due time must not hide the clock that computed it.
    const stored =
      previous?.due === schedule.due ? { ...schedule, armedAt: previous.armedAt } : schedule;
    this.byOffset.delete(replaced);
    this.byOffset.set(offset, stored);
    this.#byId.set(stored.id, stored);
    if (previous !== undefined || this.#sorted === null) return;
    if (this.#unsorted.add(stored.id).size > unsortedMax) this.#sorted = null;
  }

  delete(offset: number): void {
    const schedule = this.byOffset.get(offset);
    if (schedule === undefined) return;
    this.byOffset.delete(offset);
    this.#byId.delete(schedule.id);
    this.#removedCount += 1;
    if (this.#removedCount > this.size) this.#sorted = null;
  }

  /** Returns up to `countMax` schedules whose IDs follow `after`. */
  list(after: string, countMax: number): StoredSchedule[] {
    if (this.#sorted === null) {
      this.#sorted = [...this.#byId.keys()].sort();
      this.#removedCount = 0;
      this.#unsorted.clear();
    }
    const sorted = this.#sorted;
    const ids = new Set<string>();
    let at = countLeading(sorted.length, (i) => elementAt(sorted, i) <= after);
    for (; at < sorted.length && ids.size < countMax; at += 1)
      if (this.#byId.has(elementAt(sorted, at))) ids.add(elementAt(sorted, at));
    for (const id of this.#unsorted) if (id > after) ids.add(id);
    return [...ids]
      .sort()
      .flatMap((id) => this.#byId.get(id) ?? [])
      .slice(0, countMax);
  }
}
