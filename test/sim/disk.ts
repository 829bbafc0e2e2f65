// The simulated disk's write path, shared by all simulators. Like the storage engine it uses group
// commit: everything staged is written and then synced, and later data waits for the next round.

/** What is stored on a disk. Positions only increase, and staged >= written >= synced. */
export interface DiskContents {
  readonly staged: number;
  readonly written: number;
  /** Moves all staged data to the page cache, where it survives a crash but not a power failure. */
  write(): void;
  sync(upTo: number): void;
}

/** Milliseconds for the two stages of one group commit. */
export interface DiskLatency {
  readonly write: number;
  readonly sync: number;
}

interface DiskOwner {
  latency(): DiskLatency;
  /** What a sync takes besides its latency. Absent if the rate is unlimited. */
  transferMs?(bytes: number): number;
  /** Must skip `run` if the process crashes first. */
  schedule(delayMs: number, run: () => void): void;
  onProgress(stage: "written" | "synced"): void;
}

export class Disk {
  readonly #contents: DiskContents;
  readonly #owner: DiskOwner;
  #isBusy = false;

  constructor(contents: DiskContents, owner: DiskOwner) {
    this.#contents = contents;
    this.#owner = owner;
  }

  /** Starts a group commit unless one is in progress. Call it after staging data. */
  flush(): void {
    if (this.#isBusy) return;
    this.#isBusy = true;
    const { write, sync } = this.#owner.latency();
    this.#owner.schedule(write, () => {
      const from = this.#contents.written;
      this.#contents.write();
      const upTo = this.#contents.written;
      this.#owner.onProgress("written");
      this.#owner.schedule(sync + (this.#owner.transferMs?.(upTo - from) ?? 0), () => {
        this.#contents.sync(upTo);
        this.#isBusy = false;
        if (this.#contents.staged > upTo) this.flush();
        this.#owner.onProgress("synced");
      });
    });
  }

  /** Abandons the group commit that a crash interrupted. */
  reset(): void {
    this.#isBusy = false;
  }
}
