// The keys of an ordered group that have unfinished records: one cursor for each, a heap of those that
// are ready, and their stored form.

import { elementAt, u8At, viewOf } from "../../../base/arrays.ts";
import { RecordState } from "../../../contracts/log/share.ts";
import type { Backoff } from "../store/backoff_page.ts";

/** A copy of one record, from which a response can be built without a read. */
export interface CachedRecord {
  readonly offset: number;
  /** Of its batch. */
  readonly baseOffset: number;
  readonly header: Uint8Array;
  /** The uncompressed record. If `isWhole`, the batch as it is stored, which is much smaller. */
  readonly bytes: Uint8Array;
  readonly isWhole: boolean;
}

/** The key's records from `offset` on are unfinished, and those before it are finished. */
export class KeyCursor {
  /** A record without a key has its own cursor, whose digest is `digestOfOffset`. */
  readonly digest: number;
  /** The key's first unfinished record, its *head*. Until that has been read, a lower bound. */
  offset: number;
  /** The key's last record below the scan offset. */
  last: number;
  /** The key's unfinished records below the scan offset. Too high if the log has lost some. */
  count = 1;
  /** The log has deleted an unknown number of those. */
  wasTrimmed = false;

  /** The `RecordState` of the head, and its deliveries, including the current one. */
  state: number = RecordState.available;
  deliveries = 0;
  /** The head has been acquired, even if it was put back, so a worker may acknowledge it. */
  wasAcquired = false;
  holder = "";
  /** When the lock ends, in monotonic ms. Infinite if there is none. */
  until = Infinity;
  /** The head is in the partition's `Backoffs`, and is stored there. */
  isWaiting = false;
  /** The last delivery ended without an outcome, so the record may have crashed its holder. */
  wasAbandoned = false;
  /** The lock comes from a stored state, and its holder has not renewed it since. */
  isInherited = false;
  /** The holder renews the head before it starts on it, and has not done so yet. Not stored. */
  isProvisional = false;
  /** What the holder reported, while the head waits for its dead letter. Not stored. */
  failure = "";

  /** The key's records below `readTo` that wait for a delivery. Not stored. */
  cached: CachedRecord[] = [];
  cachedBytes = 0;
  readTo: number;

  constructor(digest: number, offset: number) {
    this.digest = digest;
    this.offset = this.last = this.readTo = offset;
  }

  /** The head can be delivered once it is in the cache. */
  get isDue(): boolean {
    return this.state === RecordState.available && !this.isWaiting;
  }
}

export function digestOfOffset(offset: number): number {
  return -1 - offset;
}

/** A binary heap. A key's offset must not change while it is in the heap. */
export class KeysByOffset {
  readonly #keys: KeyCursor[] = [];

  get size(): number {
    return this.#keys.length;
  }

  get first(): KeyCursor | undefined {
    return this.#keys[0];
  }

  clear(): void {
    this.#keys.length = 0;
  }

  add(key: KeyCursor): void {
    const keys = this.#keys;
    let at = keys.length;
    for (let up = (at - 1) >> 1; at > 0; at = up, up = (at - 1) >> 1) {
      const parent = elementAt(keys, up);
      if (parent.offset <= key.offset) break;
      keys[at] = parent;
    }
    keys[at] = key;
  }

  removeFirst(): void {
    const keys = this.#keys;
    const key = keys.pop();
    if (key === undefined || keys.length === 0) return;
    let at = 0;
    for (let down = 1; down < keys.length; at = down, down = 2 * at + 1) {
      if ((keys[down + 1]?.offset ?? Infinity) < elementAt(keys, down).offset) down += 1;
      const child = elementAt(keys, down);
      if (key.offset <= child.offset) break;
      keys[at] = child;
    }
    keys[at] = key;
  }
}

/** What a `Backoff` holds of its key: the digest plus 1, or 0; the span to its last record; and its count. */
export function backoffKeyOf({ digest, offset, last, count, wasTrimmed }: KeyCursor): number[] {
  return [Math.max(0, digest + 1), last - offset, 2 * count + Number(wasTrimmed)];
}

export function keyOfBackoff({ offset, count, wasAbandoned, key: fields }: Backoff): KeyCursor {
  const [digest, span, marks] = [elementAt(fields, 0), elementAt(fields, 1), elementAt(fields, 2)];
  return Object.assign(new KeyCursor(digest > 0 ? digest - 1 : digestOfOffset(offset), offset), {
    ...{ last: offset + span, count: Math.floor(marks / 2), wasTrimmed: marks % 2 === 1 },
    ...{ deliveries: count, wasAcquired: true, wasAbandoned, isWaiting: true },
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
    const hasMore = key.last > key.offset;
    bytes[at++] =
      key.state |
      (key.digest < 0 ? Flag.keyless : 0) |
      (hasMore ? Flag.hasMore : 0) |
      (key.wasTrimmed ? Flag.wasTrimmed : 0) |
      (key.wasAbandoned ? Flag.wasAbandoned : 0) |
      (key.wasAcquired ? Flag.wasAcquired : 0);
    if (key.digest >= 0) {
      view.setFloat64(at, key.digest);
      at += 8;
    }
    put(key.offset - startOffset);
    put(key.deliveries);
    if (hasMore) {
      put(key.last - key.offset);
      put(key.count);
    }
    if (key.state !== RecordState.acquired) continue;
    const index = holders.get(key.holder) ?? holders.size;
    holders.set(key.holder, index);
    put(index);
  }
  return { keys: bytes.slice(0, at), holders: [...holders.keys()] };
}

/** A lock has no end yet. */
export function* unpackKeys(
  { keys: bytes, holders }: { readonly keys: Uint8Array; readonly holders: readonly string[] },
  startOffset: number,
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
    key.state = flags & stateMask;
    key.wasTrimmed = (flags & Flag.wasTrimmed) !== 0;
    key.wasAbandoned = (flags & Flag.wasAbandoned) !== 0;
    key.wasAcquired = (flags & Flag.wasAcquired) !== 0;
    key.deliveries = take();
    if (flags & Flag.hasMore) [key.last, key.count] = [offset + take(), take()];
    if (key.state === RecordState.acquired) key.holder = elementAt(holders, take());
    yield key;
  }
}
