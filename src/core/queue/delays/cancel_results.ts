// The results of recent cancel requests. If a response is lost, the retry would find nothing to cancel,
// and report that it came too late. So the first tombstone of a request has a header with its token and
// results, from which the next leader learns them too.

import { textHeader, textOf } from "../../../wire/delayed_records.ts";
import type { RecordHeader } from "../../../wire/records.ts";
import { cancelsPerRequestMax } from "../../../contracts/log/delays.ts";

const headerName = "pyralog-canceled";
const tokenChars = 22;
const entryOverheadBytes = 100;
/** The results of about 8,000 single cancels. Between one and two generations are kept. */
const generationBytes = 1024 * 1024;

export function cancelHeader(token: string, results: readonly boolean[]): RecordHeader {
  return textHeader(headerName, token + results.map(Number).join(""));
}

export class CancelResults {
  #newer = new Map<string, string>();
  #older = new Map<string, string>();
  #newerBytes = 0;

  get memoryBytes(): number {
    return this.#newerBytes + (this.#older.size > 0 ? generationBytes : 0);
  }

  /** Takes the headers of a tombstone. */
  apply(headers: readonly RecordHeader[]): void {
    const value = headers.find(({ key }) => key === headerName)?.value;
    if (!value || value.length > tokenChars + cancelsPerRequestMax) return;
    if (this.#newerBytes >= generationBytes) {
      this.#older = this.#newer;
      this.#newer = new Map();
      this.#newerBytes = 0;
    }
    const text = textOf(value);
    this.#newer.set(text.slice(0, tokenChars), text.slice(tokenChars));
    this.#newerBytes += text.length + entryOverheadBytes;
  }

  of(token: string): boolean[] | undefined {
    const text = this.#newer.get(token) ?? this.#older.get(token);
    return text === undefined ? undefined : Array.from(text, (digit) => digit === "1");
  }
}
