// Sends the dead letters of a share group back to the partitions that they came from, as new records.
// A `RedriveCursor` records which ones it has examined. Each append has an
// idempotency key from the original's offset, which covers a failure before the commit, concurrent
// redrives, and a dead letter that was written twice.

import { describeConfigs, describeShareProgress } from "../../admin/admin.ts";
import { elementAt } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  fixedPartitionSequence,
  offset as offsetOf,
  type PartitionIndex,
  partitionIndex,
} from "../../base/ids.ts";
import { DeadLetterHeader, QueueConfig, isDeadLetterHeader } from "../../contracts/log/share.ts";
import type { OffsetRange } from "../../contracts/operations/search.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import type { Isolation } from "../../wire/markers.ts";
import { partitionOfKey } from "../../wire/murmur2.ts";
import { buildBatch, type StoredRecord } from "../../wire/records.ts";
import { RedriveCursor } from "./redrive_cursor.ts";
import { Search } from "./search.ts";
import { idempotencyOf } from "../gateway/conditions.ts";
import { Poll } from "../gateway/poll.ts";
import { startOf } from "../gateway/positions.ts";
import { partitionOf, Problem, shuttingDown } from "../gateway/problems.ts";
import type { Session } from "../gateway/session.ts";
import { awaitCoordinator } from "../gateway/groups/requests.ts";
import { gatewayElementBytes } from "../../limits/limits.ts";
import { type Page, type PageRecord, recordsOf } from "../../record_codec/record_codec.ts";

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
/** Only a change of leader or remote storage makes a page wait. */
const pageWaitMs = 10_000;
/** How often an append to a compacted partition may lose the race against its producers. */
const attemptsMax = 50;
/** A failover can write a dead letter twice. Selecting one also selects a repeat this close to it. */
const repeatDistanceMax = 10_000;
const decoder = new TextDecoder();

type Source = ReturnType<typeof sourceOf>;
type Decode = ReturnType<typeof chargedRecordsOf>;
type Outcome = Exclude<keyof RedriveResult, "remaining">;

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

