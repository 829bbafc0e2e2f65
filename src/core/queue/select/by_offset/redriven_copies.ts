// Tells a plain queue which of the copies that redrives have appended are for other queues. A worker thread
// must first decompress a compressed one.

import { viewOf } from "../../../../base/arrays.ts";
import { run, type Steps } from "../../../../base/steps.ts";
import { Codec } from "../../../../contracts/log/batch_summary.ts";
import { batchBaseOffset, batchCodec, batchesOf } from "../../../../wire/batch.ts";
import { isForOtherQueue, isRedrivenBatch } from "../../../../wire/redriven_jobs.ts";
import { expand } from "../batches.ts";
import type { SuppliedPartition, Supplies } from "../supplier.ts";

/** Of one read, and of all that are remembered. */
const expandedCountMax = 500;
const knownCountMax = 4 * expandedCountMax;

export class RedrivenCopies {
  /** Copies are being decompressed. The end of that changes the partition. */
  isPending = false;
  readonly #supplies: Supplies;
  readonly #partition: SuppliedPartition;
  /** By the offset of a compressed copy: whether it is for another queue. */
  readonly #known = new Map<number, boolean>();

  constructor(supplies: Supplies, partition: SuppliedPartition) {
    this.#supplies = supplies;
    this.#partition = partition;
  }

  /** `batches` start with a redriven one. Returns null if that is not known until a later read. */
  readonly isForOthers = (batches: Uint8Array): boolean | null => {
    if (batchCodec(batches) === Codec.none) return isForOtherQueue(batches, this.#partition.group);
    const known = this.#known.get(batchBaseOffset(viewOf(batches), 0));
    if (known !== undefined) return known;
    const compressed = batchesOf(batches)
      .filter((each) => batchCodec(each) !== Codec.none && isRedrivenBatch(viewOf(each), 0))
      .take(expandedCountMax)
      .map((each) => new Uint8Array(each));
    this.isPending = true;
    run(this.#expand(compressed.toArray()), () => {
      this.isPending = false;
      this.#partition.markChanged();
    });
    return null;
  };

  *#expand(batches: readonly Uint8Array[]): Steps<void> {
    const { group, owner } = this.#partition;
    if (this.#known.size > knownCountMax) this.#known.clear();
    for (const stored of batches) {
      const offset = batchBaseOffset(viewOf(stored), 0);
      const part = yield* expand(this.#supplies, stored, offset, owner);
      // A job that cannot be read is better repeated than lost.
      this.#known.set(offset, part !== null && isForOtherQueue(part.batch, group));
    }
  }
}
