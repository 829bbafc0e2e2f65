// The crash behavior common to a node's two stores. Like the storage engine, a store is one
// sequential log: a change is visible at once, and a crash rolls back a suffix of the changes.

import { assert } from "../../../src/base/assert.ts";
import { type LogPosition, toLogPosition } from "../../../src/base/ids.ts";
import type { DiskContents } from "../disk.ts";

const frameHeaderBytes = 64;

export class Store implements DiskContents {
  #unsynced: { readonly position: number; readonly undo: () => void }[] = [];
  /** The size of the staging ring, which limits unsynced bytes. */
  readonly ringBytes: number;
  staged = 0;
  written = 0;
  durable = 0;
  /** While set, nothing becomes durable. */
  isSyncHeld = false;
  /** Syncs are skipped unless they cover data below this position. */
  #syncRequestedTo = 0;

  constructor(ringBytes = 64 * 1024 * 1024) {
    this.ringBytes = ringBytes;
  }

  get credit(): number {
    return Math.max(0, this.ringBytes - (this.staged - this.durable));
  }

  get progress() {
    const { written, durable, credit } = this;
    return {
      kind: "appended",
      written: toLogPosition(written),
      durable: toLogPosition(durable),
      credit,
    } as const;
  }

  /** Logs a change that the caller has made. `undo` reverts it if a crash loses it. */
  protected stage(payloadBytes: number, undo: () => void): LogPosition {
    this.staged += frameHeaderBytes + Math.ceil(payloadBytes / 8) * 8;
    this.#unsynced.push({ position: this.staged, undo });
    if (this.credit < this.ringBytes / 2) this.requestSync();
    return toLogPosition(this.staged);
  }

  requestSync(): void {
    this.#syncRequestedTo = this.staged;
  }

  write(): void {
    this.written = this.staged;
  }

  sync(upTo: number): void {
    if (this.isSyncHeld || this.#syncRequestedTo <= this.durable || upTo <= this.durable) return;
    this.durable = upTo;
    this.#unsynced = this.#unsynced.filter(({ position }) => position > upTo);
  }

  syncAll(): void {
    this.requestSync();
    this.write();
    this.sync(this.staged);
  }

  /** Loses the changes that end after `position`, and syncs the rest as startup recovery does. */
  recover(position: number): void {
    assert(position >= this.durable, "synced data survives");
    while ((this.#unsynced.at(-1)?.position ?? 0) > position) this.#unsynced.pop()?.undo();
    this.staged = this.#unsynced.at(-1)?.position ?? this.durable;
    this.isSyncHeld = false;
    this.syncAll();
  }
}
