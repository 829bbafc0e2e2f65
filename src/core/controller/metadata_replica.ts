// This node's copy of the metadata: the image, and how far the data thread was told of it.
//
// There is one image. A leader's holds everything in its log, committed or not, so commands are
// planned one after the other without waiting for the disk, and one sync commits all that came
// meanwhile. What was held too early stays until another entry is committed in its place; then the
// image is built again, from the durable snapshot and the log.

import { assert } from "../../base/assert.ts";
import type { Settings } from "../../base/settings.ts";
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

/** Records go into a batch of a snapshot until it holds so many. */
const recordsPerSnapshotBatch = 64;

interface Place {
  readonly index: Index;
  readonly term: Term;
}

export interface CopyOwner {
  /** For the data thread, which copies it before this returns. */
  committed(batches: Uint8Array): void;
  readSnapshot(): Uint8Array | null;
  changed(change: MetadataChange): void;
  rebuilt(index: Index): void;
  /** Nothing may follow. */
  fatal(event: string, because: string): void;
}

export class MetadataCopy {
  image: ClusterImage;
  /** Bytes of all entries that the image took. */
  bytes = 0;
  readonly #settings: Settings;
  readonly #owner: CopyOwner;
  /** Entries that the image holds though they are not applied, oldest first. */
  #early: Place[] = [];
  /**
   * What the data thread is told when this node is registered: until then a snapshot of the leader may
   * take its place. Null: it is told at once.
   */
  #untold: Uint8Array[] | null;
  #isDead = false;

  constructor(settings: Settings, tellsAtOnce: boolean, owner: CopyOwner) {
    this.#settings = settings;
    this.#owner = owner;
    this.#untold = tellsAtOnce ? null : [];
    this.image = new ClusterImage(settings);
  }

  /** The image holds what is applied and nothing else. */
  get isSettled(): boolean {
    return this.#early.length === 0;
  }

  #fatal(event: string, because: string): void {
    if (this.#isDead) return;
    this.#isDead = true;
    this.#owner.fatal(event, because);
  }

  /** At start: the newest snapshot. Null: it cannot be read, and that was fatal. */
  read(bytes: Uint8Array): Snapshot | null {
    const snapshot = this.#load(bytes);
    if (snapshot !== null) this.#tell(snapshot.state);
    return snapshot;
  }

  /** The durable snapshot of the leader is the state now, whatever it was. */
  restore(bytes: Uint8Array): void {
    const snapshot = this.#load(bytes);
    if (snapshot === null) return;
    // A data thread that runs already changes what differs.
    if (this.#untold === null) this.#owner.committed(snapshot.state);
    else this.#untold = [snapshot.state];
  }

  #load(bytes: Uint8Array): Snapshot | null {
    const snapshot = readSnapshot(bytes);
    const image = new ClusterImage(this.#settings);
    this.image = image;
    this.#early = [];
    const refusal = isRejected(snapshot)
      ? snapshot
      : readMetadata(snapshot.state, (record, at) => void image.apply(record, at, this.#changed));
    if (refusal !== null) this.#fatal("snapshot-unreadable", refusal.reason);
    else if (image.readsSnapshot) this.#fatal("snapshot-cut", `index ${image.index}`);
    else this.#checkLevel();
    return this.#isDead || isRejected(snapshot) ? null : snapshot;
  }

  readonly #changed = (change: MetadataChange): void => this.#owner.changed(change);

  #checkLevel(): void {
    const { featureLevel } = this.image;
    if (featureLevel > featureLevelMax)
      this.#fatal("metadata-too-new", `level ${featureLevel}, known is ${featureLevelMax}`);
  }

  #tell(batches: Uint8Array): void {
    if (this.#untold === null) this.#owner.committed(batches);
    else this.#untold.push(batches);
  }

  /** This node is registered: from now on its data thread follows the log. */
  tellAll(): void {
    const untold = this.#untold ?? [];
    this.#untold = null;
    for (const batches of untold) this.#owner.committed(batches);
  }

  /** The image takes all that the log holds: what this leader commits, it commits behind that. */
  lead(raft: Raft): void {
    if (this.#early.some(({ index, term }) => raft.entryAt(index)?.term !== term))
      this.#rebuild(raft, raft.applied);
    const from = this.#early.at(-1)?.index ?? raft.applied;
    for (let index = from + 1; index <= raft.last; index += 1) {
      const entry = raft.entryAt(index);
      assert(entry !== undefined, "a leader has what is not applied");
      if (entry.kind !== "command") continue;
      this.#hold(entry.payload);
      this.#early.push({ index, term: entry.term });
    }
  }

  /** The leader has appended these records as the newest entry. */
  append(records: readonly MetadataRecord[], base: number, bytes: number, at: Place): void {
    for (const [i, record] of records.entries()) this.image.apply(record, base + i, this.#changed);
    this.#early.push(at);
    this.bytes += bytes;
  }

  /** The next entry is committed. */
  apply(entry: Entry, raft: Raft): void {
    const { index, term } = entry;
    const [next] = this.#early;
    if (next !== undefined && next.index === index && next.term === term) {
      this.#early.shift();
    } else {
      // Another entry stands where the image holds one of a leader that was replaced.
      const wrong = next !== undefined && (next.index <= index || entry.kind === "command");
      if (wrong) this.#rebuild(raft, index - 1);
      if (entry.kind === "command") this.#hold(entry.payload);
    }
    if (entry.kind === "command" && !this.#isDead) this.#tell(entry.payload);
  }

  /** Applies a command's records to the image. */
  #hold(payload: Uint8Array): void {
    let missing = -1;
    const refusal = readMetadata(payload, (record, at) => {
      const applied = this.image.apply(record, at, this.#changed);
      if (applied === "gap" && missing < 0) missing = at;
    });
    this.bytes += payload.byteLength;
    if (refusal !== null) return this.#fatal("metadata-unreadable", refusal.reason);
    if (missing >= 0) return this.#fatal("metadata-gap", `next is ${missing}`);
    this.#checkLevel();
  }

  /** The image again as of `index`, from the durable snapshot and the log behind it. */
  #rebuild(raft: Raft, index: Index): void {
    this.#owner.rebuilt(index);
    const { bytes } = this;
    this.image = new ClusterImage(this.#settings);
    this.#early = [];
    const stored = this.#owner.readSnapshot();
    const snapshot = stored === null ? null : this.#load(stored);
    for (let at = (snapshot?.mark.index ?? 0) + 1; at <= index && !this.#isDead; at += 1) {
      const entry = raft.entryAt(at);
      assert(entry !== undefined, "the log reaches back to the snapshot");
      if (entry.kind === "command") this.#hold(entry.payload);
    }
    this.bytes = bytes;
  }
}

/** The batches of a snapshot, one behind the other. */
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
  const whole = new Uint8Array(bytes);
  let at = 0;
  for (const batch of batches) {
    whole.set(batch, at);
    at += batch.byteLength;
  }
  return whole;
}
