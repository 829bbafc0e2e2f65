// Finds the consumers that read sequentially, and loads what they will read next.
//
// Each one gets a share of the memory that equals its share of the delivered bytes. So with many
// partitions or consumers nothing is read ahead, and their own requests keep the link busy.

import { objectKey, type RemoteObject } from "../../../contracts/host/remote_tasks.ts";
import type { ByteRange, RangeCache } from "./range_cache.ts";

/** What a consumer has read without seeking, and the node's total at its last read. */
interface Stream {
  readonly bytes: number;
  readonly deliveredBytes: number;
}

const streamsMax = 256;
const requestBytesMax = 2 * 1024 * 1024;
/** Its requests share the link, so a larger window would delay the bytes that are needed first. */
const windowBytesMax = 32 * 1024 * 1024;
/** The window is at most this many times what the consumer has read, so a short read costs little. */
const rampFactor = 2;

export class ReadAhead {
  readonly #cache: RangeCache;
  readonly #bytesMax: number;
  readonly #trailerOf: (object: RemoteObject) => ByteRange;
  /** By the key and position of their next read, oldest first. */
  readonly #streams = new Map<string, Stream>();
  #deliveredBytes = 0;

  /** The windows of all consumers add up to `bytesMax`. */
  constructor(cache: RangeCache, bytesMax: number, trailerOf: (object: RemoteObject) => ByteRange) {
    this.#cache = cache;
    this.#bytesMax = bytesMax;
    this.#trailerOf = trailerOf;
  }

  /** A consumer got `bytes` from `start` on, and continues at `next`, or else in `following`. */
  onRead(
    object: RemoteObject,
    { start, next, bytes }: Readonly<Record<"start" | "next" | "bytes", number>>,
    following: readonly RemoteObject[],
  ): void {
    const key = objectKey(object);
    this.#cache.onDelivered(key, next, bytes);
    this.#deliveredBytes += bytes;
    const previous = this.#streams.get(`${key}@${start}`);
    const isAtEnd = next === object.bytes;
    const [objects, position] = isAtEnd ? [following, 0] : [[object, ...following], next];
    if (objects[0] === undefined || bytes === 0) return;
    const id = `${objectKey(objects[0])}@${position}`;
    const stream = { bytes: (previous?.bytes ?? 0) + bytes, deliveredBytes: this.#deliveredBytes };
    this.#streams.delete(id);
    this.#streams.set(id, stream);
    if (this.#streams.size > streamsMax)
      this.#streams.delete(this.#streams.keys().next().value ?? id);
    if (previous === undefined) return;
    const share = (this.#bytesMax * bytes) / (this.#deliveredBytes - previous.deliveredBytes);
    const window = Math.min(share, rampFactor * stream.bytes, windowBytesMax);
    if (window >= 2 * bytes) this.#fill(objects, position, window);
  }

  #fill(objects: readonly RemoteObject[], position: number, window: number): void {
    const requestBytes = Math.min(requestBytesMax, Math.floor(window / 2));
    // The end of the window, as a position in the current object.
    let limit = position + window;
    for (const [i, object] of objects.entries()) {
      const key = objectKey(object);
      for (let start = i === 0 ? position : 0; ;) {
        start = this.#cache.keepFrom(key, start);
        if (start >= object.bytes) break;
        const end = Math.min(object.bytes, start + requestBytes);
        if (end > limit) return;
        if (start === 0 && end < object.bytes)
          this.#cache.prefetch(this.#trailerOf(object), "index");
        if (!this.#cache.prefetch({ key, start, end }, "unread")) return;
        start = end;
      }
      limit -= object.bytes;
    }
  }
}
