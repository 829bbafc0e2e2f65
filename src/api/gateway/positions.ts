// Resolves the `from` parameter of a consume request to start offsets.
//
// A position that a node returns ends with the start of its topic's ID, as in `0:12,1:40@kQ3zXw`. Without
// that, a reader of a topic that was deleted and created again would skip the first records of the new one.
// A recovery, a restore or an unclean election keeps the ID but reuses lost offsets, so it adds a mark:
// `@kQ3zXw.p8Lm2c` (ADR 164).

import { parseStartPosition, resolveStart, startPositionForms, Time } from "../../admin/admin.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { none, type PartitionIndex, partitionIndex } from "../../base/ids.ts";
import { httpPartitionsMax } from "../../limits/limits.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import type { Session } from "./session.ts";
import { partitionOf, Problem, problemOf } from "./problems.ts";
import { partitionsIn } from "./routing.ts";
import { defaultIsolation, type Isolation, IsolationLevel } from "../../wire/markers.ts";
import { partitionOfKey } from "../../wire/murmur2.ts";
import { formatPositions } from "../../record_codec/record_codec.ts";
import { parseTime } from "../../text/time.ts";
import { parsePromotion } from "../../contracts/operations/mirror.ts";
import { checkPositions, markOf } from "../../contracts/operations/offset_marks.ts";

export const { earliest, latest } = Time;
const listOffsetsTimeoutMs = 30_000;
/** 36 bits, so that two topics of one name practically never agree. */
const tagChars = 6;
const tagCharsMax = 2 * (1 + tagChars);

/** Next offset by partition. */
export type Positions = Map<PartitionIndex, number>;

/** The suffix of the topic's positions. A reader passes the mark that it has checked its positions against. */
export function topicTagOf(topic: Topic, mark = markOf(topic)): string {
  return `@${topic.id.slice(0, tagChars)}${mark === "" ? "" : `.${mark}`}`;
}

/** For a reader that has had a position in the topic. */
function topicDeleted(name: string): Problem {
  return new Problem(
    "topic-recreated",
    `topic "${name}" was deleted, and its positions are no longer valid. To read a new topic of that name, start again from "earliest" or "latest".`,
    { retryable: false },
  );
}

/** Returns the topic as it is now. Throws `topic-recreated` if it was deleted. */
export function checkTopicExists(session: Session, { name, id }: Topic): Topic {
  session.checkAccess();
  const topic = session.gateway.describeTopic(name);
  if (topic?.id !== id) throw topicDeleted(name);
  return topic;
}

const noPositions: ReadonlyMap<number, number> = new Map();
const tagPattern = /@([\w-]{6})(?:\.([\w-]{1,6}))?$/;

/** Null for a position without a tag. `mark` is "" if its topic had lost no records. */
function parseTag(position: string) {
  const [tag, idPrefix = "", mark = ""] = tagPattern.exec(position.slice(-tagCharsMax)) ?? [];
  return tag === undefined ? null : { tag, idPrefix, mark };
}

/**
 * Call before a read from `position`. If that has a topic or a mark that this node does not know, the node
 * first makes sure that its own metadata is not the older one, because the resulting problems are final.
 */
export async function confirmTopicTag(session: Session, name: string, position: string) {
  const parsed = parseTag(position);
  if (parsed === null) return;
  const topic = session.findTopic(name);
  const isKnown =
    topic?.id.startsWith(parsed.idPrefix) === true &&
    checkPositions(topic, 0, noPositions, parsed.mark).kind === "valid";
  if (isKnown) return;
  if ((await session.findCurrentTopic(name)) === undefined) throw topicDeleted(name);
}

/**
 * Returns the position without its tag. Throws `topic-recreated` if that is of another topic, and
 * `position-lost` if reading on could skip the records that have replaced lost ones.
 */
