// Lists the unfinished jobs of an ordered partition that is about to become tracked. Its cursors know only
// the first and last job of each key, and a key can be in backoff for days, so this reads the log between them.

import { run } from "../../../../base/steps.ts";
import { coveredEnd, type DeliveryState, RecordState } from "../../../../contracts/log/share.ts";
import { PageReader } from "../page_reader.ts";
import type { Failure, SuppliedPartition, Supplies } from "../supplier.ts";
import { RecordPage } from "../record_page.ts";
import type { KeySelector } from "./key_selector.ts";

type Run = DeliveryState["runs"][number];

const readBytes = 256 * 1024;

export class KeyHandover {
  /** Of the last read. */
  failure: Failure | null = null;
  isReading = false;
  readonly #partition: SuppliedPartition;
  readonly #state: KeySelector;
  readonly #reader: PageReader;
  /** The state that is being listed. */
  #stored: DeliveryState | null = null;
  /** They cover the offsets from the start offset to `#offset`. */
  #runs: Run[] = [];
  #offset = 0;
  /** Equal runs share an object, because a backlog can have millions. */
  readonly #shared = new Map<string, Run>();

  constructor(
    supplies: Supplies,
    partition: SuppliedPartition,
    state: KeySelector,
    isOpen: () => boolean,
  ) {
    this.#partition = partition;
    this.#state = state;
    this.#reader = new PageReader(supplies, partition, partition.owner, isOpen);
  }

  /** Returns the state as runs once it is listed. Until then, it starts the next read. No job may be running. */
  advance(): DeliveryState | null {
    if (this.isReading) return null;
    const stored = this.#state.toStored();
    // An operator's reject or a trim finishes jobs, and a queue that is briefly untracked again scans on.
    const before = this.#stored?.ordered;
    const now = stored.ordered;
    if (before?.unfinished !== now?.unfinished || before?.scanOffset !== now?.scanOffset)
      [this.#stored, this.#runs, this.#offset] = [stored, [], stored.startOffset];
    const end = Math.max(coveredEnd(stored), coveredEnd({ ...stored, ordered: null }));
    this.#extend(this.#state.nextWaiting(this.#offset, null), RecordState.finished);
    if (this.#offset < end) return this.#read(end);
    const { startOffset = 0 } = this.#stored ?? {};
    return { ...stored, startOffset, runs: this.#runs, ordered: null };
  }

  #read(end: number): null {
    const steps = this.#reader.read(this.#offset, readBytes);
    if (steps === null || "code" in steps) {
      this.failure = steps;
      return null;
    }
    this.isReading = true;
    run(steps, (page) => {
      this.isReading = false;
      this.failure = page instanceof RecordPage ? null : page;
      // After a failure, the next fetch repeats the read.
      if (!(page instanceof RecordPage)) return;
      for (; page.offset < Math.min(page.to, end); page.next()) {
        const job = this.#state.describe(page.offset, page.digest, this.#partition.rules);
        if (job === undefined) continue;
        this.#extend(page.offset, RecordState.finished);
        this.#extend(page.offset + 1, RecordState.available, job.attempt);
      }
      this.#extend(Math.min(page.to, end), RecordState.finished);
      page.free();
      this.#partition.markChanged();
    });
    return null;
  }

  #extend(to: number, state: number, count = 0): void {
    if (to <= this.#offset) return;
    const last = this.#runs.at(-1);
    const isLikeLast = last?.state === state && last.count === count;
    if (isLikeLast) this.#runs.pop();
    const length = to - this.#offset + (isLikeLast ? last.length : 0);
    const next = { length, state, count };
    this.#runs.push(
      length > 64 ? next : this.#shared.getOrInsert(`${length} ${state} ${count}`, next),
    );
    this.#offset = to;
  }
}
