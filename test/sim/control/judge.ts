// What the metadata of a cluster may never do, whoever dies: there is one log, every data thread
// follows it, and what was said to a client holds.

import { assert } from "../../../src/base/assert.ts";
import type { Settings } from "../../../src/base/settings.ts";
import { ClusterImage, snapshotRecords } from "../../../src/core/metadata/metadata.ts";
import { readMetadata } from "../../../src/wire/metadata_records.ts";
import { Violation } from "../truth.ts";

/** All that an image says, in few bytes. */
function said(image: ClusterImage): string {
  const records: unknown[] = [];
  snapshotRecords(image, (record) => void records.push(record));
  return Bun.hash(JSON.stringify(records)).toString(36);
}

export class Judge {
  /** The log as it was seen first. */
  readonly image: ClusterImage;
  /** Bytes of each batch, by the index of its first record. */
  readonly #batches = new Map<number, bigint | number>();
  /** What the image said at each index where a batch ended. */
  readonly #states = new Map<number, string>();
  #producerIds: { readonly first: number; readonly count: number }[] = [];
  readonly #created = new Set<string>();

  constructor(settings: Settings) {
    this.image = new ClusterImage(settings);
  }

  /** Committed batches, as the data thread of a node with this image takes them. */
  told(node: number, image: ClusterImage, batches: Uint8Array): void {
    let first = -1;
    let isSnapshot = false;
    const refusal = readMetadata(batches, (record, at) => {
      if (first < 0) first = at;
      isSnapshot ||= record.kind === "snapshot";
      if (image.apply(record, at) === "gap") throw new Violation(`node ${node} misses ${at - 1}`);
    });
    if (refusal !== null) throw new Violation(`node ${node} cannot read ${first}`);
    if (isSnapshot) {
      const known = this.#states.get(image.index);
      if (known === undefined) throw new Violation(`a snapshot at ${image.index}, in a batch`);
      if (known !== said(image))
        throw new Violation(`node ${node} restores another ${image.index}`);
      return;
    }
    const hash = Bun.hash(batches);
    const known = this.#batches.get(first);
    if (known !== undefined && known !== hash)
      throw new Violation(`two logs: node ${node} is told another batch at ${first}`);
    if (known !== undefined) return;
    this.#batches.set(first, hash);
    assert(first === this.image.index + 1, "whoever is first goes on where the log ends");
    readMetadata(batches, (record, at) => void this.image.apply(record, at));
    this.#states.set(this.image.index, said(this.image));
  }

  /** A client was told that his topic is there. */
  created(node: number, image: ClusterImage, name: string): void {
    if (image.topicByName(name) === undefined)
      throw new Violation(`node ${node} says that ${name} exists before it knows it`);
    this.#created.add(name);
  }

  /** A name is used once: if it is taken, the creation was carried out though nobody could say so. */
  exists(name: string): void {
    if (this.image.topicByName(name) === undefined)
      throw new Violation(`${name} is refused as one that exists, and does not`);
  }

  allocated(first: number, count: number): void {
    const other = this.#producerIds.find(
      (each) => first < each.first + each.count && each.first < first + count,
    );
    if (other !== undefined) throw new Violation(`producer ids ${first} are given out twice`);
    this.#producerIds.push({ first, count });
  }

  /** Everything has come to rest: all data threads know the same, and nothing that was said is gone. */
  rest(images: readonly ClusterImage[]): void {
    const whole = said(this.image);
    for (const image of images) if (said(image) !== whole) throw new Violation("images differ");
    for (const name of this.#created)
      if (this.image.topicByName(name) === undefined) throw new Violation(`${name} is lost`);
  }

  get createdCount(): number {
    return this.#created.size;
  }
}