export function checkTopicTag(topic: Topic, position: string, field: string): string {
  const parsed = parseTag(position);
  if (parsed === null) return position;
  const { tag, idPrefix, mark } = parsed;
  const offsets = position.slice(0, -tag.length);
  const isOwn = topic.id.startsWith(idPrefix);
  if (isOwn && mark === markOf(topic)) return offsets;
  const at = parseStartPosition(offsets, httpPartitionsMax);
  const listed = typeof at === "object" && at !== null && "positions" in at ? at.positions : null;
  if (!isOwn && (listed === null || !continuesSource(topic, idPrefix, listed)))
    throw new Problem(
      "topic-recreated",
      `the position in "${field}" belongs to another topic, such as an earlier "${topic.name}" that was deleted, or the source of a mirror. If this topic was mirrored from that one, remove the "${tag}" at the position's end to continue at the same offsets. Otherwise, start again from "earliest" or "latest".`,
      { pointer: `/${field}`, retryable: false },
    );
  // The source's marks say nothing about what this topic has lost.
  checkMark(topic, listed, isOwn ? mark : "", field);
  return offsets;
}

/**
 * Whether the topic was promoted from the source with this ID, and a reader of that source skips no new
 * record here: each offset was copied, or is inside the gap of the failover (ADR 386).
 */
function continuesSource(topic: Topic, idPrefix: string, positions: ReadonlyMap<number, number>) {
  const promotion = parsePromotion(topic.configs.promotion);
  if (promotion === null || promotion.rolledBackTo !== undefined) return false;
  if (!promotion.source.includes(`/${idPrefix}`)) return false;
  return positions.entries().every(([partition, offset]) => {
    const end = promotion.ends[partition] ?? -1;
    const gaps = topic.offsetGapsOf(partition);
    return offset <= end || gaps.some(({ from, to }) => from <= end && offset <= to);
  });
}

/**
 * Throws `position-lost` unless the topic has kept all records below the positions since it had `mark`.
 * Null stands for other offsets, which are valid only under the current mark.
 */
export function checkMark(
  topic: Topic,
  positions: ReadonlyMap<number, number> | null,
  mark: string,
  field = "from",
): void {
  if (mark === markOf(topic)) return;
  const check = positions && checkPositions(topic, topic.slots.length, positions, mark);
  if (check?.kind === "valid") return;
  const extra = { pointer: `/${field}`, retryable: false };
  const cause = `a recovery, a restore or an unclean election of "${topic.name}"`;
  if (check?.kind !== "lost")
    throw new Problem(
      "position-lost",
      `the position in "${field}" is from before ${cause}, and its offsets may now belong to other records. Start again from "earliest", or from a time.`,
      extra,
    );
  const { kept } = check;
  throw new Problem(
    "position-lost",
    `${cause} has lost records before the position in "${field}", and new records get their offsets. To read those, continue at this problem's "resumeFrom".`,
    { ...extra, resumeFrom: kept.size > 0 ? formatPositions(kept, topicTagOf(topic)) : "earliest" },
  );
}

/** Returns the selected partition, or all partitions if their offsets fit in an HTTP header. */
export function partitionsOf(
  topic: Topic,
  selected: number | undefined,
): readonly PartitionIndex[] {
  if (selected !== undefined) return [partitionOf(topic, selected)];
  const count = topic.slots.length;
  if (count <= httpPartitionsMax) return Array.from({ length: count }, (_, i) => partitionIndex(i));
  throw new Problem(
    "validation",
    `"${topic.name}" has ${count} partitions, but one request can read at most ${httpPartitionsMax}. Select one with partition=.`,
    { pointer: "/partition" },
  );
}

/** What a client wants of a topic. */
export interface Selection {
  /** Undefined selects all partitions, including those that are added later. */
  readonly partition: number | undefined;
  /** Selects the records that have exactly this key. */
  readonly key: Uint8Array | undefined;
  readonly isolation: Isolation | undefined;
}

