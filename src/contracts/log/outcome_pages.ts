// The stored form of a tracked queue's outcomes (ADR 405). The leader writes these pages, and the coordinator
// reads enough of them to keep them within its memory.
//
// A page has its ring and its sequence number, and then its entries. An entry has fixed fields, and then a
// value whose meaning follows from its state:
//
//   done      the result; or its address and size; or only the size of one that was too large; or nothing
//   dead      the error
//   canceled  one byte if the job was removed
//   unknown   in the first entry of a page, its *link*: the sequence of the ring's previous page, and the ring
//
// A reader that knows neither addresses, removals nor links sees no result, a canceled job, and nothing.

import { concatBytes, u8At, viewOf } from "../../base/arrays.ts";
import { JobState, TrackedPageKind, trackedKindOf, trackedPageMark } from "./jobs.ts";

export const outcomeKeptMs = 86_400_000;
/** Each kind of outcome has a ring of pages, so that none displaces the others. */
export const Ring = { main: 0, dead: 1, duplicate: 2, removed: 3 } as const;
/** By `Ring`. */
export const ringBytesMax = [8, 1, 1, 2].map((mebibytes) => mebibytes * 1024 * 1024);

const ringAt = trackedPageMark.length + 1;
const sequenceAt = ringAt + 1;
export const firstEntryAt = sequenceAt + 8;
export const Field = {
  offset: 0,
  id: 8,
  idCheck: 16,
  time: 20,
  state: 28,
  attempt: 29,
  size: 30,
  value: 32,
} as const;
/** In `state`: the value is the result, which may be empty. */
export const hasResultFlag = 128;
/** In `attempt`. */
export const AttemptFlag = { isChecked: 64, isTooLarge: 128 } as const;

/** Six bytes of the result's offset in the results topic, and two of its size. */
export const addressBytes = 8;
/** The result was given up. */
export const noAddress = 2 ** 48 - 1;
const linkBytes = 9;
export const linkedPageBytes = firstEntryAt + Field.value + linkBytes;

export function entryEnd(view: DataView, at: number): number {
  return at + Field.value + view.getUint16(at + Field.size);
}

export function isOutcomesPage(page: Uint8Array): boolean {
  return trackedKindOf(page) === TrackedPageKind.outcomes;
}

export function sequenceOf(page: Uint8Array): number {
  return viewOf(page).getFloat64(sequenceAt);
}

/** `previous` is -1 in an empty ring. `time` is Unix ms. */
export function writeLinkedPage(
  page: Uint8Array,
  link: { ring: number; sequence: number; previous: number; time: number },
): void {
  const view = viewOf(page);
  // To a reader without links, a removal is like a dead job: a later outcome of its ID supersedes it.
  page.set([
    ...trackedPageMark,
    TrackedPageKind.outcomes,
    link.ring === Ring.removed ? Ring.dead : link.ring,
  ]);
  view.setFloat64(sequenceAt, link.sequence);
  view.setFloat64(firstEntryAt + Field.offset, -1);
  view.setFloat64(firstEntryAt + Field.id, -1);
  view.setFloat64(firstEntryAt + Field.time, link.time);
  view.setUint16(firstEntryAt + Field.size, linkBytes);
  view.setFloat64(firstEntryAt + Field.value, link.previous);
  view.setUint8(linkedPageBytes - 1, link.ring);
}

/** `previous` is null in a page without a link. */
export function linkOf(page: Uint8Array): { ring: number; previous: number | null } {
  const view = viewOf(page);
  const hasLink =
    page.length >= linkedPageBytes &&
    view.getUint8(firstEntryAt + Field.state) === JobState.unknown &&
    view.getUint16(firstEntryAt + Field.size) === linkBytes;
  if (!hasLink) return { ring: u8At(page, ringAt), previous: null };
  const previous = view.getFloat64(firstEntryAt + Field.value);
  return { ring: u8At(page, linkedPageBytes - 1), previous };
}

