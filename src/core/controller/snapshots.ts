// Metadata snapshots: written when the log has grown, sent to lagging followers and received from
// the controller. See raft_values.ts for the file format.

import { assert } from "../../base/assert.ts";
import { incomingSnapshotMs, metadataSnapshotBytesMax } from "../../base/limits.ts";
import type { Index, Raft, RaftInput, SnapshotMetadata } from "../raft/raft.ts";
import { isRejected } from "../../wire/rejection.ts";
import { type MetadataReplica, snapshotBatches } from "./metadata_replica.ts";
import { readSnapshot, snapshotBytes } from "./raft_values.ts";

interface SnapshotStore {
  /** Replaces the snapshot file. */
  snapshot(index: Index, bytes: Uint8Array): void;
  readSnapshot(): Uint8Array | null;
}

export class Snapshots {
  readonly #afterBytes: number;
  #logBytesAtSnapshot = 0;
  /** The local snapshot that is being written. */
  #writing: { readonly index: Index; readonly size: number; readonly logBytes: number } | null =
    null;
  /** Cached while it is being sent to a follower. */
  #outgoing: { readonly index: Index; readonly bytes: Uint8Array } | null = null;
  /** The controller's snapshot, while it is being received and written. */
  #incoming: {
    readonly mark: SnapshotMetadata;
    readonly bytes: Uint8Array;
    receivedAt: number;
  } | null = null;

  constructor(afterBytes: number) {
    this.#afterBytes = afterBytes;
  }

  isDue(replica: MetadataReplica, raft: Raft, now: number): boolean {
    if (replica.bytes - this.#logBytesAtSnapshot < this.#afterBytes || this.#writing !== null)
      return false;
    // The journal must reach the snapshot, or a crash would discard its later entries.
    if (!raft.isAppliedDurable) return false;
    // A new snapshot would restart a transfer that is in progress.
    const isReceiving =
      this.#incoming !== null && now - this.#incoming.receivedAt < incomingSnapshotMs;
    return !isReceiving && !raft.isSendingSnapshot;
  }

  /** Starts writing a snapshot and returns its size in bytes. */
  take(replica: MetadataReplica, raft: Raft, wall: number, store: SnapshotStore): number {
    assert(replica.isCommitted, "a snapshot contains only committed entries");
    const { index, term, configuration } = raft.appliedMetadata;
    const bytes = snapshotBytes(index, term, configuration, snapshotBatches(replica.image, wall));
    this.#writing = { index, size: bytes.byteLength, logBytes: replica.bytes };
    store.snapshot(index, bytes);
    return bytes.byteLength;
  }

  /** Handles the result of a snapshot write and returns the input for Raft, if any. */
  onWritten(index: Index, isDurable: boolean): RaftInput | null {
    if (this.#incoming?.mark.index === index) {
      if (isDurable) return { kind: "snapshot-installed", index };
      this.#incoming = null;
      return { kind: "snapshot-rejected", index };
    }
    assert(this.#writing?.index === index, "this snapshot was being written");
    // After a failure, retry once the log has grown by another `afterBytes`.
    const { size, logBytes } = this.#writing;
    this.#logBytesAtSnapshot = logBytes;
    this.#writing = null;
    return isDurable ? { kind: "snapshot-saved", index, bytes: size } : null;
  }

  /** Returns a chunk of the durable snapshot at `index`, or null if it was replaced. */
  readChunk(
    index: Index,
    position: number,
    bytesMax: number,
    store: SnapshotStore,
  ): Uint8Array | null {
    if (this.#outgoing?.index !== index) {
      const bytes = store.readSnapshot();
      const snapshot = bytes === null ? null : readSnapshot(bytes);
      if (bytes === null || snapshot === null || isRejected(snapshot)) return null;
      this.#outgoing = { index: snapshot.mark.index, bytes };
    }
    const { index: storedIndex, bytes } = this.#outgoing;
    return storedIndex === index ? bytes.subarray(position, position + bytesMax) : null;
  }

  releaseOutgoing(): void {
    this.#outgoing = null;
  }

  receive(
    mark: SnapshotMetadata,
    position: number,
    chunk: Uint8Array,
    now: number,
  ): Uint8Array | null {
    if (mark.bytes > metadataSnapshotBytesMax) return null;
    if (position === 0)
      this.#incoming = { mark, bytes: new Uint8Array(mark.bytes), receivedAt: now };
    if (this.#incoming === null) return null;
    this.#incoming.receivedAt = now;
    this.#incoming.bytes.set(chunk, position);
    return position + chunk.byteLength === mark.bytes ? this.#incoming.bytes : null;
  }

  /** Returns and releases the received snapshot. */
  takeIncoming(replica: MetadataReplica): Uint8Array | null {
    const bytes = this.#incoming?.bytes ?? null;
    this.#incoming = null;
    this.#logBytesAtSnapshot = replica.bytes;
    return bytes;
  }
}