/** Examines no dead letter that is newer than its start. */
export async function redrive(
  session: Session,
  group: string,
  request: RedriveRequest,
  signal: AbortSignal,
): Promise<RedriveResult> {
  const { topics = [], maxRecords = 1000 } = request;
  if (request.key !== undefined && request.deadLetter !== undefined)
    throw new Problem("validation", "key and deadLetter exclude each other. Send one of them.");
  await awaitCoordinator(session, group);
  const progress = await describeShareProgress(session, group);
  if (progress === null)
    throw session.errorOf(ErrorCode.GROUP_ID_NOT_FOUND, `group ${group}`, null);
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
  const [lettersOf, originalsOf] = [chargedRecordsOf(session), chargedRecordsOf(session)];
  const { ranges, key, matches } = await select(session, group, topic, cursor, request, lettersOf);
  const result = { sent: 0, withoutHeaders: 0, superseded: 0, missing: 0, remaining: 0 };
  const { deadLetter } = request;
  if (deadLetter !== undefined && cursor.of(deadLetter.partition).has(deadLetter.offset))
    return { ...result, superseded: 1 };

  let left = maxRecords;
  const examine = async (partition: number, letter: StoredRecord): Promise<void> => {
    const source = sourceOf(letter);
    const examined = cursor.of(partition);
    if (examined.has(letter.offset) || matches?.(source) === false) return;
    if (left === 0) return void (result.remaining += 1);
    if (signal.aborted) throw shuttingDown();
    session.checkAccess();
    if (matches !== null) cursor.checkRoom(partition);
    if (source.group === group) {
      const outcome = await sendBack(session, letter, source, sources, originalsOf, signal);
      result[outcome] += 1;
      if (outcome === "withoutHeaders") result.sent += 1;
    }
    examined.add(matches === null ? 0 : letter.offset, letter.offset + 1);
    left -= 1;
  };
  const ends = new Map(ranges.map(({ partition, end }) => [partition, end]));
  const positions = new Map(ranges.map((each) => [partitionIndex(each.partition), each.start]));
  const isUnread = ({ partition, end }: OffsetRange): boolean =>
    (positions.get(partitionIndex(partition)) ?? end) < end;
  const poll = new Poll(session, topic, positions, pageBytes, true, undefined, key);
  try {
    // A selection reads on, to count what it leaves.
    while (ranges.some(isUnread) && (left > 0 || matches !== null)) {
      if (signal.aborted) throw shuttingDown();
      const [before, leftBefore] = [sumOf(positions.values()), left];
      const letters = lettersOf(await poll.next(pageRecords, pageWaitMs));
      if (sumOf(positions.values()) === before)
        throw new Problem("busy", `"${name}" cannot be read now. Repeat the redrive.`, {
          retryable: true,
        });
      try {
        for (const [partition, letter] of letters)
          if (letter.offset < (ends.get(partition) ?? 0)) await examine(partition, letter);
        // Some offsets have no record.
        if (matches === null && result.remaining === 0)
          for (const [partition, at] of positions)
            cursor.of(partition).add(0, Math.min(at, ends.get(partition) ?? 0));
      } finally {
        if (matches === null || left < leftBefore) await cursor.save();
      }
    }
  } finally {
    poll.stop();
  }
  if (matches !== null) return result;
  const counts = ranges.map(({ partition, end }) => cursor.of(partition).countBelow(end));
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
  const letter = await readOriginal(session, topic, deadLetter, decode, "read_committed");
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

function sourceOf({ headers }: StoredRecord) {
  const text = (name: string): string =>
    decoder.decode(headers.find(({ key }) => key === name)?.value ?? undefined);
  const number = (name: string): number =>
    /^\d{1,15}$/.test(text(name)) ? Number(text(name)) : -1;
  return {
    group: text(DeadLetterHeader.group),
    topic: text(DeadLetterHeader.topic),
    origin: text(DeadLetterHeader.origin),
    partition: number(DeadLetterHeader.partition),
    offset: number(DeadLetterHeader.offset),
  };
}

/** Prefers the original, because a dead letter may lack some of it. */
async function sendBack(
  session: Session,
  letter: StoredRecord,
  source: Source,
  allowed: ReadonlySet<string>,
  decode: Decode,
  signal: AbortSignal,
): Promise<Outcome> {
  const topic = session.findTopic(source.topic);
  if (topic?.slots[source.partition] === undefined || source.offset < 0) return "missing";
  // A topic that was created again has other records. A mirror has the same ones under another ID.
  const cluster = `${session.gateway.clusterId()}/`;
  if (source.origin.startsWith(cluster) && source.origin !== cluster + topic.id) return "missing";
  // Anyone who can write a dead letter could otherwise name a topic that only the caller may write.
  if (!allowed.has(topic.name))
    throw new Problem(
      "rejected",
      `the dead letter at offset ${letter.offset} is from "${topic.name}", which is not a topic of this redrive. Add it with "topics" or --topic, or skip the letter with "pyralog group reset ${source.group}.redrive".`,
    );
  // In a compacted topic, a record that is gone has a newer value, which the copy would overwrite.
  const hasHeader = (name: string): boolean => letter.headers.some(({ key }) => key === name);
  const canUseCopy =
    !topic.compacts &&
    (letter.key !== null || letter.value !== null) &&
    !hasHeader(DeadLetterHeader.uncommitted);
  const headers = letter.headers.filter((header) => !isDeadLetterHeader(header));
  const copy = canUseCopy ? { key: letter.key, value: letter.value, headers } : null;
  const original = await readCommitted(session, topic, source, decode);
  const record = original === "gone" ? copy : original;
  if (record === null) return "missing";
  // A record can be older than the config that gives its key one partition.
  const partition = partitionOf(
    topic,
    topic.isKeyed && !topic.compacts && record.key !== null
      ? partitionOfKey(record.key, topic.slots.length)
      : source.partition,
  );
  const id =
    partition === source.partition ? `${source.offset}` : `${source.partition}:${source.offset}`;
  const { producerId } = idempotencyOf(`redrive ${source.group}`, id, []);
  const producer = { producerId, producerEpoch: 0, baseSequence: fixedPartitionSequence };
  const batch = buildBatch([{ ...record, timestamp: Date.now() }], producer);
  const isNew =
    topic.compacts && record.key !== null
      ? await appendIfLatest(
          session,
          topic,
          partition,
          batch,
          { key: record.key, offset: source.offset },
          signal,
        )
      : await appendOnce(session, topic, partition, batch);
  if (!isNew) return "superseded";
  return record === copy && hasHeader(DeadLetterHeader.headersDropped) ? "withoutHeaders" : "sent";
}

/** Returns false if the partition already had the batch. */
async function appendOnce(
  session: Session,
  topic: Topic,
  partition: PartitionIndex,
  batch: Uint8Array,
): Promise<boolean> {
  const endOf = await startOf(session, topic, [partition], "latest", "read_uncommitted");
  return (await session.produce(topic, partition, batch, -1)).baseOffset >= endOf(partition);
}

/** Returns false if the original's key has a later record. Appends only where the search for one ended. */
async function appendIfLatest(
  session: Session,
  topic: Topic,
  partition: PartitionIndex,
  batch: Uint8Array,
  original: { readonly key: Uint8Array; readonly offset: number },
  signal: AbortSignal,
): Promise<boolean> {
  const where = `partition ${partition} of the compacted topic "${topic.name}"`;
  const filter = { key: new Uint8Array(original.key) };
  const formats = { keyFormat: "base64", valueFormat: "base64" } as const;
  const options = { filter, formats, isolation: "read_committed", order: "any", limit: 1 } as const;
  for (let start = original.offset + 1, attempt = 0; attempt < attemptsMax; attempt += 1) {
    const end = (await startOf(session, topic, [partition], "latest", options.isolation))(
      partition,
    );
    const search = new Search(session, topic, [{ partition, start, end }], options);
    await search.run(Infinity, signal);
    if (search.parts.length > 0) return false;
    if (signal.aborted) throw shuttingDown();
    if (search.failed > 0)
      throw new Problem(
        "rejected",
        `${where} cannot be searched for newer values: ${search.failure}`,
      );
    start = search.ranges[0]?.start ?? end;
    if (start < end) continue;
    try {
      return (await session.produce(topic, partition, batch, -1, offsetOf(end))).baseOffset === end;
    } catch (error) {
      if (!(error instanceof Problem && error.slug === "offset-mismatch")) throw error;
    }
  }
  throw new Problem(
    "rejected",
    `${where} keeps changing or has an open transaction, so a redrive could overwrite a newer value. Pause its producers and retry.`,
  );
}

/** Returns null if the record was aborted. Fails while an open transaction hides the outcome. */
async function readCommitted(session: Session, topic: Topic, source: Source, decode: Decode) {
  const read = (isolation: Isolation) => readOriginal(session, topic, source, decode, isolation);
  const record = await read("read_committed");
  if (record !== null) return record;
  if ((await read("read_uncommitted")) === null) return "gone";
  const { partition, offset } = source;
  const lastStableOf = await startOf(session, topic, [partition], "latest", "read_committed");
  if (offset >= lastStableOf(partition))
    throw new Problem(
      "rejected",
      `offset ${offset} of partition ${partition} of "${topic.name}" is in or after an open transaction. Retry when that has ended; see "pyralog txn list".`,
    );
  // The transaction may have committed since the first read.
  return read("read_committed");
}

async function readOriginal(
  session: Session,
  topic: Topic,
  { partition, offset }: Pick<Source, "partition" | "offset">,
  decode: Decode,
  isolation: Isolation,
) {
  const poll = new Poll(
    session,
    topic,
    new Map([[partitionOf(topic, partition), offset]]),
    1,
    true,
    isolation,
  );
  try {
    const [[, record] = []] = decode(await poll.next(1, 0));
    return record?.offset === offset ? record : null;
  } finally {
    poll.stop();
  }
}

/**
 * Returns a `recordsOf` for a request that keeps the records of one page at a time while it waits. The
 * request is charged for its largest page, and fails like `Session.retain`.
 */
export function chargedRecordsOf(session: Pick<Session, "retain">): (page: Page) => PageRecord[] {
  let retainedBytes = 0;
  return (page) => {
    const bytes = gatewayElementBytes * (page.count + page.headerCount) + page.size;
    if (bytes > retainedBytes) session.retain(bytes - retainedBytes);
    retainedBytes = Math.max(retainedBytes, bytes);
    return recordsOf({ parts: page.copyParts() });
  };
}
