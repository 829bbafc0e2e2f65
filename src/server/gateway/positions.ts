// Where a reader begins: the places that `from` can name.

import { ErrorCode } from "../../base/error_code.ts";
import { none, type PartitionIndex, partitionIndex } from "../../base/ids.ts";
import { httpPartitionsMax } from "../../base/limits.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import { type Session, partitionOf } from "./session.ts";
import { type Positions, positionsOf } from "./poll.ts";
import { Problem, problemOf } from "./problems.ts";
import { partitionsIn } from "./routing.ts";

/** Special timestamps of ListOffsets. */
export const latest = -1;
const earliest = -2;
const listOffsetsTimeoutMs = 30_000;
const rfc3339 = /^(\+\d{2})?\d{4}-\d{2}-\d{2}T\d{2}:\d{2}:\d{2}(\.\d+)?(Z|[+-]\d{2}:\d{2})$/i;

/** The one that is wanted, or all, where their offsets fit a header. */
export function partitionsOf(topic: Topic, wanted: number | undefined): readonly PartitionIndex[] {
  if (wanted !== undefined) return [partitionOf(topic, wanted)];
  const count = topic.slots.length;
  if (count <= httpPartitionsMax) return Array.from({ length: count }, (_, i) => partitionIndex(i));
  throw new Problem(
    "validation",
    `"${topic.name}" has ${count} partitions, and a request follows up to ${httpPartitionsMax}. Name one with partition=.`,
    { pointer: "/partition" },
  );
}

/** Where to begin in the partitions that are asked for. */
export async function positionsFrom(
  session: Session,
  topic: Topic,
  wanted: number | undefined,
  from: string,
): Promise<Positions> {
  const partitions = partitionsOf(topic, wanted);
  const at = await startOf(session, topic, partitions, from);
  const positions: Positions = new Map();
  for (const partition of partitions) positions.set(partition, at(partition));
  return positions;
}

async function startOf(
  session: Session,
  topic: Topic,
  partitions: readonly number[],
  from: string,
): Promise<(partition: number) => number> {
  if (from === "earliest" || from === "latest") {
    const found = await offsetsAt(session, topic, from === "earliest" ? earliest : latest);
    return (partition) => found[partition] ?? 0;
  }
  if (/^-\d{1,9}$/.test(from)) {
    const ends = await endsOf(session, topic);
    return (partition) => {
      const { start = 0, end = 0 } = ends[partition] ?? {};
      return Math.max(start, end + Number(from));
    };
  }
  if (from.startsWith("time:")) {
    const ms = timeOf(from.slice("time:".length), "from");
    const [found, ends] = await Promise.all([
      offsetsAt(session, topic, ms),
      offsetsAt(session, topic, latest),
    ]);
    return (partition) => {
      const first = found[partition] ?? -1;
      return first < 0 ? (ends[partition] ?? 0) : first;
    };
  }
  const named = /^offset:\d{1,16}$/.test(from)
    ? new Map(partitions.map((partition) => [partition, Number(from.slice("offset:".length))]))
    : positionsOf(from);
  const safe = named !== null && [...named.values()].every(Number.isSafeInteger);
  if (!safe) {
    throw new Problem(
      "validation",
      `from="${from}" names no place. Use earliest, latest, offset:N, time:2026-01-02T03:04:05Z, -N, or the next of an answer.`,
      { pointer: "/from" },
    );
  }
  if (from.startsWith("offset:") && partitions.length > 1) {
    throw new Problem(
      "validation",
      `an offset belongs to one partition, and "${topic.name}" has ${partitions.length}. Add partition=, or name positions as 0:12,1:40.`,
      { pointer: "/from" },
    );
  }
  // Partitions that came later are read from their beginning.
  return (partition) => named.get(partition) ?? 0;
}

/** Returns the log start offset and the high watermark of every partition. */
export async function endsOf(
  session: Session,
  topic: Topic,
): Promise<readonly { readonly start: number; readonly end: number }[]> {
  const [starts, ends] = await Promise.all([
    offsetsAt(session, topic, earliest),
    offsetsAt(session, topic, latest),
  ]);
  return starts.map((start, i) => ({ start, end: ends[i] ?? start }));
}

/** Returns, by partition, the first offset at or after a timestamp, or -1 if there is none. */
export async function offsetsAt(
  session: Session,
  topic: Topic,
  timestamp: number,
): Promise<readonly number[]> {
  const partitions = Array.from(topic.slots, (_, i) => ({
    partitionIndex: partitionIndex(i),
    currentLeaderEpoch: none,
    timestamp,
  }));
  const { topics } = await session.request("ListOffsets", {
    replicaId: none,
    isolationLevel: 0,
    timeoutMs: listOffsetsTimeoutMs,
    topics: [{ name: topic.name, partitions }],
  });
  const offsets = partitions.map(() => -1);
  for (const { errorCode, offset, partitionIndex: index } of partitionsIn(topics)) {
    if (errorCode !== ErrorCode.NONE)
      throw problemOf(errorCode, `partition ${index} of "${topic.name}" is unavailable`);
    offsets[index] = offset;
  }
  return offsets;
}

/** Parses an RFC 3339 timestamp into Unix ms. `field` names the value in the error message. */
export function timeOf(text: string, field: string): number {
  const ms = rfc3339.test(text) ? Date.parse(text) : Number.NaN;
  if (ms >= 0) return ms;
  throw new Problem(
    "validation",
    `${field}: "${text}" is not a timestamp in or after 1970. Use the format 2026-01-02T03:04:05.678Z.`,
    { pointer: "/timestamp" },
  );
}
