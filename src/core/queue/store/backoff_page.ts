// The stored form of a page of backoffs (ADR 235). It is a list of unsigned LEB128 numbers: the time of
// the save in Unix ms, and for each entry the distance from the previous offset, twice the delivery count
// plus `wasAbandoned`, the remaining ms, and the length and numbers of its key. A page with errors
// starts with `detailsMark`, has their number and texts after the time, and ends each entry with four times
// the index of its error, plus its scope, plus 1.
//
// A page has the remaining times instead of due times, so that a wrong clock does limited harm:
//
// 1. A leader whose clock is a year ahead saves a backoff that has a minute left.
// 2. The next leader finds that the save is in the future, and takes it that no time has passed.
// 3. The record waits for one minute, and not for a year.

import { concatBytes, elementAt } from "../../../base/arrays.ts";
import { trackedKindOf } from "../../../contracts/log/jobs.ts";
import { abbreviate } from "../../../text/abbreviate.ts";

/** A record that waits for its next delivery. */
export interface Backoff {
  readonly offset: number;
  /** Its failed deliveries. */
  readonly count: number;
  /** The last delivery ended without an outcome. */
  readonly wasAbandoned: boolean;
  /** Monotonic ms. */
  readonly dueAt: number;
  /** What the selector keeps of the record's key and options, as safe integers of at least 0. Otherwise empty. */
  readonly key: readonly number[];
  /** Once it is due, it still waits for its queue's turn. Not stored. */
  readonly isSuspect?: boolean;
  /** What its last worker reported, shortened. */
  readonly failure?: string | undefined;
  /** The `PostponeScope`, if it was postponed. */
  readonly scope?: number | undefined;
}

export const noKey: Backoff["key"] = [];

export interface StoredPage {
  readonly id: number;
  /** Empty if the page was removed. */
  readonly bytes: Uint8Array;
}

/** The first bytes of a page with errors. No number is encoded like this. */
const detailsMark = [0x80, 0] as const;
/** The different errors of a page share this many characters. */
const pageFailureChars = 4096;
const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** Safe integers of at least 0, as unsigned LEB128. */
export function encodeNumbers(numbers: readonly number[]): Uint8Array {
  const bytes = new Uint8Array(8 * numbers.length);
  let at = 0;
  for (let rest of numbers) {
    while (rest >= 128) {
      const higher = Math.floor(rest / 128);
      bytes[at++] = 128 + (rest - 128 * higher);
      rest = higher;
    }
    bytes[at++] = rest;
  }
  return bytes.slice(0, at);
}

export function decodeNumbers(bytes: Uint8Array): number[] {
  const numbers: number[] = [];
  let value = 0;
  let scale = 1;
  for (const byte of bytes) {
    value += scale * (byte % 128);
    scale *= 128;
    if (byte >= 128) continue;
    numbers.push(value);
    [value, scale] = [0, 1];
  }
  return numbers;
}

/** `stamp` is the time at the monotonic `now`, in Unix ms. */
export function encodePage(entries: readonly Backoff[], now: number, stamp: number): Uint8Array {
  if (entries.length === 0) return new Uint8Array(0);
  const hasDetails = entries.some(({ failure, scope }) => failure || scope !== undefined);
  const numbers = [Math.max(0, stamp)];
  const failures = new Map<string, number>();
  if (hasDetails) {
    for (const { failure = "" } of entries) failures.getOrInsert(failure, failures.size);
    numbers.push(failures.size);
    for (const failure of failures.keys()) {
      const text = encoder.encode(
        abbreviate(failure, Math.floor(pageFailureChars / failures.size)),
      );
      numbers.push(text.length, ...text);
    }
  }
  let previous = 0;
  for (const { offset, count, wasAbandoned, dueAt, key, failure = "", scope = -1 } of entries) {
    const remainingMs = Math.max(0, Math.ceil(dueAt - now));
    numbers.push(offset - previous, 2 * count + Number(wasAbandoned), remainingMs);
    numbers.push(key.length, ...key);
    if (hasDetails) numbers.push(4 * failures.getOrInsert(failure, 0) + scope + 1);
    previous = offset;
  }
  const bytes = encodeNumbers(numbers);
  return hasDetails ? concatBytes([Uint8Array.from(detailsMark), bytes]) : bytes;
}

/** `time` is the time at the monotonic `now`, in Unix ms. A page of another kind has no entries. */
export function decodePage(bytes: Uint8Array, now: number, time: number): Backoff[] {
  if (bytes.length === 0 || trackedKindOf(bytes) !== null) return [];
  const hasDetails = detailsMark.every((byte, i) => bytes[i] === byte);
  const numbers = decodeNumbers(bytes.subarray(hasDetails ? detailsMark.length : 0));
  let at = 0;
  const take = (): number => elementAt(numbers, at++);
  const takeList = (length = take()): number[] => numbers.slice(at, (at += length));
  const savedAt = now - Math.max(0, time - take());
  const failures = Array.from({ length: hasDetails ? take() : 0 }, () =>
    decoder.decode(Uint8Array.from(takeList())),
  );
  const entries: Backoff[] = [];
  for (let offset = 0; at < numbers.length;) {
    offset += take();
    const marks = take();
    const remainingMs = take();
    const key = takeList();
    const details = hasDetails ? take() : 0;
    entries.push({
      offset,
      count: Math.floor(marks / 2),
      wasAbandoned: marks % 2 === 1,
      dueAt: savedAt + remainingMs,
      key: key.length === 0 ? noKey : key,
      ...(hasDetails && { failure: elementAt(failures, details >> 2) }),
      ...(details % 4 > 0 && { scope: (details % 4) - 1 }),
    });
  }
  return entries;
}
