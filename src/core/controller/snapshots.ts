// Snapshots of the metadata: written when the log has grown, sent to whoever is too far behind, and
// received from the leader. A file is a head and the state: see `snapshotBytes`.

import { assert } from "../../base/assert.ts";
import { incomingSnapshotMs, metadataSnapshotBytesMax } from "../../base/limits.ts";
import type { Index, Raft, RaftInput, SnapshotMetadata } from "../raft/raft.ts";
import { isRejected } from "../../wire/rejection.ts";
import { type MetadataCopy, snapshotBatches } from "./metadata_replica.ts";
import { readSnapshot, snapshotBytes } from "./raft_values.ts";

interface SnapshotStore {
  /** Writes it, replacing the older one. */
  snapshot(index: Index, bytes: Uint8Array): void;
  readSnapshot(): Uint8Array | null;
}

export class Snapshots {
  readonly #afterBytes: number;
  /** What the copy had taken at the last one. */
  #takenAt = 0;
  /** Of the one that is being written; null: none is. */
  #writing: { readonly index: Index; readonly size: number; readonly takenAt: number } | null =
    null;
  /** The one that somebody is being sent. */
  #outgoing: { readonly index: Index; readonly bytes: Uint8Array } | null = null;
  /** One of the leader: what came so far, then what is being written. */
  #incoming: {
    readonly mark: SnapshotMetadata;
    readonly bytes: Uint8Array;
    heardAt: number;
  } | null = null;

  constructor(afterBytes: number) {
    this.#afterBytes = afterBytes;
  }

  isDue(copy: MetadataCopy, raft: Raft, now: number): boolean {
    if (copy.bytes - this.#takenAt < this.#afterBytes || this.#writing !== null) return false;
    // While one is on its way, a new one would start it over.
    const receives = this.#incoming !== null && now - this.#incoming.heardAt < incomingSnapshotMs;
    return !receives && !raft.isSendingSnapshot;
  }

  /** Bytes of the new one. */
  take(copy: MetadataCopy, raft: Raft, wall: number, store: SnapshotStore): number {
    assert(copy.isSettled, "a snapshot holds what is committed and nothing else");
    const { index, term, configuration } = raft.appliedMetadata;
    const bytes = snapshotBytes(index, term, configuration, snapshotBatches(copy.image, wall));
    this.#writing = { index, size: bytes.byteLength, takenAt: copy.bytes };
    store.snapshot(index, bytes);
    return bytes.byteLength;
  }

  /** The one at `index` is durable, or could not be written; what the Raft is told. */
  written(index: Index, isDurable: boolean): RaftInput | null {
    if (this.#incoming?.mark.index === index) {
      if (isDurable) return { kind: "snapshot-installed", index };
      this.#incoming = null;
      return { kind: "snapshot-rejected", index };
    }
    assert(this.#writing?.index === index, "a snapshot was asked for");
    // After a failure the next try is due when the log has grown as much again.
    const { size, takenAt } = this.#writing;
    this.#takenAt = takenAt;
    this.#writing = null;
    return isDurable ? { kind: "snapshot-saved", index, bytes: size } : null;
  }

  /** A part of the durable snapshot at `index`; null: it was replaced. */
  part(index: Index, position: number, bytesMax: number, store: SnapshotStore): Uint8Array | null {
    if (this.#outgoing?.index !== index) {
      const bytes = store.readSnapshot();
      const snapshot = bytes === null ? null : readSnapshot(bytes);
      if (bytes === null || snapshot === null || isRejected(snapshot)) return null;
      this.#outgoing = { index: snapshot.mark.index, bytes };
    }
    const { index: here, bytes } = this.#outgoing;
    return here === index ? bytes.subarray(position, position + bytesMax) : null;
  }

  /** Nobody is being sent one. */
  sentAll(): void {
    this.#outgoing = null;
  }

  receive(
    mark: SnapshotMetadata,
    position: number,
    chunk: Uint8Array,
    now: number,
  ): Uint8Array | null {
    if (mark.bytes > metadataSnapshotBytesMax) return null;
    if (position === 0) this.#incoming = { mark, bytes: new Uint8Array(mark.bytes), heardAt: now };
    if (this.#incoming === null) return null;
    this.#incoming.heardAt = now;
    this.#incoming.bytes.set(chunk, position);
    return position + chunk.byteLength === mark.bytes ? this.#incoming.bytes : null;
  }

  /** What was received, when the Raft goes on from it or needs it no more. */
  received(copy: MetadataCopy): Uint8Array | null {
    const bytes = this.#incoming?.bytes ?? null;
    this.#incoming = null;
    this.#takenAt = copy.bytes;
    return bytes;
  }
}
