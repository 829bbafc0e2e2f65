// The results of recent cancel requests. If a response is lost, the retry would find nothing to cancel,
// and report that it came too late. So the first tombstone of a request has a header with its token and
// results, from which the next leader learns them too.

import { textHeader, textOf } from "../../wire/delayed_records.ts";
import type { RecordHeader } from "../../wire/records.ts";
import { cancelsPerRequestMax } from "../../contracts/log/delays.ts";
import type { Pages } from "./pages.ts";

const headerName = "pyralog-canceled";
const tokenChars = 22;
const entryOverheadBytes = 100;
/** The results of about 12,000 single cancels. */
const memoryBytesMax = 1536 * 1024;

export function cancelHeader(token: string, results: readonly boolean[]): RecordHeader {
  return textHeader(headerName, token + results.map(Number).join(""));
}

export class CancelResults {
  memoryBytes = 0;
  readonly #pages: Pages;
  /** By token, oldest first. `digits` has a 0 or 1 for each ID. */
  readonly #entries = new Map<string, { readonly digits: string; readonly offset: number }>();

  constructor(pages: Pages) {
    this.#pages = pages;
  }

  /** Takes the headers of the tombstone at `offset`. */
  apply(headers: readonly RecordHeader[], offset: number): void {
    for (const { key, value } of headers) {
      if (key !== headerName || !value || value.length > tokenChars + cancelsPerRequestMax)
        continue;
      const text = textOf(value);
      const token = text.slice(0, tokenChars);
      const digits = text.slice(tokenChars);
      this.#pages.retain(offset);
      this.#delete(token);
      this.#entries.set(token, { digits, offset });
      this.memoryBytes += text.length + entryOverheadBytes;
    }
    if (this.memoryBytes <= memoryBytesMax) return;
    for (const token of this.#entries.keys())
      if (this.memoryBytes > 0.75 * memoryBytesMax) this.#delete(token);
  }

  #delete(token: string): void {
    const entry = this.#entries.get(token);
    if (entry === undefined) return;
    this.#entries.delete(token);
    this.#pages.release(entry.offset);
    this.memoryBytes -= token.length + entry.digits.length + entryOverheadBytes;
  }

  of(token: string): boolean[] | undefined {
    const digits = this.#entries.get(token)?.digits;
    return digits === undefined ? undefined : Array.from(digits, (digit) => digit === "1");
  }

  /** The headers that would store the results from before the offset `end` again, oldest first. */
  headersBefore(end: number): RecordHeader[] {
    return [...this.#entries]
      .filter(([, { offset }]) => offset < end)
      .map(([token, { digits }]) => textHeader(headerName, token + digits));
  }
}
