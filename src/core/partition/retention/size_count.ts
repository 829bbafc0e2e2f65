// A leader's count of a partition for `retention.bytes`. Ranges of offsets play the part of Kafka's
// segments: the oldest one expires if the rest still reach the limit.
//
// Invariant: a range has at least its `bytes`, so an offset that is not counted only delays a deletion.

import { elementAt } from "../../../base/arrays.ts";
import { type Offset, offset, type Slot } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { SpanReads } from "./span_reads.ts";

/** A partition exceeds its limit by about one range. segment.bytes chooses between these. */
const rangesPerLimit = { min: 16, max: 256 } as const;
/** The frame header and the padding of a batch on disk. */
const framingBytes = 72;

export class SizeCount {
  readonly limit: number;
  /** The log from this offset on reaches the limit. */
  expiredTo = 0;
  readonly #rangeBytes: number;
  /** Consecutive, from `expiredTo` or the start of the tail. */
  #ranges: { end: number; bytes: number }[] = [];
  /** Their sum. */
  #bytes = 0;
  /** An upper bound on the size of the later batches. */
  #uncountedBytes = Infinity;

  constructor({ retentionBytes: limit, segmentBytes }: Topic) {
    this.limit = limit;
    const bytes = Math.max(segmentBytes, limit / rangesPerLimit.max);
    this.#rangeBytes = Math.floor(Math.min(bytes, limit / rangesPerLimit.min, 2 ** 31));
  }

  onCommitted(bytes: number): void {
    this.#uncountedBytes += bytes + framingBytes;
  }

  /** Counts the batches in [tailStart, highWatermark), if that can raise `expiredTo`. */
  *update(spans: SpanReads, slot: Slot, tailStart: Offset, highWatermark: Offset): Steps {
    const laterBytes = this.#bytes - (this.#ranges[0]?.bytes ?? 0) + this.#uncountedBytes;
    if (this.#uncountedBytes === 0 || laterBytes < this.limit) return;
    this.#uncountedBytes = 0;
    // The last range is counted again, because its last index entry may have grown.
    this.#ranges = this.#ranges.slice(0, -1).filter(({ end }) => end > tailStart);
    this.#bytes = this.#ranges.reduce((sum, { bytes }) => sum + bytes, 0);
    const cursor = spans.open({
      slot,
      from: offset(this.#ranges.at(-1)?.end ?? Math.max(tailStart, this.expiredTo)),
      limit: highWatermark,
      stopTimestamp: Number.MAX_SAFE_INTEGER,
      bytesMax: this.#rangeBytes,
    });
    let unknownFrom = Infinity;
    while (cursor.at < highWatermark) {
      const start = cursor.at;
      const part = yield* cursor.next();
      if (part.kind === "stored") this.#add(part.end, part.bytes);
      else if (part.kind === "unknown") unknownFrom = Math.min(unknownFrom, start);
    }
    if (unknownFrom === Infinity) return;
    this.#ranges = this.#ranges.filter(({ end }) => end <= unknownFrom);
    this.#uncountedBytes = Infinity;
  }

  #add(end: number, bytes: number): void {
    const ranges = this.#ranges;
    const last = ranges.at(-1);
    if (last === undefined || last.bytes + bytes > this.#rangeBytes) ranges.push({ end, bytes });
    else Object.assign(last, { end, bytes: last.bytes + bytes });
    this.#bytes += bytes;
    while (ranges.length > 0) {
      const oldest = elementAt(ranges, 0);
      if (this.#bytes - oldest.bytes < this.limit) return;
      ranges.shift();
      this.#bytes -= oldest.bytes;
      this.expiredTo = oldest.end;
    }
  }
}
