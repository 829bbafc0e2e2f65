// Metadata snapshots: written when the log has grown, sent to lagging followers and received from
// the controller. See raft_values.ts for the file format.
//
// A new snapshot comes from a private image, which is built from the previous snapshot and the log, one
// slice per tick. So the node's own image keeps changing, and may have uncommitted entries (ADR 85).

import { noBytes } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import {
  incomingSnapshotMs,
  metadataLogBytesMin,
  metadataSnapshotBytesMax,
  partitionWeight,
  snapshotAfterBytes,
} from "../../limits/limits.ts";
import type { Index, Raft, RaftInput, SnapshotMetadata } from "../raft/raft.ts";
import { isRejected } from "../../wire/rejection.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import { ClusterImage, partitionLimitOf } from "../metadata/metadata.ts";
import type { ControlEffects, ControlLimits } from "./control_contract.ts";
import { encodeImage, replay, type Sliced } from "./image_codec.ts";
import { type History, historyOf, type LogSize, type MetadataReplica } from "./metadata_replica.ts";
import { readSnapshot, snapshotBytes } from "./raft_values.ts";

type SnapshotStore = Pick<ControlEffects, "snapshot" | "readSnapshot" | "log">;

export class Snapshots {
  readonly #settings: Settings;
  readonly #limits: ControlLimits;
  #logSizeAtSnapshot: LogSize = { bytes: 0, entryCount: 0, visitCount: 0 };
  #building: {
    readonly index: Index;
    readonly logSize: LogSize;
    readonly work: Sliced<Uint8Array>;
  } | null = null;
  /** The last snapshot that was too large to receive. */
  #rejectedIndex = 0;
  /** The local snapshot that is being written. */
  #writing: { readonly index: Index; readonly size: number; readonly logSize: LogSize } | null =
    null;
  /** Cached while it is being sent to a follower. */
  #outgoing: { readonly index: Index; readonly bytes: Uint8Array } | null = null;
  /** The controller's snapshot, while it is being received and written. */
  #incoming: {
    readonly mark: SnapshotMetadata;
    readonly bytes: Uint8Array;
    receivedAt: number;
    isComplete: boolean;
  } | null = null;

  constructor(settings: Settings, limits: ControlLimits) {
    this.#settings = settings;
    this.#limits = limits;
  }

  get isBuilding(): boolean {
    return this.#building !== null;
  }

  #isDue(replica: MetadataReplica, raft: Raft, now: number): boolean {
    // A large image would otherwise be encoded all the time, and a small one be dwarfed by its log.
    const inProportion = Math.max(metadataLogBytesMin, 4 * raft.snapshotBytes);
    const afterBytes = Math.max(
      Math.min(this.#limits.snapshotAfterBytes, inProportion),
      raft.snapshotBytes / 2,
    );
    const bytes = replica.logSize.bytes - this.#logSizeAtSnapshot.bytes;
    const visitCount = replica.logSize.visitCount - this.#logSizeAtSnapshot.visitCount;
    // A follower that catches up from the log holds the slots of all partitions deleted in it.
    // Creating and deleting a partition are two visits.
    const hasChurned = visitCount >= 2 * partitionLimitOf(replica.image);
    const weight = bytes + partitionWeight * visitCount;
    const entryCount = replica.logSize.entryCount - this.#logSizeAtSnapshot.entryCount;
    const afterEntries =
      this.#limits.snapshotAfterEntries * Math.max(1, afterBytes / snapshotAfterBytes);
    if (weight < afterBytes && entryCount < afterEntries && !hasChurned) return false;
    if (this.#writing !== null || this.isBuilding || replica.isLoading) return false;
    // The journal must reach the snapshot, or a crash would discard its later entries.
    if (!raft.isAppliedDurable) return false;
    // A new snapshot would restart a transfer that is in progress. But a transfer to a follower that has
    // stopped, or cannot store the snapshot, never ends.
    const isOverdue = weight >= afterBytes + snapshotAfterBytes || entryCount >= 2 * afterEntries;
    return !this.isReceiving(now) && (isOverdue || !raft.isSendingSnapshot);
  }

  /** From the first chunk until the snapshot is durable, unless the transfer stalls. */
  isReceiving(now: number): boolean {
    return this.#incoming !== null && now - this.#incoming.receivedAt < incomingSnapshotMs;
  }

  /** Starts a snapshot of the applied entries, if the log has grown enough. */
  takeIfDue(
    replica: MetadataReplica,
    raft: Raft,
    now: number,
    wall: number,
    store: SnapshotStore,
  ): void {
    if (!this.#isDue(replica, raft, now)) return;
    const { index, term, configuration } = raft.appliedMetadata;
    const header = snapshotBytes(index, term, configuration, noBytes);
    const work = this.#build(historyOf(store.readSnapshot(), raft, index), header, wall);
    this.#building = { index, logSize: replica.logSize, work };
    this.tick(store);
  }

  *#build({ state, entries }: History, header: Uint8Array, wall: number): Sliced<Uint8Array> {
    const image = new ClusterImage(this.#settings);
    const error = yield* replay(image, state, entries, this.#limits.sliceBytes);
    assert(error === null, "this node has applied the same history");
    return yield* encodeImage(image, wall, this.#limits.sliceBytes, header);
  }

  /** Continues to build the snapshot, and starts to write it once it is complete. */
  tick(store: SnapshotStore): void {
    const step = this.#building?.work.next();
    if (this.#building === null || step?.done !== true) return;
    const { index, logSize } = this.#building;
    this.#building = null;
    this.#writing = { index, size: step.value.byteLength, logSize };
    store.snapshot(index, step.value);
    store.log("info", "snapshot", { index, bytes: step.value.byteLength });
  }

  /** Reports the result of a snapshot write to Raft, which may call `restore`. */
  onWritten(
    { kind, index }: { readonly kind: "snapshot-done" | "snapshot-failed"; readonly index: Index },
    replica: MetadataReplica,
    store: SnapshotStore,
    stepRaft: (input: RaftInput) => void,
  ): void {
    if (kind === "snapshot-failed") store.log("error", "snapshot-failed", { index });
    const input = this.#endWrite(index, kind === "snapshot-done");
    if (input === null) return;
    stepRaft(input);
    // Release the snapshot even if the log caught up meanwhile and it was not restored.
    if (input.kind === "snapshot-installed") this.#takeIncoming(replica);
  }

  #endWrite(index: Index, isDurable: boolean): RaftInput | null {
    if (this.#incoming?.mark.index === index) {
      if (isDurable) return { kind: "snapshot-installed", index };
      this.#incoming = null;
      return { kind: "snapshot-rejected", index };
    }
    assert(this.#writing?.index === index, "this snapshot was being written");
    // After a failure, retry once the log has grown by another `afterBytes`.
    const { size, logSize } = this.#writing;
    this.#logSizeAtSnapshot = logSize;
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

  /** Starts to write the snapshot after its last chunk. */
  receive(
    mark: SnapshotMetadata,
    position: number,
    chunk: Uint8Array,
    now: number,
    store: SnapshotStore,
  ): void {
    if (mark.bytes > metadataSnapshotBytesMax) {
      if (mark.index !== this.#rejectedIndex)
        store.log("error", "snapshot-too-large", {
          bytes: mark.bytes,
          limit: metadataSnapshotBytesMax,
          remedy: 'this node cannot catch up until the metadata shrinks; see "pyralog health"',
        });
      this.#rejectedIndex = mark.index;
      return;
    }
    // This node's own snapshot would be older, and must not replace the received one.
    this.#building = null;
    if (position === 0)
      this.#incoming = {
        mark,
        bytes: new Uint8Array(mark.bytes),
        receivedAt: now,
        isComplete: false,
      };
    if (this.#incoming === null) return;
    this.#incoming.receivedAt = now;
    this.#incoming.bytes.set(chunk, position);
    this.#incoming.isComplete = position + chunk.byteLength === mark.bytes;
    if (this.#incoming.isComplete) store.snapshot(mark.index, this.#incoming.bytes);
  }

  /** Releases a partial snapshot once the log has caught up with it, since Raft accepts no more of it. */
  dropOvertaken(applied: Index): void {
    if (this.#incoming?.isComplete === false && this.#incoming.mark.index <= applied)
      this.#incoming = null;
  }

  /** Replaces the image with the received snapshot. */
  restore({ index }: SnapshotMetadata, replica: MetadataReplica, store: SnapshotStore): void {
    const bytes = this.#takeIncoming(replica);
    assert(bytes !== null, "a restored snapshot was received first");
    replica.restore(bytes);
    store.log("info", "metadata-restored", { index });
  }

  /** Returns and releases the received snapshot. */
  #takeIncoming(replica: MetadataReplica): Uint8Array | null {
    const bytes = this.#incoming?.bytes ?? null;
    this.#incoming = null;
    this.#logSizeAtSnapshot = replica.logSize;
    return bytes;
  }
}
