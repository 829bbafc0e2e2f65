// The stored form of a page of backoffs (ADR 235). It is a list of unsigned LEB128 numbers: the time of
// the save in Unix ms, and for each entry the distance from the previous offset, twice the delivery count
// plus `wasAbandoned`, the remaining ms, and the length and numbers of its key.
//
// A page has the remaining times instead of due times, so that a wrong clock does limited harm:
//
// 1. A leader whose clock is a year ahead saves a backoff that has a minute left.
// 2. The next leader finds that the save is in the future, and takes it that no time has passed.
// 3. The record waits for one minute, and not for a year.

import { elementAt } from "../../../base/arrays.ts";

/** A record that waits for its next delivery. */
export interface Backoff {
  readonly offset: number;
  /** Its failed deliveries. */
  readonly count: number;
  /** The last delivery ended without an outcome. */
  readonly wasAbandoned: boolean;
  /** Monotonic ms. */
  readonly dueAt: number;
  /** What an ordered group keeps of the record's key, as safe integers of at least 0. Otherwise empty. */
  readonly key: readonly number[];
  /** Once it is due, it still waits for its queue's turn. Not stored. */
  readonly isSuspect?: boolean;
}

export const noKey: Backoff["key"] = [];

export interface StoredPage {
  readonly id: number;
  /** Empty if the page was removed. */
  readonly bytes: Uint8Array;
}

/** `stamp` is the time at the monotonic `now`, in Unix ms. */
export function encodePage(entries: readonly Backoff[], now: number, stamp: number): Uint8Array {
  const bytes: number[] = [];
  const put = (value: number): void => {
    let rest = value;
    for (; rest >= 128; rest = Math.floor(rest / 128)) bytes.push(128 + (rest % 128));
    bytes.push(rest);
  };
  if (entries.length > 0) put(Math.max(0, stamp));
  let previous = 0;
  for (const { offset, count, wasAbandoned, dueAt, key } of entries) {
    put(offset - previous);
    put(2 * count + Number(wasAbandoned));
    put(Math.max(0, Math.ceil(dueAt - now)));
    put(key.length);
    for (const each of key) put(each);
    previous = offset;
  }
  return Uint8Array.from(bytes);
}

/** `time` is the time at the monotonic `now`, in Unix ms. */
export function decodePage(bytes: Uint8Array, now: number, time: number): Backoff[] {
  const numbers: number[] = [];
  let [value, scale] = [0, 1];
  for (const byte of bytes) {
    value += scale * (byte % 128);
    scale *= 128;
    if (byte >= 128) continue;
    numbers.push(value);
    [value, scale] = [0, 1];
  }
  const savedAt = now - Math.max(0, time - (numbers[0] ?? 0));
  const entries: Backoff[] = [];
  for (let [at, offset] = [1, 0]; at + 4 <= numbers.length; at += 4) {
    offset += elementAt(numbers, at);
    const marks = elementAt(numbers, at + 1);
    const keyLength = elementAt(numbers, at + 3);
    entries.push({
      offset,
      count: Math.floor(marks / 2),
      wasAbandoned: marks % 2 === 1,
      dueAt: savedAt + elementAt(numbers, at + 2),
      key: keyLength === 0 ? noKey : numbers.slice(at + 4, at + 4 + keyLength),
    });
    at += keyLength;
  }
  return entries;
}
