// The memory of a `ProducerTable`: one buffer of 32-byte cells. A producer is a cell, and so is each
// of its batches. A sorted index finds a producer.
//
//   producer   0 id float64            8 last seen float64   16 newest batch int32
//             20 coordinator epoch    24 epoch int32         28 owner and marker state, int32
//   batch      0 base offset float64   8 timestamp float64   16 next older batch int32
//             20 first sequence       24 records uint32

import { countLeading, f64At, freeBuffer, i32At } from "../../../base/arrays.ts";

/** What a cell costs, with the spare capacity of the buffer. A producer also has an index entry. */
export const cellBytes = 36;
export const rowBytes = cellBytes + 4;

export const Wide = { id: 0, lastSeen: 1, baseOffset: 0, timestamp: 1 } as const;
export const Narrow = {
  link: 4,
  coordinatorEpoch: 5,
  epoch: 6,
  flags: 7,
  firstSequence: 5,
  records: 6,
} as const;
type WideField = (typeof Wide)[keyof typeof Wide];
type NarrowField = (typeof Narrow)[keyof typeof Narrow];

/** The end of a list of cells. */
export const noCell = -1;

function grownCapacity(capacity: number): number {
  return capacity + Math.max(4, capacity >> 3);
}

export class ProducerRows {
  /** The number of producers. */
  count = 0;
  /** The index entries that inserts and removals have moved, which is most of their cost. */
  movedCount = 0;
  #wide = new Float64Array(0);
  #narrow = new Int32Array(0);
  #cellCount = 0;
  /** Freed cells, chained by their links. */
  #free = noCell;
  /** The first `count` entries are the producers' cells, by ascending id. */
  #index = new Int32Array(0);

  wide(cell: number, field: WideField): number {
    return f64At(this.#wide, 4 * cell + field);
  }
  narrow(cell: number, field: NarrowField): number {
    return i32At(this.#narrow, 8 * cell + field);
  }
  setWide(cell: number, field: WideField, value: number): void {
    this.#wide[4 * cell + field] = value;
  }
  setNarrow(cell: number, field: NarrowField, value: number): void {
    this.#narrow[8 * cell + field] = value;
  }
  /** A producer's newest batch, or the batch before a batch. */
  linkOf(cell: number): number {
    return this.narrow(cell, Narrow.link);
  }

  /** The producer with the `position`th lowest id. */
  rowAt(position: number): number {
    return i32At(this.#index, position);
  }

  /** Returns the producer's cell, or `noCell`. */
  find(id: number): number {
    const position = this.positionOf(id);
    const row = position < this.count ? this.rowAt(position) : noCell;
    return row !== noCell && this.wide(row, Wide.id) === id ? row : noCell;
  }

  /** Of the first producer with this id or a higher one. */
  positionOf(id: number): number {
    return countLeading(this.count, (i) => this.wide(this.rowAt(i), Wide.id) < id);
  }

  /** Adds a producer that is not in the table. Its other fields are unset. */
  insert(id: number): number {
    if (this.count === this.#index.length) {
      const index = new Int32Array(grownCapacity(this.count));
      index.set(this.#index);
      this.#index = index;
    }
    const position = this.positionOf(id);
    const row = this.allocate();
    this.setWide(row, Wide.id, id);
    this.#index.copyWithin(position + 1, position, this.count);
    this.#index[position] = row;
    this.movedCount += this.count - position;
    this.count += 1;
    return row;
  }

  /** Removes a producer whose batches have been freed. */
  remove(row: number): void {
    const position = this.positionOf(this.wide(row, Wide.id));
    this.#index.copyWithin(position, position + 1, this.count);
    this.count -= 1;
    this.movedCount += this.count - position;
    this.#release(row);
  }

  allocate(): number {
    let cell = this.#free;
    if (cell !== noCell) this.#free = this.linkOf(cell);
    else {
      cell = this.#cellCount++;
      if (4 * cell === this.#wide.length) {
        const narrow = new Int32Array(8 * grownCapacity(cell));
        narrow.set(this.#narrow);
        // The outgrown buffers of a table add up to eight times its size.
        freeBuffer(this.#narrow);
        this.#narrow = narrow;
        this.#wide = new Float64Array(narrow.buffer);
      }
    }
    this.setNarrow(cell, Narrow.link, noCell);
    return cell;
  }

  /** Frees the batches that `cell` links to, except those below `keptTo`, and returns their number. */
  truncate(cell: number, keptTo = 0): number {
    let count = 0;
    for (let next = this.linkOf(cell); next !== noCell; next = this.linkOf(cell)) {
      if (keptTo > 0 && this.wide(next, Wide.baseOffset) < keptTo) break;
      this.setNarrow(cell, Narrow.link, this.linkOf(next));
      this.#release(next);
      count += 1;
    }
    return count;
  }

  #release(cell: number): void {
    this.setNarrow(cell, Narrow.link, this.#free);
    this.#free = cell;
  }

  /** Whether the buffer is much larger than the `usedCount` cells that are not free. */
  isSparse(usedCount: number): boolean {
    return this.#cellCount > grownCapacity(usedCount);
  }

  /** Returns a copy with the given producers, which must be in id order, and no free cells. */
  copy(rows: readonly number[]): ProducerRows {
    const copy = new ProducerRows();
    for (const row of rows) {
      let to = copy.insert(this.wide(row, Wide.id));
      for (let from = row; from !== noCell; from = this.linkOf(from)) {
        const next = this.linkOf(from) === noCell ? noCell : copy.allocate();
        for (let i = 0; i < 8; i += 1) copy.#narrow[8 * to + i] = i32At(this.#narrow, 8 * from + i);
        copy.setNarrow(to, Narrow.link, next);
        to = next;
      }
    }
    return copy;
  }
}
