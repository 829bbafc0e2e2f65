// One ring of a tracked queue's outcomes: its pages in memory, oldest first, and their indexes.

import { elementAt, freeBuffer, viewOf } from "../../../../base/arrays.ts";
import { JobState } from "../../../../contracts/log/jobs.ts";
import { entryEnd, Field, firstEntryAt } from "../../../../contracts/log/outcome_pages.ts";
import { type IdDigest, none } from "./job_options.ts";

/** Every entry starts below this position. */
export const outcomePageBytes = 4096;
/** The objects of a page. */
const pageOverheadBytes = 256;
const pageNumbersMax = 2 ** 32 / outcomePageBytes;

export class OutcomePage {
  readonly id: number;
  readonly sequence: number;
  /** It grows, so that a queue with few outcomes takes little memory. */
  bytes: Uint8Array;
  view: DataView;
  length: number;
  /** A loaded page takes no further outcomes. */
  isOpen = false;
  isRemoved = false;
  /** These describe its entries. */
  count = 0;
  offsetMin = Infinity;
  offsetMax = -Infinity;
  finishedAt = 0;

  constructor(id: number, sequence: number, bytes: Uint8Array, length: number) {
    this.id = id;
    this.sequence = sequence;
    this.bytes = bytes;
    this.view = viewOf(bytes);
    this.length = length;
  }
}

export interface Entry {
  readonly page: OutcomePage;
  readonly at: number;
}

/**
 * A hash table of the newest entry of each key. An entry that has left the ring keeps its slot, so the table
 * fills up. The ring then drops it, and builds another for the next lookup.
 */
class EntryIndex {
  /** A slot has 0, or the position of an entry plus `outcomePageBytes` times the number of its page. */
  readonly slots: Uint32Array;
  readonly #pages: readonly OutcomePage[];
  /** The position of the key in an entry. */
  readonly #field: number;
  /** The number of the ring's oldest page. */
  firstNumber = 0;
  #usedCount = 0;

  constructor(pages: readonly OutcomePage[], field: number, count: number) {
    this.#pages = pages;
    this.#field = field;
    this.slots = new Uint32Array(Math.max(16, 2 * count));
  }

  get isFull(): boolean {
    return (
      4 * this.#usedCount >= 3 * this.slots.length ||
      this.firstNumber + this.#pages.length >= pageNumbersMax
    );
  }

  /** `index` is that of the entry's page in the ring. */
  add(index: number, at: number): void {
    const { view } = elementAt(this.#pages, index);
    const key = view.getFloat64(at + this.#field);
    if (key === none) return;
    if (this.#field === Field.offset && view.getUint8(at + Field.state) === JobState.unknown)
      return;
    const slot = this.#slotOf(key);
    if (this.slots[slot] === 0) this.#usedCount += 1;
    this.slots[slot] = (this.firstNumber + index) * outcomePageBytes + at;
  }

  find(key: number): Entry | undefined {
    const value = elementAt(this.slots, this.#slotOf(key));
    const page = value === 0 ? undefined : this.#pageOf(value);
    return page && { page, at: value % outcomePageBytes };
  }

  #pageOf(value: number): OutcomePage | undefined {
    const index = Math.floor(value / outcomePageBytes) - this.firstNumber;
    return index < 0 ? undefined : this.#pages[index];
  }

  /** The slot of the key, or else an empty one. */
  #slotOf(key: number): number {
    const { slots } = this;
    const mixed = Math.imul(key ^ (key / 2 ** 32), 0x9e3779b1);
    let slot = ((mixed ^ (mixed >>> 15)) >>> 0) % slots.length;
    for (let value; (value = elementAt(slots, slot)) !== 0; slot = (slot + 1) % slots.length)
      if (this.#pageOf(value)?.view.getFloat64((value % outcomePageBytes) + this.#field) === key)
        break;
    return slot;
  }
}

export class OutcomeRing {
  readonly pages: OutcomePage[] = [];
  /** The size of its pages, without their objects and indexes. */
  pageBytes = 0;
  #count = 0;
  /** By the position of their key. */
  readonly #indexes = new Map<number, EntryIndex>();

  /** Its memory. */
  get bytes(): number {
    let bytes = this.pageBytes + pageOverheadBytes * this.pages.length;
    for (const { slots } of this.#indexes.values()) bytes += slots.byteLength;
    return bytes;
  }

  addPage(page: OutcomePage): void {
    this.pages.push(page);
    this.pageBytes += page.bytes.length;
    for (let at = firstEntryAt; at < page.length; at = entryEnd(page.view, at)) this.#note(at);
  }

  /** Makes room for `size` more bytes in the last page. */
  reserve(size: number): void {
    const page = elementAt(this.pages, this.pages.length - 1);
    const old = page.bytes;
    if (page.length + size <= old.length) return;
    const doubled = Math.min(outcomePageBytes, 4 * old.length);
    page.bytes = new Uint8Array(Math.max(page.length + size, doubled));
    page.bytes.set(old);
    page.view = viewOf(page.bytes);
    this.pageBytes += page.bytes.length - old.length;
  }

  /** Takes in the entry that was written after the end of the last page. */
  append(): void {
    const page = elementAt(this.pages, this.pages.length - 1);
    const at = page.length;
    page.length = entryEnd(page.view, at);
    this.#note(at);
  }

  #note(at: number): void {
    const last = this.pages.length - 1;
    const page = elementAt(this.pages, last);
    const offset = page.view.getFloat64(at + Field.offset);
    if (offset !== none) {
      page.offsetMin = Math.min(page.offsetMin, offset);
      page.offsetMax = Math.max(page.offsetMax, offset);
    }
    page.finishedAt = page.view.getFloat64(at + Field.time);
    page.count += 1;
    this.#count += 1;
    if (this.#indexes.size === 0) return;
    for (const [field, index] of this.#indexes)
      if (index.isFull) this.#dropIndex(field, index);
      else index.add(last, at);
  }

  removeOldest(): OutcomePage {
    const page = elementAt(this.pages.splice(0, 1), 0);
    page.isRemoved = true;
    this.pageBytes -= page.bytes.length;
    this.#count -= page.count;
    for (const [field, index] of this.#indexes)
      if (3 * this.#count < index.slots.length) this.#dropIndex(field, index);
      else index.firstNumber += 1;
    return page;
  }

  #dropIndex(field: number, index: EntryIndex): void {
    this.#indexes.delete(field);
    freeBuffer(index.slots);
  }

  /** The newest entry of the ID. */
  ofId({ id, idCheck }: IdDigest): Entry | undefined {
    const entry = this.#find(Field.id, id);
    return entry?.page.view.getInt32(entry.at + Field.idCheck) === idCheck ? entry : undefined;
  }

  /** The newest outcome at the offset. */
  atOffset(offset: number): Entry | undefined {
    return this.#find(Field.offset, offset);
  }

  #find(field: number, key: number): Entry | undefined {
    if (this.#count === 0 || key === none) return undefined;
    return (this.#indexes.get(field) ?? this.#buildIndex(field)).find(key);
  }

  #buildIndex(field: number): EntryIndex {
    const index = new EntryIndex(this.pages, field, this.#count);
    for (const [i, { view, length }] of this.pages.entries())
      for (let at = firstEntryAt; at < length; at = entryEnd(view, at)) index.add(i, at);
    this.#indexes.set(field, index);
    return index;
  }
}
