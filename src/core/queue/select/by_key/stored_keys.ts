// The stored form of an ordered group's keys: in each save if they are active, and otherwise in a backoff.

import { elementAt, u8At, viewOf } from "../../../../base/arrays.ts";
import { RecordState } from "../../../../contracts/log/share.ts";
import { loadAttempt, storedStateOf } from "../../attempt.ts";
import type { Backoff } from "../../store/backoff_page.ts";
import { attemptOf } from "../selector.ts";
import { digestOfOffset, KeyCursor } from "./key_cursor.ts";

/** What a `Backoff` holds of its key: the digest plus 1, or 0; the span to its last record; and its count. */
export function backoffKeyOf({ digest, offset, last, count, wasTrimmed }: KeyCursor): number[] {
  return [Math.max(0, digest + 1), last - offset, 2 * count + Number(wasTrimmed)];
}

export function keyOfBackoff(entry: Backoff): KeyCursor {
  const { offset, key: fields } = entry;
  const digest = elementAt(fields, 0);
  const span = elementAt(fields, 1);
  const marks = elementAt(fields, 2);
  return Object.assign(new KeyCursor(digest > 0 ? digest - 1 : digestOfOffset(offset), offset), {
    last: offset + span,
    count: Math.floor(marks / 2),
    wasTrimmed: marks % 2 === 1,
    attempt: attemptOf(entry),
    wasAcquired: true,
  });
}

/** The first byte of a stored key. Its low three bits are the state. */
const Flag = {
  keyless: 8,
  hasMore: 16,
  wasTrimmed: 32,
  wasAbandoned: 64,
  wasAcquired: 128,
} as const;
const stateMask = 7;
/** The flags, the digest, and five varints. */
const keyBytesMax = 1 + 8 + 5 * 8;

/**
 * A key consists of its flags, its digest as a float64 unless it is keyless, and these unsigned varints:
 * its offset after `startOffset`; its deliveries; with `hasMore`, its last offset after its own, and its
 * count; if it is acquired, its index in `holders`.
 */
export function packKeys(keys: ReadonlySet<KeyCursor>, startOffset: number) {
  const bytes = new Uint8Array(keyBytesMax * keys.size);
  const view = viewOf(bytes);
  const holders = new Map<string, number>();
  let at = 0;
  const put = (value: number): void => {
    let rest = value;
    while (rest >= 128) {
      const higher = Math.floor(rest / 128);
      bytes[at++] = 128 + rest - 128 * higher;
      rest = higher;
    }
    bytes[at++] = rest;
  };
  for (const key of keys) {
    const { attempt } = key;
    const hasMore = key.last > key.offset;
    bytes[at++] =
      storedStateOf(attempt) |
      (key.digest < 0 ? Flag.keyless : 0) |
      (hasMore ? Flag.hasMore : 0) |
      (key.wasTrimmed ? Flag.wasTrimmed : 0) |
      ("wasAbandoned" in attempt && attempt.wasAbandoned ? Flag.wasAbandoned : 0) |
      (key.wasAcquired ? Flag.wasAcquired : 0);
    if (key.digest >= 0) {
      view.setFloat64(at, key.digest);
      at += 8;
    }
    put(key.offset - startOffset);
    put(attempt.count);
    if (hasMore) {
      put(key.last - key.offset);
      put(key.count);
    }
    if (attempt.kind !== "acquired") continue;
    const index = holders.get(attempt.holder) ?? holders.size;
    holders.set(attempt.holder, index);
    put(index);
  }
  return { keys: bytes.slice(0, at), holders: [...holders.keys()] };
}

/** Every lock ends at `until`. */
export function* unpackKeys(
  { keys: bytes, holders }: { readonly keys: Uint8Array; readonly holders: readonly string[] },
  startOffset: number,
  until: number,
): Generator<KeyCursor> {
  const view = viewOf(bytes);
  let at = 0;
  const take = (): number => {
    let value = 0;
    for (let scale = 1; ; scale *= 128) {
      const byte = u8At(bytes, at++);
      value += scale * (byte & 127);
      if (byte < 128) return value;
    }
  };
  while (at < bytes.length) {
    const flags = u8At(bytes, at++);
    const digest = flags & Flag.keyless ? null : view.getFloat64(at);
    if (digest !== null) at += 8;
    const offset = startOffset + take();
    const key = new KeyCursor(digest ?? digestOfOffset(offset), offset);
    const state = flags & stateMask;
    key.wasTrimmed = (flags & Flag.wasTrimmed) !== 0;
    key.wasAcquired = (flags & Flag.wasAcquired) !== 0;
    const deliveries = take();
    if (flags & Flag.hasMore) [key.last, key.count] = [offset + take(), take()];
    const lock =
      state === RecordState.acquired ? { holder: elementAt(holders, take()), until } : undefined;
    key.attempt = loadAttempt(state, deliveries, (flags & Flag.wasAbandoned) !== 0, lock);
    yield key;
  }
}
