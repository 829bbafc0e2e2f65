// Sends the dead letters of a share group back to the partitions that they came from, as new records.
// A `RedriveCursor` records which ones it has examined, and a `RedriveSender` appends them.

import { describeConfigs, describeShareProgress, requireQueue } from "../../admin/admin.ts";
import { elementAt } from "../../base/arrays.ts";
import { partitionIndex } from "../../base/ids.ts";
import { QueueConfig } from "../../contracts/log/share.ts";
import type { OffsetRange } from "../../contracts/operations/search.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import type { PageRecord } from "../../record_codec/record_codec.ts";
import { awaitCoordinator } from "../gateway/groups/requests.ts";
import { Poll } from "../gateway/poll.ts";
import { startOf } from "../gateway/positions.ts";
import { Problem, shuttingDown } from "../gateway/problems.ts";
import type { Session } from "../gateway/session.ts";
import { RedriveCursor } from "./redrive_cursor.ts";
import {
  chargedRecordsOf,
  type Decode,
  Originals,
  readRecord,
  type Source,
  sourceOf,
} from "./redrive_originals.ts";
import { RedriveSender } from "./redrive_sender.ts";

export interface RedriveResult {
  /** Records that were appended to their topic. */
  sent: number;
  /** Of those, the copies of deleted records whose headers did not fit into their dead letters. */
  withoutHeaders: number;
  /** Dead letters whose record was sent back before, or has a newer value in a compacted topic. */
  superseded: number;
  /** Dead letters whose record was aborted, or is no longer in its topic and has no usable copy. */
  missing: number;
  /** Dead letters that are left: the selected ones, or else those of any group. */
  remaining: number;
}

const topicConfig = QueueConfig.deadLetterTopic;
const pageBytes = 1024 * 1024;
const pageRecords = 100;
/** A save costs a sync and an audit entry. After a crash, idempotency keys cover the unsaved pages. */
const pagesPerSave = 10;
/** Only a change of leader or remote storage makes a page wait. */
const pageWaitMs = 10_000;
/** A failover can write a dead letter twice. Selecting one also selects a repeat this close to it. */
const repeatDistanceMax = 10_000;

export interface RedriveRequest {
  /** The most dead letters to examine. With a selection, only the selected ones count. */
  readonly maxRecords?: number;
  /** The topics that may get records back. It may be empty if the group has state for exactly one. */
  readonly topics?: readonly string[];
  readonly key?: string;
  /** A position in the dead-letter topic. */
  readonly deadLetter?: { readonly partition: number; readonly offset: number };
}

/** The dead letters that a redrive looks at. */
interface Selection {
  readonly ranges: readonly OffsetRange[];
  readonly key: Uint8Array | undefined;
  /** Null if it examines all of them, in order. */
  readonly matches: ((source: Source) => boolean) | null;
}

/** By group: the end of this node's last redrive. */
const redrives = new Map<string, Promise<unknown>>();

/**
 * Examines no dead letter that is newer than its start. A node runs the redrives of a group one after
 * another, because each would count the jobs that both send.
 */
export async function redrive(...args: Parameters<typeof sendBack>): Promise<RedriveResult> {
  const [, group] = args;
  const result = (redrives.get(group) ?? Promise.resolve()).then(() => sendBack(...args));
  const ended = result.catch(() => {});
  redrives.set(group, ended);
  await ended;
  if (redrives.get(group) === ended) redrives.delete(group);
  return result;
}