/** When the page's last entry was added, in Unix ms. */
export function lastTimeOf(page: Uint8Array): number {
  const view = viewOf(page);
  let time = 0;
  for (let at = firstEntryAt; at < page.length; at = entryEnd(view, at))
    time = view.getFloat64(at + Field.time);
  return time;
}

export function hasAddress(view: DataView, at: number): boolean {
  return (
    view.getUint8(at + Field.state) === JobState.done &&
    view.getUint16(at + Field.size) === addressBytes
  );
}

export function addressAt(view: DataView, at: number): number {
  return view.getUint16(at + Field.value) * 2 ** 32 + view.getUint32(at + Field.value + 2);
}

export function resultSizeAt(view: DataView, at: number): number {
  return view.getUint16(at + Field.value + 6);
}

export function writeAddress(view: DataView, at: number, address: number, size: number): void {
  view.setUint8(at + Field.state, JobState.done);
  view.setUint16(at + Field.size, addressBytes);
  view.setUint16(at + Field.value, Math.floor(address / 2 ** 32));
  view.setUint32(at + Field.value + 2, address % 2 ** 32);
  view.setUint16(at + Field.value + 6, size);
}

/**
 * Returns a page in which `noAddress` replaces each result that is larger than an address. `onResult` gets
 * those results, with the positions of their entries in that page. Without any, it returns `page` itself.
 */
export function withoutResults(
  page: Uint8Array,
  onResult?: (at: number, result: Uint8Array) => void,
): Uint8Array {
  const view = viewOf(page);
  const parts: Uint8Array[] = [];
  let from = 0;
  let savedBytes = 0;
  for (let at = firstEntryAt; at < page.length; at = entryEnd(view, at)) {
    const size = view.getUint16(at + Field.size);
    if (view.getUint8(at + Field.state) < hasResultFlag || size <= addressBytes) continue;
    const entry = new Uint8Array(page.subarray(at, at + Field.value + addressBytes));
    writeAddress(viewOf(entry), 0, noAddress, size);
    parts.push(page.subarray(from, at), entry);
    from = entryEnd(view, at);
    onResult?.(at - savedBytes, page.subarray(from - size, from));
    savedBytes += size - addressBytes;
  }
  return from === 0 ? page : concatBytes([...parts, page.subarray(from)]);
}

/** Whether the page has a result itself, and not only addresses. */
export function hasResults(page: Uint8Array): boolean {
  const view = viewOf(page);
  for (let at = firstEntryAt; at < page.length; at = entryEnd(view, at))
    if (view.getUint8(at + Field.state) >= hasResultFlag) return true;
  return false;
}

/** Returns a copy of a page in which `shift` is added to the addresses from `from` on. */
export function shiftAddresses(page: Uint8Array, from: number, shift: number): Uint8Array {
  const copy = new Uint8Array(page);
  const view = viewOf(copy);
  for (let at = firstEntryAt; at < copy.length; at = entryEnd(view, at)) {
    const address = hasAddress(view, at) ? addressAt(view, at) : noAddress;
    if (address === noAddress || address < from) continue;
    const moved = address + shift;
    writeAddress(
      view,
      at,
      moved < 0 ? noAddress : Math.min(moved, noAddress),
      resultSizeAt(view, at),
    );
  }
  return copy;
}

/**
 * Returns a copy of a page with other offsets. It lacks the outcomes that `move` maps to -1. An entry without
 * a job in the log, such as that of a job that was canceled while it was delayed, has that offset and stays.
 */
export function moveOutcomes(page: Uint8Array, move: (offset: number) => number): Uint8Array {
  const copy = new Uint8Array(page);
  const view = viewOf(copy);
  const parts = [copy.subarray(0, firstEntryAt)];
  for (let at = firstEntryAt; at < copy.length; at = entryEnd(view, at)) {
    const old = view.getFloat64(at);
    const offset = old === -1 ? -1 : move(old);
    view.setFloat64(at, offset);
    if (offset !== -1 || old === -1) parts.push(copy.subarray(at, entryEnd(view, at)));
  }
  return concatBytes(parts);
}
