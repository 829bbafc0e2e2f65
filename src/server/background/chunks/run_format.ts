// Writes and reads the runs of a key index. A run is a sequence of pages of 4 KiB, whose entries are sorted
// by digest and then by offset. Numbers are little-endian.
//
//   page    CRC-32C u32, count u16, is last u16, base offset f64, up to 340 entries
//   entry   digest f64, offset minus the base offset u32
//
// The checksum also covers the file's name and the page's index. Only the last page can be empty.
//
// Digests are uniform, so a search guesses its page from the digest, and takes two or three reads. A run
// therefore needs neither a directory nor a filter, and an idle one takes no memory.

import { countLeading, f64At, viewOf } from "../../../base/arrays.ts";
import type { ChunkName, ChunkTask, RunQuery } from "../../../contracts/host/chunk_tasks.ts";
import { runPageBytes } from "../../../contracts/log/key_index.ts";
import { nativeCrc32c } from "../../../storage/storage.ts";
import type { OpenFile } from "./chunk_files.ts";
import { ChunkFailure, chunkFileName } from "./chunk_format.ts";

const headerBytes = 16;
const entryBytes = 12;
const entriesPerPage = (runPageBytes - headerBytes) / entryBytes;
const digestEnd = 2 ** 53;
/** One frequent key can fill many pages and mislead the guesses, so later steps bisect. */
const guessesMax = 4;
const verifiedPagesPerRead = 64;
const pageBuffer = new Uint8Array(runPageBytes);

function saltOf(run: ChunkName): number {
  const name = Buffer.from(chunkFileName(run));
  return nativeCrc32c(name, 0, name.length);
}

function checksumOf(page: Uint8Array, salt: number, index: number): number {
  return (nativeCrc32c(page, 4, runPageBytes) ^ salt ^ index) >>> 0;
}

/** Sorts the task's entries, and returns their pages. */
export function encodeRunPages(task: Extract<ChunkTask, { kind: "write-run" }>): Uint8Array {
  const { chunk, position, baseOffset, isLast } = task;
  const pairs = new Float64Array(
    task.entries.buffer,
    task.entries.byteOffset,
    task.entries.length / 8,
  );
  const order = Uint32Array.from({ length: pairs.length / 2 }, (_, i) => 2 * i).sort(
    (a, b) => f64At(pairs, a) - f64At(pairs, b) || f64At(pairs, a + 1) - f64At(pairs, b + 1),
  );
  const pageCount = Math.max(Number(isLast), Math.ceil(order.length / entriesPerPage));
  const bytes = new Uint8Array(pageCount * runPageBytes);
  const salt = saltOf(chunk);
  for (let i = 0; i < pageCount; i += 1) {
    const page = bytes.subarray(i * runPageBytes, (i + 1) * runPageBytes);
    const view = viewOf(page);
    const own = order.subarray(i * entriesPerPage, (i + 1) * entriesPerPage);
    view.setUint16(4, own.length, true);
    view.setUint16(6, Number(isLast && i === pageCount - 1), true);
    view.setFloat64(8, baseOffset, true);
    let at = headerBytes;
    for (const pair of own) {
      view.setFloat64(at, f64At(pairs, pair), true);
      view.setUint32(at + 8, f64At(pairs, pair + 1) - baseOffset, true);
      at += entryBytes;
    }
    view.setUint32(0, checksumOf(page, salt, position / runPageBytes + i), true);
  }
  return bytes;
}

class Page {
  readonly index: number;
  readonly count: number;
  readonly #view: DataView;

  constructor(index: number, view: DataView) {
    this.index = index;
    this.count = view.getUint16(4, true);
    this.#view = view;
  }

  digestAt(i: number): number {
    return this.#view.getFloat64(headerBytes + entryBytes * i, true);
  }

  offsetAt(i: number): number {
    const view = this.#view;
    return view.getFloat64(8, true) + view.getUint32(headerBytes + entryBytes * i + 8, true);
  }

  /** The number of entries that sort before this one. */
  rankOf(digest: number, offset: number): number {
    return countLeading(
      this.count,
      (i) => (this.digestAt(i) - digest || this.offsetAt(i) - offset) < 0,
    );
  }
}

