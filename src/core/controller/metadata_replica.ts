// This node's replica of the metadata: the image, and its publication to the data thread.
//
// There is only one image. On the controller it includes uncommitted entries, so commands are
// planned back to back and one sync commits many of them. If a later controller overwrites such an
// entry, the image is rebuilt from the durable snapshot and the log.

import { assert } from "../../base/assert.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import {
  ClusterImage,
  featureLevelMax,
  type MetadataChange,
  snapshotRecords,
} from "../metadata/metadata.ts";
import type { Entry, Index, Raft, Term } from "../raft/raft.ts";
import type { MetadataRecord } from "../../../proto/records/metadata.ts";
import { encodeMetadata, readMetadata } from "../../wire/metadata_records.ts";
import { isRejected } from "../../wire/rejection.ts";
import { readSnapshot, type Snapshot } from "./raft_values.ts";

/** Maximum metadata records per snapshot batch. */
const recordsPerSnapshotBatch = 64;

interface EntryId {
  readonly index: Index;
  readonly term: Term;
}

export interface ReplicaListener {
  /** Publishes batches to the data thread. Copies them. */
  committed(batches: Uint8Array): void;
  readSnapshot(): Uint8Array | null;
  changed(change: MetadataChange): void;
  rebuilt(index: Index): void;
  /** No call follows this one. */
  fatal(event: string, reason: string): void;
}

export class MetadataReplica {
  image: ClusterImage;
  /** The total size of the entries applied to the image. */
  bytes = 0;
  readonly #settings: Settings;
  readonly #listener: ReplicaListener;
  /** Entries that are in the image but not yet committed, oldest first. */
  #uncommitted: EntryId[] = [];
  /**
   * Batches held back from the data thread until this node registers, because a snapshot from the
   * controller may still replace them. Null once batches are published immediately.
   */
  #unpublished: Uint8Array[] | null;
  #hasFailed = false;

  constructor(settings: Settings, publishImmediately: boolean, listener: ReplicaListener) {
    this.#settings = settings;
    this.#listener = listener;
    this.#unpublished = publishImmediately ? null : [];
    this.image = new ClusterImage(settings);
  }

  /** Whether the image contains only committed entries. */
  get isCommitted(): boolean {
    return this.#uncommitted.length === 0;
  }

  #fatal(event: string, reason: string): void {
    if (this.#hasFailed) return;
    this.#hasFailed = true;
    this.#listener.fatal(event, reason);
  }

  /** Loads the snapshot at startup. Reports a fatal error and returns null if it is unreadable. */
  read(bytes: Uint8Array): Snapshot | null {
    const snapshot = this.#load(bytes);
    if (snapshot !== null) this.#publish(snapshot.state);
    return snapshot;
  }

