// The spellings of a start position, which every interface accepts, and the offsets that they mean.

import { parseTime } from "../text/time.ts";
import { msOf } from "../text/units.ts";
import { type OffsetGaps, shiftOffset } from "../contracts/operations/offset_gaps.ts";

/** The start position: log start, log end, an offset, a timestamp, or the last n records. */
export type StartAt =
  | "earliest"
  | "latest"
  /** With the `leaderEpoch` of the batch before it, a consumer notices that offsets were reused. */
  | { readonly offset: number; readonly leaderEpoch?: number }
  | { readonly timestamp: number }
  | { readonly last: number };

/** Offsets by partition, as in the `next` field of an HTTP response. */
interface Positions {
  readonly positions: ReadonlyMap<number, number>;
  /** The start of their topic's ID, which follows the `@` in a position from the HTTP API. */
  readonly topicIdPrefix?: string;
  /** What follows that after a dot, if the topic had lost records (ADR 164). */
  readonly mark?: string;
}

export type StartPosition = StartAt | Positions;

export const startPositionForms =
  "earliest, latest, offset:1234, last:10, -5m (five minutes ago) or 2026-01-31T10:00:00Z";

/** Special timestamps of ListOffsets. */
export const Time = {
  /** The high watermark. */
  latest: -1,
  /** The log start offset. */
  earliest: -2,
} as const;

function parsePositions(text: string, countMax: number): Positions | null {
  const [list = "", tag, extra] = text.split("@", 3);
  const [topicIdPrefix, mark] = tag?.split(".", 2) ?? [];
  const pairs = list.split(",", countMax + 1);
  if (pairs.length > countMax || extra !== undefined || topicIdPrefix === "") return null;
  const positions = new Map<number, number>();
  for (const pair of pairs) {
    const [, partition, offset] = /^(\d{1,10}):(\d{1,16})$/.exec(pair) ?? [];
    if (!Number.isSafeInteger(Number(offset))) return null;
    positions.set(Number(partition), Number(offset));
  }
  if (topicIdPrefix === undefined) return { positions };
  return { positions, topicIdPrefix, ...(mark !== undefined && { mark }) };
}

/** Returns null if the text is no position, or lists more than `countMax` partitions. */
export function parseStartPosition(text: string, countMax = 100_000): StartPosition | null {
  if (text === "earliest" || text === "latest") return text;
  if (/^\d+:/.test(text)) return parsePositions(text, countMax);
  const [, kind, digits] = /^(offset:|last:|-|)(\d{1,16})$/.exec(text) ?? [];
  if (Number.isSafeInteger(Number(digits)))
    return kind === "last:" || kind === "-" ? { last: Number(digits) } : { offset: Number(digits) };
  const agoMs = text.startsWith("-") ? msOf(text.slice(1)) : null;
  // A negative timestamp has a special meaning in ListOffsets.
  if (agoMs !== null) return { timestamp: Math.max(0, Date.now() - agoMs) };
  // As in Kafka's tools, a position without a zone is in UTC.
  const timestamp = parseTime(text.replace(/^time:/, ""), "Z");
  return typeof timestamp === "number" ? { timestamp } : null;
}

/** Returns, by partition, the first offset at or after a timestamp or a `Time`, or -1 if there is none. */
export type OffsetsAt = (timestamp: number) => Promise<readonly number[]>;

/** Returns a function that gives each partition's offset. A time after its last record means its end. */
export async function resolveStart(
  from: StartAt,
  offsetsAt: OffsetsAt,
  gapsOf: (partition: number) => OffsetGaps,
): Promise<(partition: number) => number> {
  if (typeof from === "string") {
    const found = await offsetsAt(Time[from]);
    return (partition) => found[partition] ?? 0;
  }
  if ("offset" in from) return () => from.offset;
  // The end comes first, so that a record that is written between the two lookups is not skipped.
  const ends = await offsetsAt(Time.latest);
  const found = await offsetsAt("last" in from ? Time.earliest : from.timestamp);
  return (partition) => {
    const first = found[partition] ?? -1;
    const end = ends[partition] ?? 0;
    if ("last" in from) return Math.max(0, first, shiftOffset(gapsOf(partition), end, -from.last));
    return first < 0 ? end : first;
  };
}
