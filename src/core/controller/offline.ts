// Reads and creates the contents of a metadata store without running Raft, for disaster recovery.

import { type MemberId, toLogPosition } from "../../base/ids.ts";
import type { Settings } from "../../contracts/host/settings.ts";
import { readMetadata } from "../../wire/metadata_records.ts";
import { isRejected } from "../../wire/rejection.ts";
import { ClusterImage, featureLevelMax } from "../metadata/metadata.ts";
import { emptyConfiguration, type SnapshotMetadata } from "../raft/raft.ts";
import { type Append, Journal } from "./journal.ts";
import { snapshotBatches } from "./image_codec.ts";
import { initialConfiguration, readSnapshot, snapshotBytes } from "./raft_values.ts";

/** Construct it with the snapshot, replay the journal into `journal`, then call `finish`. */
export class StoredMetadata {
  readonly image: ClusterImage;
  readonly journal = new Journal(Infinity);
  /** The last Raft entry in the image. */
  last = { term: 0, index: 0 };
  /** Later entries exist, but a corrupt one precedes them. */
  isTruncated = false;
  readonly #snapshot: SnapshotMetadata = {
    ...this.last,
    configuration: emptyConfiguration,
    bytes: 0,
  };
  #problem: string | null = null;

  constructor(settings: Settings, snapshotFile: Uint8Array | null) {
    this.image = new ClusterImage(settings);
    if (snapshotFile === null) return;
    const snapshot = readSnapshot(snapshotFile);
    if (isRejected(snapshot)) {
      this.#problem = "has an unreadable metadata snapshot";
      return;
    }
    this.#snapshot = snapshot.mark;
    this.journal.snapshot = snapshot.mark;
    this.last = snapshot.mark;
    this.#apply(snapshot.state);
  }

  /**
   * Applies the journal's entries, even those not known to be committed, because the lost voters may
   * have committed them. Returns why the directory is unusable, or null.
   */
  finish(): string | null {
    this.isTruncated = this.journal.isTorn;
    for (const entry of this.journal.takeState(this.#snapshot).entries) {
      if (entry.index <= this.last.index) continue;
      if (entry.kind === "corrupt" || entry.index > this.last.index + 1) {
        this.isTruncated = true;
        break;
      }
      // An installed snapshot has superseded these entries.
      if (entry.term < this.last.term) break;
      if (entry.kind === "command") this.#apply(entry.payload);
      this.last = entry;
    }
    const { featureLevel, nodeCount } = this.image;
    if (featureLevel > featureLevelMax)
      return `has feature level ${featureLevel}, which needs a newer version`;
    return this.#problem ?? (nodeCount === 0 ? "has no cluster metadata" : null);
  }

  #apply(batches: Uint8Array): void {
    const { image } = this;
    if (
      readMetadata(batches, (record, at) => image.apply(record, at, image.releaseDeleted)) !== null
    )
      this.#problem = "has metadata that this version cannot read";
  }
}

/** The snapshot and journal batches of a store whose only voter is `member`. `wall` is Unix ms. */
export function initialMetadata(image: ClusterImage, member: MemberId, wall: number) {
  const index = 1;
  const term = 1;
  const configuration = initialConfiguration([member], 1);
  const batches: Uint8Array[] = [];
  const append: Append = (_, batch) => toLogPosition(batches.push(batch));
  const journal = new Journal(Infinity);
  journal.onProgress(toLogPosition(0), Infinity, append);
  journal.begin({ clusterId: image.clusterId, configuration }, append);
  journal.write(
    { term, vote: null, commit: index, reset: { index, term }, entries: [], repaired: [] },
    append,
  );
  return {
    index,
    snapshot: snapshotBytes(index, term, configuration, snapshotBatches(image, wall)),
    batches,
  };
}
