// Decides when the writer starts a commit group (ADR 244). Under a light load, each append starts one at
// once. Under a heavy load, that would divide the appends of one turn among several small groups, each
// with its own sync and its own round of acknowledgments. The group then starts at the end of the turn.

import type { Store } from "../../../storage/storage.ts";

/** The load is heavy from this many appends since the last poll but one. A turn has about one poll. */
export const heavyAppendsMin = 16;

export class GroupStarter {
  readonly #store: Pick<Store, "startWrite">;
  /** Appends since the last poll, and between that poll and the one before it. */
  #count = 0;
  #previousCount = 0;
  #isScheduled = false;

  constructor(store: Pick<Store, "startWrite">) {
    this.#store = store;
  }

  /** Returns whether the batch may wait. If so, its write starts at the end of this turn. */
  onAppend(): boolean {
    this.#count += 1;
    if (this.#isScheduled) return true;
    if (this.#count + this.#previousCount < heavyAppendsMin) return false;
    this.#isScheduled = true;
    setImmediate(this.#start);
    return true;
  }

  onPoll(): void {
    this.#previousCount = this.#count;
    this.#count = 0;
  }

  readonly #start = (): void => {
    this.#isScheduled = false;
    this.#store.startWrite();
  };
}
