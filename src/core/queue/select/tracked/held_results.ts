// The results that a leader has in memory, because they are not in the results topic yet (ADR 405). Their
// entries have room for an address. A save has such a result in the place of that address.

import { concatBytes, viewOf } from "../../../../base/arrays.ts";
import { JobState } from "../../../../contracts/log/jobs.ts";
import {
  addressBytes,
  Field,
  hasResultFlag,
  noAddress,
  writeAddress,
} from "../../../../contracts/log/outcome_pages.ts";
import type { StoredPage } from "../../store/backoff_page.ts";
import type { Entry, OutcomePage } from "./outcome_ring.ts";

export interface HeldResult extends Entry {
  readonly bytes: Uint8Array;
}

/** The pages of a save that waits for the addresses of its large results. */
export interface AwaitedResults {
  isStored(): boolean;
  /** Returns the pages with the addresses that their results have got since. */
  withAddresses(pages: readonly StoredPage[]): StoredPage[];
}

/** A larger result is not sent to the coordinator, whose log would take longer to load. */
const savedResultBytesMax = 1024;
const overheadBytes = 160;

/** The key of a result's record. It proves that an address still names this result. */
export function resultKeyOf({ page, at }: Entry): Uint8Array {
  return page.bytes.slice(at + Field.id, at + Field.state);
}

export class HeldResults {
  /** Their size, and how many of them are large. */
  size = 0;
  largeCount = 0;
  /** Oldest first. */
  readonly #all = new Set<HeldResult>();
  /** By position, in ascending order. */
  readonly #byPage = new Map<OutcomePage, { size: number; results: Map<number, HeldResult> }>();
  readonly #onChange: (page: OutcomePage) => void;

  constructor(onChange: (page: OutcomePage) => void) {
    this.#onChange = onChange;
  }

  /** Their memory. */
  get bytes(): number {
    return this.size + overheadBytes * this.#all.size;
  }

  get count(): number {
    return this.#all.size;
  }

  sizeIn(page: OutcomePage): number {
    return this.#byPage.get(page)?.size ?? 0;
  }

  get({ page, at }: Entry): Uint8Array | undefined {
    return this.#byPage.get(page)?.results.get(at)?.bytes;
  }

  add(result: HeldResult): void {
    const held = this.#byPage.getOrInsertComputed(result.page, () => ({
      size: 0,
      results: new Map(),
    }));
    held.results.set(result.at, result);
    held.size += result.bytes.length;
    this.size += result.bytes.length;
    this.largeCount += Number(result.bytes.length > savedResultBytesMax);
    this.#all.add(result);
  }

  /** The oldest results, until they have `sizeMax`. */
  oldest(sizeMax: number): HeldResult[] {
    const results = [];
    let size = 0;
    for (const result of this.#all) {
      if (size >= sizeMax) break;
      results.push(result);
      size += result.bytes.length;
    }
    return results;
  }

  /** Replaces a result with its address, unless its outcome has been dropped. */
  release(result: HeldResult, address: number): void {
    if (!this.#all.has(result)) return;
    this.#delete(result);
    writeAddress(result.page.view, result.at, address, result.bytes.length);
    this.#onChange(result.page);
  }

  /** Gives up the oldest results. Their outcomes stay. */
  shrink(bytesMax: number): void {
    for (const result of this.#all) {
      if (this.bytes <= bytesMax) break;
      this.release(result, noAddress);
    }
  }

  onPageRemoved(page: OutcomePage): void {
    for (const result of this.#byPage.get(page)?.results.values() ?? []) this.#delete(result);
  }

  #delete(result: HeldResult): void {
    const held = this.#byPage.get(result.page);
    if (held !== undefined) {
      held.size -= result.bytes.length;
      held.results.delete(result.at);
      if (held.results.size === 0) this.#byPage.delete(result.page);
    }
    this.size -= result.bytes.length;
    this.largeCount -= Number(result.bytes.length > savedResultBytesMax);
    this.#all.delete(result);
  }

  /** The stored form of the page's first `length` bytes. */
  encode(page: OutcomePage, length = page.length): Uint8Array {
    const parts = [];
    let from = 0;
    for (const { at, bytes } of this.#byPage.get(page)?.results.values() ?? []) {
      if (at >= length) break;
      const fields = page.bytes.slice(at, at + Field.value);
      fields[Field.state] = JobState.done + hasResultFlag;
      viewOf(fields).setUint16(Field.size, bytes.length);
      parts.push(page.bytes.subarray(from, at), fields, bytes);
      from = at + Field.value + addressBytes;
    }
    return concatBytes([...parts, page.bytes.subarray(from, length)]);
  }

  /** Call in the step that encodes a save, which must not get the outcomes that are added later. */
  awaitLarge(): AwaitedResults {
    const large = [...this.#all].filter(({ bytes }) => bytes.length > savedResultBytesMax);
    const pages = new Map(large.map(({ page }) => [page.id, { page, length: page.length }]));
    return {
      isStored: () => !large.some((result) => this.#all.has(result)),
      withAddresses: (saved) =>
        saved.map((each) => {
          const found = pages.get(each.id);
          // A removed page has forgotten its results, so it stays as it was encoded.
          if (found === undefined || found.page.isRemoved) return each;
          return { id: each.id, bytes: this.encode(found.page, found.length) };
        }),
    };
  }
}