/** Returns the one partition that has all selected records, or undefined if any partition can have some. */
function onlyPartitionOf(topic: Topic, { partition, key }: Selection): number | undefined {
  if (partition !== undefined || key === undefined || !topic.wasAlwaysKeyed) return partition;
  return partitionOfKey(key, topic.slots.length);
}

/** Returns the start offset of each partition that can have selected records. */
export async function positionsFrom(
  session: Session,
  topic: Topic,
  selection: Selection,
  from: string,
): Promise<Positions> {
  const partitions = partitionsOf(topic, onlyPartitionOf(topic, selection));
  const at = await startOf(session, topic, partitions, from, selection.isolation);
  const positions: Positions = new Map();
  for (const partition of partitions) positions.set(partition, at(partition));
  return positions;
}

export function invalidPosition(field: string, text: string): Problem {
  return new Problem(
    "validation",
    `${field}="${text}" is not a valid position. Use ${startPositionForms}, or the "next" value of a response.`,
    { pointer: `/${field}` },
  );
}

/** Resolves `from`, and returns a function that gives the start offset of each of `partitions`. */
export async function startOf(
  session: Session,
  topic: Topic,
  partitions: readonly number[],
  from: string,
  isolation = defaultIsolation,
  field = "from",
): Promise<(partition: number) => number> {
  // A few partitions too many get the better error for an unknown one.
  const at = parseStartPosition(checkTopicTag(topic, from, field), topic.slots.length + 1000);
  if (at === null || (typeof at === "object" && "topicIdPrefix" in at))
    throw invalidPosition(field, from);
  if (typeof at === "object" && "positions" in at) {
    for (const partition of at.positions.keys()) partitionOf(topic, partition);
    // Partitions that were added later start at offset 0.
    return (partition) => at.positions.get(partition) ?? 0;
  }
  return resolveStart(
    at,
    (timestamp) => offsetsAt(session, topic, timestamp, isolation, partitions),
    (partition) => topic.offsetGapsOf(partition),
  );
}

/** Returns the log start offset and the high watermark, or last stable offset, like `offsetsAt`. */
export async function offsetRanges(
  session: Session,
  topic: Topic,
  isolation = defaultIsolation,
  selected?: readonly number[],
): Promise<readonly { readonly start: number; readonly end: number }[]> {
  const [starts, ends] = await Promise.all([
    offsetsAt(session, topic, earliest, "read_uncommitted", selected),
    offsetsAt(session, topic, latest, isolation, selected),
  ]);
  return starts.map((start, i) => ({ start, end: ends[i] ?? start }));
}

/**
 * Returns, by partition, the first offset at or after a timestamp, or -1 if there is none.
 * Fails if a selected partition is unavailable. The other partitions have no entry.
 */
export async function offsetsAt(
  session: Session,
  topic: Topic,
  timestamp: number,
  isolation: Isolation = "read_uncommitted",
  selected: readonly number[] = [...topic.slots.keys()],
): Promise<readonly number[]> {
  if (selected.length === 0) return [];
  const partitions = selected.map((i) => ({
    partitionIndex: partitionIndex(i),
    currentLeaderEpoch: none,
    timestamp,
  }));
  const { topics } = await session.request("ListOffsets", {
    replicaId: none,
    isolationLevel: IsolationLevel[isolation],
    timeoutMs: listOffsetsTimeoutMs,
    topics: [{ name: topic.name, partitions }],
  });
  const offsets: number[] = [];
  for (const index of selected) offsets[index] = -1;
  for (const { errorCode, offset, partitionIndex: index } of partitionsIn(topics)) {
    if (errorCode !== ErrorCode.NONE)
      throw problemOf(errorCode, `partition ${index} of "${topic.name}" is unavailable`);
    offsets[index] = offset;
  }
  return offsets;
}

/** Parses a time with a zone into Unix ms. `field` names the value in the error message. */
export function timeOf(text: string, field: string): number {
  const ms = parseTime(text);
  if (typeof ms === "number") return ms;
  throw new Problem("validation", `${field}: "${text}" ${ms}.`, { pointer: "/timestamp" });
}
