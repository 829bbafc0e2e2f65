// What a store reports about the batches that it has, from its indexes (ADR 115). An index entry
// covers one batch, or several small ones, and a span is made of whole entries.

import { f64At } from "../../base/arrays.ts";
import type { Offset, Slot } from "../../base/ids.ts";

/** The store has every offset in [start, end), from this leader epoch. */
export interface Span {
  readonly start: number;
  readonly end: number;
  readonly epoch: number;
  /** The size on disk. An index entry that the query or a truncation cuts counts as 0. */
  readonly bytes: number;
  /** The highest timestamp in Unix ms. Without any: when the segment was sealed, or else -1. */
  readonly timestamp: number;
}

/** The index entry at `from` is a span of its own. */
export interface SpanQuery {
  readonly slot: Slot;
  readonly from: Offset;
  readonly limit: Offset;
  /** The first index entry that reaches this timestamp is a span of its own, and ends the page. */
  readonly stopTimestamp: number;
  /** Index entries are joined up to this size, which is below 2^32. */
  readonly bytesMax: number;
  /** Each block of 2^shift offsets starts a new span, so that the spans of two replicas meet. */
  readonly shift: number;
}

export interface SpanPage {
  /** `spanStride` numbers for each span, ordered by start. Spans can overlap. */
  readonly spans: Float64Array;
  /** The page lists every stored offset from `from` to this one. 0 if the query failed. */
  readonly next: number;
}

export const spanStride = 5;
export const failedSpanPage: SpanPage = { spans: new Float64Array(0), next: 0 };

export function spansOf({ spans }: SpanPage): Span[] {
  return Array.from({ length: spans.length / spanStride }, (_, index) => {
    const at = (field: number): number => f64At(spans, index * spanStride + field);
    return { start: at(0), end: at(1), epoch: at(2), bytes: at(3), timestamp: at(4) };
  });
}