async function sendBack(
  session: Session,
  group: string,
  request: RedriveRequest,
  signal: AbortSignal,
): Promise<RedriveResult> {
  const { topics = [], maxRecords = 1000 } = request;
  if (request.key !== undefined && request.deadLetter !== undefined)
    throw new Problem("validation", "key and deadLetter exclude each other. Send one of them.");
  await awaitCoordinator(session, group);
  await requireQueue(session, group);
  const progress = (await describeShareProgress(session, group)) ?? [];
  // Any worker can add a topic that it may read to the group's state.
  const sources = new Set(topics.length > 0 ? topics : progress.map(({ topic }) => topic));
  if (topics.length === 0 && sources.size !== 1)
    throw new Problem(
      "rejected",
      `group "${group}" has state for ${sources.size === 0 ? "no topic" : `the topics ${[...sources].join(", ")}`}. Name those that may get records back, with "topics" or --topic.`,
    );
  const configs = await describeConfigs(session, { group });
  const configOf = (name: string) => configs.find((each) => each.name === name)?.value;
  const name = configOf(topicConfig);
  if (!name)
    throw new Problem("rejected", `group "${group}" has no dead-letter topic. Set ${topicConfig}.`);
  if (request.key !== undefined && configOf(QueueConfig.copiesRecords) !== "true")
    throw new Problem(
      "rejected",
      `the dead letters of group "${group}" have no keys, because ${QueueConfig.copiesRecords} is false. Select a single dead letter instead.`,
    );
  const topic = session.topic(name);
  session.authorize("Read", "Topic", name);
  const cursor = new RedriveCursor(session, group, topic);
  await cursor.load();
  const lettersOf = chargedRecordsOf(session);
  const { ranges, key, matches } = await select(session, group, topic, cursor, request, lettersOf);
  const result = { sent: 0, withoutHeaders: 0, superseded: 0, missing: 0, remaining: 0 };
  const { deadLetter } = request;
  if (deadLetter !== undefined && cursor.of(deadLetter.partition).has(deadLetter.offset))
    return { ...result, superseded: 1 };

  let left = maxRecords;
  const originals = new Originals(session, sources);
  const sender = new RedriveSender(session, sources, originals, signal);
  const examine = async (letters: readonly PageRecord[]): Promise<void> => {
    const wanted = letters
      .map(([partition, letter]) => ({ partition, letter, source: sourceOf(letter) }))
      .filter(({ partition, letter }) => !cursor.of(partition).has(letter.offset))
      .filter(({ source }) => matches?.(source) !== false);
    const chosen = wanted.slice(0, left);
    result.remaining += wanted.length - chosen.length;
    await originals.load(chosen.flatMap(({ source }) => (source.group === group ? source : [])));
    try {
      for (const { partition, letter, source } of chosen) {
        if (matches !== null) {
          await sender.flush();
          cursor.checkRoom(partition);
        }
        const own = source.group === group ? { letter, source } : null;
        await sender.add(own, (outcome, followsFailure) => {
          if (outcome !== null) result[outcome] += 1;
          if (outcome === "withoutHeaders") result.sent += 1;
          const examined = cursor.of(partition);
          if (!followsFailure)
            examined.add(matches === null ? 0 : letter.offset, letter.offset + 1);
          else if (cursor.hasRoom(partition)) examined.add(letter.offset, letter.offset + 1);
          left -= 1;
        });
      }
    } finally {
      await sender.flush();
    }
  };
  const ends = new Map(ranges.map(({ partition, end }) => [partition, end]));
  const positions = new Map(ranges.map((each) => [partitionIndex(each.partition), each.start]));
  const isUnread = ({ partition, end }: OffsetRange): boolean =>
    (positions.get(partitionIndex(partition)) ?? end) < end;
  const poll = new Poll(session, topic, positions, pageBytes, true, undefined, key);
  let unsavedPages = 0;
  try {
    // A selection reads on, to count what it leaves.
    while (ranges.some(isUnread) && (left > 0 || matches !== null)) {
      if (signal.aborted) throw shuttingDown();
      const before = sumOf(positions.values());
      const leftBefore = left;
      const letters = lettersOf(await poll.next(pageRecords, pageWaitMs));
      if (sumOf(positions.values()) === before)
        throw new Problem("busy", `"${name}" cannot be read now. Repeat the redrive.`, {
          retryable: true,
        });
      try {
        await examine(
          letters.filter(([partition, { offset }]) => offset < (ends.get(partition) ?? 0)),
        );
        // Some offsets have no record.
        if (matches === null && result.remaining === 0)
          for (const [partition, at] of positions)
            cursor.of(partition).add(0, Math.min(at, ends.get(partition) ?? 0));
      } finally {
        if (matches === null || left < leftBefore) unsavedPages += 1;
      }
      if (unsavedPages < pagesPerSave) continue;
      unsavedPages = 0;
      await cursor.save();
    }
  } finally {
    poll.stop();
    if (unsavedPages > 0) await cursor.save();
  }
  if (matches !== null) return result;
  const counts = ranges.map(({ partition, end }) =>
    cursor.of(partition).countBelow(end, topic.offsetGapsOf(partition)),
  );
  return { ...result, remaining: sumOf(counts.values()) };
}

function sumOf(numbers: IteratorObject<number>): number {
  return numbers.reduce((sum, each) => sum + each, 0);
}

async function select(
  session: Session,
  group: string,
  topic: Topic,
  cursor: RedriveCursor,
  { key, deadLetter }: RedriveRequest,
  decode: Decode,
): Promise<Selection> {
  const partitions = Array.from(topic.slots, (_, index) => partitionIndex(index));
  const firstOf = await startOf(session, topic, partitions, "earliest");
  const endOf = await startOf(session, topic, partitions, "latest");
  const ranges = partitions.map((partition) => {
    cursor.of(partition).add(0, firstOf(partition));
    return { partition, start: cursor.of(partition).offset, end: endOf(partition) };
  });
  if (key !== undefined)
    return { ranges, key: Buffer.from(key), matches: (source) => source.group === group };
  if (deadLetter === undefined) return { ranges, key: undefined, matches: null };
  const { partition, offset } = deadLetter;
  const letter = await readRecord(session, topic, deadLetter, decode, "read_committed");
  const own = letter && sourceOf(letter);
  if (letter === null || own?.group !== group)
    throw new Problem(
      "not-found",
      `${topic.name}/${partition} has no dead letter of group "${group}" at offset ${offset}. Use its position in the dead-letter topic.`,
    );
  const { start, end } = elementAt(ranges, partition);
  const near = {
    start: Math.max(start, offset - repeatDistanceMax),
    end: Math.min(end, offset + repeatDistanceMax),
  };
  return {
    ranges: [{ partition, ...near }],
    key: letter.key === null ? undefined : new Uint8Array(letter.key),
    matches: (source) => Bun.deepEquals(source, own),
  };
}
