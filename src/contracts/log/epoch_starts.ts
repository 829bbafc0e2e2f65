// The start offsets of a partition's sealed epochs, like Kafka's leader epoch cache. A partition that
// keeps a year of records has about a thousand, so they are packed, bisected, and shared by versions.

import { countLeading, elementAt } from "../../base/arrays.ts";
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

/** A row has the epoch, its leader and its start. Unused rows have epoch 0. */
const rowWords = 3;

type Words = Uint32Array | Float64Array;

/** An immutable list in ascending order. Adding or dropping an epoch takes amortized constant time. */
export class EpochStarts {
  static readonly empty = EpochStarts.of([]);

  readonly count: number;
  private readonly words: Words;
  private readonly firstRow: number;

  private constructor(words: Words, firstRow: number, count: number) {
    this.words = words;
    this.firstRow = firstRow;
    this.count = count;
  }

  static of(epochs: readonly EpochStart[]): EpochStarts {
    const words = allocate(epochs.length, epochs.at(-1)?.start ?? 0);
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
    return offset(this.wordAt(index, 2));
  }

  /** The number of epochs up to and including `epoch`. */
  countUpTo(epoch: number): number {
    // Most lookups are for the newest epochs.
    if (this.count === 0 || this.epochAt(this.count - 1) <= epoch) return this.count;
    return countLeading(this.count, (index) => this.epochAt(index) <= epoch);
  }

  /** The number of epochs that start at or below the offset. */
  countStartedBy(at: number): number {
    const { words, firstRow } = this;
    return countLeading(this.count, (i) => elementAt(words, (firstRow + i) * rowWords + 2) <= at);
  }

  with(newest: EpochStart): EpochStarts {
    assert(this.countUpTo(newest.epoch - 1) === this.count, "epochs increase");
    const isNextRowFree = this.words[(this.firstRow + this.count) * rowWords] === 0;
    const fits = isNextRowFree && (newest.start < 2 ** 32 || this.words instanceof Float64Array);
    const { words, firstRow, count } = fits
      ? this
      : this.copyTo(allocate(this.count + 1, newest.start));
    writeRow(words, firstRow + count, newest);
    return new EpochStarts(words, firstRow, count + 1);
  }

  withoutFirst(count: number): EpochStarts {
    assert(count < this.count, "an epoch remains");
    const rest = new EpochStarts(this.words, this.firstRow + count, this.count - count);
    if (2 * rest.count * rowWords >= this.words.length) return rest;
    return rest.copyTo(allocate(rest.count, this.startAt(this.count - 1)));
  }

  private copyTo(words: Words): EpochStarts {
    const { firstRow, count } = this;
    words.set(this.words.slice(firstRow * rowWords, (firstRow + count) * rowWords));
    return new EpochStarts(words, 0, count);
  }

  private wordAt(index: number, column: number): number {
    assert(index >= 0 && index < this.count, "index is in range");
    return elementAt(this.words, (this.firstRow + index) * rowWords + column);
  }
}

function writeRow(words: Words, row: number, { epoch, leader, start }: EpochStart): void {
  words[row * rowWords] = epoch;
  words[row * rowWords + 1] = leader;
  words[row * rowWords + 2] = start;
}

/** Leaves room for a sixteenth more. */
function allocate(count: number, startMax: number): Words {
  return new (startMax < 2 ** 32 ? Uint32Array : Float64Array)((count + (count >> 4)) * rowWords);
}
