// The invariant of clusters that share a bucket because one descends from another:
//
//   S7  A recovery, a restore or a retirement never reduces what the bucket can restore, apart from
//       records that retention, compaction or a user has deleted.
//
// It compares records by their contents, because a descendant can reuse its ancestor's offsets.

import { viewOf } from "../../../src/base/arrays.ts";
import { objectKey, objectOf } from "../../../src/contracts/host/remote_tasks.ts";
import type { Settings } from "../../../src/contracts/host/settings.ts";
import { ClusterImage } from "../../../src/core/metadata/metadata.ts";
import { ChunkReader } from "../../../src/server/background/chunks/chunk_format.ts";
import { batchesOf, batchRecordsCount } from "../../../src/wire/batch.ts";
import { readMetadata } from "../../../src/wire/metadata_records.ts";
import { readBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { fail } from "../violation.ts";
import { committedEntries } from "./remote_storage.ts";

/** A record's value is a number that is unique, and increases with each write. */
type Records = Map<
  number,
  { readonly key: string; readonly topic: string; readonly offset: number }
>;

export class RestorableRecords {
  /** The records that the bucket can restore now, by value. */
  records: Records = new Map();
  /** The values of the records that retention or a user has deleted. */
  readonly deleted = new Set<number>();
  readonly #objects: ReadonlyMap<string, Uint8Array>;
  readonly #settings: Settings;
  /** Objects are immutable, so each snapshot is read once. */
  readonly #snapshots = new Map<string, { objects: string[]; records: Records }>();

  constructor(objects: ReadonlyMap<string, Uint8Array>, settings: Settings) {
    this.#objects = objects;
    this.#settings = settings;
  }

  /** Call after each change of the bucket. */
  check(): void {
    const before = this.records;
    this.accept();
    for (const [value, { key, topic, offset }] of before) {
      if (this.records.has(value) || this.deleted.has(value)) continue;
      const isCompacted = this.records.entries().some(([v, each]) => each.key === key && v > value);
      if (!isCompacted)
        fail(`S7: no snapshot restores ${key} at offset ${offset} of ${topic} any more`);
    }
  }

  /** Accepts what an operator has deleted from the bucket. */
  accept(): void {
    this.records = new Map();
    for (const [key, bytes] of this.#objects) {
      if (!key.startsWith("snapshots/")) continue;
      const snapshot = this.#snapshots.get(key) ?? this.#read(bytes);
      this.#snapshots.set(key, snapshot);
      // A restore rejects a snapshot that lacks an object.
      if (snapshot.objects.every((object) => this.#objects.has(object)))
        for (const record of snapshot.records) this.records.set(...record);
    }
  }

  #read(snapshot: Uint8Array) {
    const image = new ClusterImage(this.#settings);
    readMetadata(snapshot, (record, index) => image.apply(record, index));
    const objects: string[] = [];
    const records: Records = new Map();
    for (const { slot, entry, from, end } of committedEntries(image, this.#objects)) {
      const object = objectOf(image.remoteRangeOf(slot), entry);
      const bytes = this.#objects.get(objectKey(object));
      objects.push(objectKey(object));
      if (bytes === undefined || entry.level > 0) continue;
      const read = (_: string, at: number, size: number) => bytes.slice(at, at + size);
      const reader = new ChunkReader({ size: () => bytes.length, read }, object);
      const topic = image.slotTopic(slot)?.name ?? "";
      for (const batch of batchesOf(reader.batches(from, Infinity))) {
        const stored = batchRecordsCount(viewOf(batch), 0) === 0 ? [] : readBatch(batch);
        if (isRejected(stored)) fail(`S7: ${objectKey(object)} has an invalid batch`);
        for (const { key, value, offset } of stored)
          if (offset >= from && offset < end)
            records.set(Number(textOf(value)), { key: textOf(key), topic, offset });
      }
    }
    return { objects, records };
  }
}

function textOf(bytes: Uint8Array | null): string {
  return Buffer.from(bytes ?? []).toString();
}