  /** Replaces the state with a durable snapshot from the controller. */
  restore(bytes: Uint8Array): void {
    const snapshot = this.#load(bytes);
    if (snapshot === null) return;
    // A running data thread applies the snapshot on top of its image.
    if (this.#unpublished === null) this.#listener.committed(snapshot.state);
    else this.#unpublished = [snapshot.state];
  }

  #load(bytes: Uint8Array): Snapshot | null {
    const snapshot = readSnapshot(bytes);
    const image = new ClusterImage(this.#settings);
    this.image = image;
    this.#uncommitted = [];
    const rejection = isRejected(snapshot)
      ? snapshot
      : readMetadata(snapshot.state, (record, at) => void image.apply(record, at, this.#changed));
    // A newer level also explains any unreadable record.
    this.#checkLevel();
    if (rejection !== null) this.#fatal("snapshot-unreadable", rejection.reason);
    else if (image.isLoadingSnapshot) this.#fatal("snapshot-truncated", `index ${image.index}`);
    return this.#hasFailed || isRejected(snapshot) ? null : snapshot;
  }

  readonly #changed = (change: MetadataChange): void => this.#listener.changed(change);

  #checkLevel(): void {
    const { featureLevel } = this.image;
    if (featureLevel > featureLevelMax)
      this.#fatal(
        "metadata-too-new",
        `the cluster is finalized at feature level ${featureLevel}, but this version supports only ${featureLevelMax}: start a newer version`,
      );
  }

  #publish(batches: Uint8Array): void {
    if (this.#unpublished === null) this.#listener.committed(batches);
    else this.#unpublished.push(batches);
  }

  /** Called once this node has registered. */
  startPublishing(): void {
    const unpublished = this.#unpublished ?? [];
    this.#unpublished = null;
    for (const batches of unpublished) this.#listener.committed(batches);
  }

  /** Applies all uncommitted entries, because the new controller's entries will follow them. */
  becomeLeader(raft: Raft): void {
    if (this.#uncommitted.some(({ index, term }) => raft.entryAt(index)?.term !== term))
      this.#rebuild(raft, raft.applied);
    const from = this.#uncommitted.at(-1)?.index ?? raft.applied;
    for (let index = from + 1; index <= raft.last; index += 1) {
      const entry = raft.entryAt(index);
      assert(entry !== undefined, "a leader has every unapplied entry");
      if (entry.kind !== "command") continue;
      this.#applyPayload(entry.payload);
      this.#uncommitted.push({ index, term: entry.term });
    }
  }

  /** Applies records that this controller just appended to the log. */
  append(records: readonly MetadataRecord[], base: number, bytes: number, at: EntryId): void {
    for (const [i, record] of records.entries()) this.image.apply(record, base + i, this.#changed);
    this.#uncommitted.push(at);
    this.bytes += bytes;
  }

  /** Handles the next committed entry. */
  apply(entry: Entry, raft: Raft): void {
    const { index, term } = entry;
    const [next] = this.#uncommitted;
    if (next !== undefined && next.index === index && next.term === term) {
      this.#uncommitted.shift();
    } else {
      // The image may contain an uncommitted entry that a later controller overwrote.
      const hasDiverged = next !== undefined && (next.index <= index || entry.kind === "command");
      if (hasDiverged) this.#rebuild(raft, index - 1);
      if (entry.kind === "command") this.#applyPayload(entry.payload);
    }
    if (entry.kind === "command" && !this.#hasFailed) this.#publish(entry.payload);
  }

  /** Applies a command's records to the image. */
  #applyPayload(payload: Uint8Array): void {
    let missing = -1;
    const rejection = readMetadata(payload, (record, at) => {
      const applied = this.image.apply(record, at, this.#changed);
      if (applied === "gap" && missing < 0) missing = at;
    });
    this.bytes += payload.byteLength;
    if (rejection !== null) return this.#fatal("metadata-unreadable", rejection.reason);
    if (missing >= 0) return this.#fatal("metadata-gap", `the next record has index ${missing}`);
    this.#checkLevel();
  }

  /** Rebuilds the image as of `index` from the durable snapshot and the log. */
  #rebuild(raft: Raft, index: Index): void {
    this.#listener.rebuilt(index);
    const { bytes } = this;
    this.image = new ClusterImage(this.#settings);
    this.#uncommitted = [];
    const stored = this.#listener.readSnapshot();
    const snapshot = stored === null ? null : this.#load(stored);
    for (let at = (snapshot?.mark.index ?? 0) + 1; at <= index && !this.#hasFailed; at += 1) {
      const entry = raft.entryAt(at);
      assert(entry !== undefined, "the log reaches back to the snapshot");
      if (entry.kind === "command") this.#applyPayload(entry.payload);
    }
    this.bytes = bytes;
  }
}

/** Serializes the image as concatenated record batches. */
export function snapshotBatches(image: ClusterImage, wall: number): Uint8Array {
  const batches: Uint8Array[] = [];
  let records: MetadataRecord[] = [];
  let bytes = 0;
  const flush = (): void => {
    if (records.length === 0) return;
    const batch = encodeMetadata(records, 0, wall);
    batches.push(batch);
    bytes += batch.byteLength;
    records = [];
  };
  snapshotRecords(image, (record) => {
    records.push(record);
    if (records.length >= recordsPerSnapshotBatch) flush();
  });
  flush();
  const joined = new Uint8Array(bytes);
  let at = 0;
  for (const batch of batches) {
    joined.set(batch, at);
    at += batch.byteLength;
  }
  return joined;
}