/** Its methods throw a `ChunkFailure` for a corrupt file. */
export class RunReader {
  readonly #file: OpenFile;
  readonly #run: ChunkName;
  readonly #salt: number;
  readonly #pageCount: number;

  constructor(file: OpenFile, run: ChunkName) {
    this.#file = file;
    this.#run = run;
    this.#salt = saltOf(run);
    this.#pageCount = Math.max(1, Math.ceil(file.size / runPageBytes));
  }

  verify(): void {
    for (let index = 0; index < this.#pageCount; index += verifiedPagesPerRead)
      this.#pages(index, verifiedPagesPerRead);
  }

  read(query: RunQuery): Uint8Array {
    const pairs: number[] = [];
    if (query.kind === "entries")
      for (const page of this.#pages(query.from / runPageBytes, query.bytesMax / runPageBytes))
        for (let i = 0; i < page.count; i += 1) pairs.push(page.digestAt(i), page.offsetAt(i));
    else
      for (let i = 0; i < query.probes.length; i += 2) {
        const digest = f64At(query.probes, i);
        const bound = f64At(query.probes, i + 1);
        const step = query.kind === "keys-from" ? 1 : -1;
        for (const offset of this.#offsetsOf(digest, bound, step, query.countMax))
          pairs.push(i / 2, offset);
      }
    return new Uint8Array(Float64Array.from(pairs).buffer);
  }

  /** Forward from `bound` on, or backward from below it. */
  #offsetsOf(digest: number, bound: number, step: 1 | -1, countMax: number): number[] {
    const offsets: number[] = [];
    let page = this.#find(digest, bound);
    for (
      let i = page.rankOf(digest, bound) + Math.min(0, step);
      offsets.length < countMax;
      i += step
    ) {
      while (i < 0 || i >= page.count) {
        const index = page.index + step;
        if (index < 0 || index === this.#pageCount) return offsets;
        page = this.#page(index);
        i = step > 0 ? 0 : page.count - 1;
      }
      if (page.digestAt(i) !== digest) break;
      offsets.push(page.offsetAt(i));
    }
    return offsets;
  }

  /** Returns a page such that all earlier ones sort before the entry, and all later ones do not. */
  #find(digest: number, offset: number): Page {
    let low = 0;
    let high = this.#pageCount - 1;
    let lowDigest = 0;
    let highDigest = digestEnd;
    for (let step = 0; ; step += 1) {
      const fraction =
        step < guessesMax ? (digest - lowDigest) / (highDigest - lowDigest + 1) : 0.5;
      const page = this.#page(Math.min(high, low + Math.floor(fraction * (high - low + 1))));
      const rank = page.rankOf(digest, offset);
      if (rank === 0 && page.index > low)
        [high, highDigest] = [page.index - 1, page.count > 0 ? page.digestAt(0) : digestEnd];
      else if (rank === page.count && rank > 0 && page.index < high)
        [low, lowDigest] = [page.index + 1, page.digestAt(rank - 1)];
      else return page;
    }
  }

  /** The page is valid until the next call. */
  #page(index: number): Page {
    return this.#check(index, this.#file.read(index * runPageBytes, pageBuffer));
  }

  /** A page beyond the end is an error, because the file may have been truncated. */
  #pages(first: number, countMax: number): Page[] {
    const length = Math.max(1, Math.min(countMax, this.#pageCount - first));
    const bytes = this.#file.read(first * runPageBytes, new Uint8Array(length * runPageBytes));
    return Array.from({ length }, (_, i) =>
      this.#check(first + i, bytes.subarray(i * runPageBytes, (i + 1) * runPageBytes)),
    );
  }

  #check(index: number, bytes: Uint8Array): Page {
    const view = viewOf(bytes);
    const isIntact =
      bytes.length === runPageBytes &&
      view.getUint32(0, true) === checksumOf(bytes, this.#salt, index) &&
      view.getUint16(6, true) === Number(index === this.#pageCount - 1);
    if (isIntact) return new Page(index, view);
    throw new ChunkFailure(
      "corrupt",
      `${chunkFileName(this.#run)} is corrupt at position ${index * runPageBytes}`,
    );
  }
}
