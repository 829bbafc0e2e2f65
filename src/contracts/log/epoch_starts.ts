// The start offsets of a partition's sealed epochs, like Kafka's leader epoch cache. A partition that
// keeps a year of records has about a thousand, so they are packed, bisected, and shared by versions.

import { countLeading, i32At } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import {
  type LeaderEpoch,
  leaderEpoch,
  type NodeId,
  nodeId,
  type Offset,
  offset,
} from "../../base/ids.ts";

export interface EpochStart {
  readonly epoch: LeaderEpoch;
  readonly leader: NodeId;
  readonly start: Offset;
}

/** A row has the epoch, its leader, and the high and low parts of its start. Unused rows have epoch 0. */
const rowWords = 4;
const lowPartLimit = 2 ** 31;

/** An immutable list in ascending order. Adding or dropping an epoch takes amortized constant time. */
export class EpochStarts {
  static readonly empty = EpochStarts.of([]);

  readonly count: number;
  private readonly words: Int32Array;
  private readonly firstRow: number;

  private constructor(words: Int32Array, firstRow: number, count: number) {
    this.words = words;
    this.firstRow = firstRow;
    this.count = count;
  }

  static of(epochs: readonly EpochStart[]): EpochStarts {
    const words = new Int32Array(epochs.length * rowWords);
    epochs.forEach((epoch, row) => writeRow(words, row, epoch));
    return new EpochStarts(words, 0, epochs.length);
  }

  /** Includes unused rows. */
  get bytes(): number {
    return this.words.byteLength;
  }

  epochAt(index: number): LeaderEpoch {
    return leaderEpoch(this.wordAt(index, 0));
  }

  leaderAt(index: number): NodeId {
    return nodeId(this.wordAt(index, 1));
  }

  startAt(index: number): Offset {
    return offset(this.wordAt(index, 2) * lowPartLimit + this.wordAt(index, 3));
  }

  /** The number of epochs up to and including `epoch`. */
  countUpTo(epoch: number): number {
    // Most lookups are for the newest epochs.
    if (this.count === 0 || this.epochAt(this.count - 1) <= epoch) return this.count;
    return countLeading(this.count, (index) => this.epochAt(index) <= epoch);
  }

  /** The number of epochs that start at or below the offset. */
  countStartedBy(at: number): number {
    // Repair and reads call this for each batch.
    const { words, firstRow } = this;
    let low = 0;
    for (let high = this.count; low < high; ) {
      const middle = (low + high) >>> 1;
      const word = (firstRow + middle) * rowWords;
      if (i32At(words, word + 2) * lowPartLimit + i32At(words, word + 3) <= at) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  with(newest: EpochStart): EpochStarts {
    assert(this.countUpTo(newest.epoch - 1) === this.count, "epochs increase");
    const isNextRowFree = this.words[(this.firstRow + this.count) * rowWords] === 0;
    const { words, firstRow, count } = isNextRowFree ? this : this.reallocated();
    writeRow(words, firstRow + count, newest);
    return new EpochStarts(words, firstRow, count + 1);
  }

  withoutFirst(count: number): EpochStarts {
    assert(count <= this.count, "the epochs exist");
    const rest = new EpochStarts(this.words, this.firstRow + count, this.count - count);
    return 2 * rest.count * rowWords < this.words.length ? rest.reallocated() : rest;
  }

  /** Returns a copy with room for an eighth more. */
  private reallocated(): EpochStarts {
    const { firstRow, count } = this;
    const words = new Int32Array((count + (count >> 3) + 1) * rowWords);
    words.set(this.words.slice(firstRow * rowWords, (firstRow + count) * rowWords));
    return new EpochStarts(words, 0, count);
  }

  private wordAt(index: number, column: number): number {
    assert(index >= 0 && index < this.count, "index is in range");
    return i32At(this.words, (this.firstRow + index) * rowWords + column);
  }
}

function writeRow(words: Int32Array, row: number, { epoch, leader, start }: EpochStart): void {
  words[row * rowWords] = epoch;
  words[row * rowWords + 1] = leader;
  words[row * rowWords + 2] = Math.floor(start / lowPartLimit);
  words[row * rowWords + 3] = start % lowPartLimit;
}
