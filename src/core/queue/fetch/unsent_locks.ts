// The records that one fetch has locked in partitions that store their locks. They are sent only after the
// save that has those locks is committed (ADR 232). For example:
//
// 1. A leader locks job 7 of a key, and is deposed before the save.
// 2. The new leader loads a state without that lock, and delivers job 7 and then job 8.
// 3. The old leader's save is rejected. Had it sent job 7 at once, that job could run after job 8.

import { ErrorCode } from "../../../base/error_code.ts";
import { countdown } from "../../coordinator/groups.ts";
import type { Acquisition, Locked } from "../select/supplier.ts";
import type { LoadedPartition } from "../store/loaded_partition.ts";

interface Entry<Part> {
  readonly part: Part;
  readonly loaded: LoadedPartition;
  readonly acquisition: Acquisition;
  readonly locks: NonNullable<Locked["unsent"]>;
  cancelWait?: () => void;
}

export class UnsentLocks<Part> {
  /** The size of the records. */
  bytes = 0;
  /** An entry leaves when it is sent or undone. */
  readonly #entries = new Set<Entry<Part>>();

  add(entry: Entry<Part>): void {
    this.#entries.add(entry);
    this.bytes += entry.acquisition.records.byteLength;
  }

  /** Calls `done` once each save has succeeded or failed, unless `cancel` comes first. */
  whenStored(done: () => void): void {
    const finishOne = countdown(this.#entries.size, done);
    for (const entry of this.#entries)
      entry.cancelWait = entry.loaded.sync((code) => {
        // The wait for a leader's last save cannot be canceled.
        if (!this.#entries.has(entry)) return;
        if (code !== ErrorCode.NONE) this.#undo(entry);
        finishOne();
      });
  }

  /** Returns the records that go into the response. */
  send(isAllowed: (part: Part) => boolean): Entry<Part>[] {
    const sent = [...this.#entries].filter(({ part, locks }) => isAllowed(part) && locks.send());
    for (const entry of sent) this.#entries.delete(entry);
    return sent;
  }

  /** Unlocks the records that `send` has not returned. */
  cancel(): void {
    for (const entry of this.#entries) {
      entry.cancelWait?.();
      this.#undo(entry);
    }
  }

  #undo(entry: Entry<Part>): void {
    this.#entries.delete(entry);
    entry.locks.undo();
  }
}
