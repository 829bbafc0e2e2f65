// Sends the dead letters of a share group back to the partitions that they came from, as new records.
// The committed offsets of the consumer group GROUP.redrive record how far that has got, so a failure can
// repeat a record but not skip one.

import { checkResult, describeConfigs, describeShareProgress } from "../../../admin/admin.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, partitionIndex } from "../../../base/ids.ts";
import { NameMap, NameSet } from "../../../base/name_map.ts";
import { DeadLetterHeader } from "../../../contracts/log/share.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import type { Isolation } from "../../../wire/markers.ts";
import { buildBatch, type StoredRecord } from "../../../wire/records.ts";
import { chargedRecordsOf } from "../page.ts";
import { Poll } from "../poll.ts";
import { startOf } from "../positions.ts";
import { Problem, shuttingDown } from "../problems.ts";
import { partitionOf, type Session } from "../session.ts";
import { awaitCoordinator, commitOffsets, fetchStableOffsets } from "./requests.ts";

export interface RedriveResult {
  /** Records that were appended to their topic. */
  sent: number;
  /** Dead letters whose record was aborted, or is no longer in its topic and has no usable copy. */
  missing: number;
  /** Dead letters of any group that are left. */
  remaining: number;
}

const topicConfig = "errors.deadletterqueue.topic.name";
const pageBytes = 1024 * 1024;
const pageRecords = 100;
const decoder = new TextDecoder();

type Decode = ReturnType<typeof chargedRecordsOf>;

/**
 * Examines up to `lettersMax` dead letters, and no more than existed when it started. It appends only to
 * `topics`, which may be empty if the group has state for exactly one topic.
 */
export async function redrive(
  session: Session,
  group: string,
  lettersMax: number,
  topics: readonly string[],
  signal: AbortSignal,
): Promise<RedriveResult> {
  await awaitCoordinator(session, group);
  const progress = await describeShareProgress(session, group);
  if (progress === null)
    throw session.errorOf(ErrorCode.GROUP_ID_NOT_FOUND, `group ${group}`, null);
  // Any worker can add a topic that it may read to the group's state.
  const sources = new NameSet(topics.length > 0 ? topics : progress.map(({ topic }) => topic));
  if (topics.length === 0 && sources.size !== 1)
    throw new Problem(
      "rejected",
      `group "${group}" has state for ${sources.size === 0 ? "no topic" : `the topics ${[...sources].join(", ")}`}. Name those that may get records back, with "topics" or --topic.`,
    );
  const name = (await describeConfigs(session, { group })).find(
    (each) => each.name === topicConfig,
  )?.value;
  if (!name)
    throw new Problem("rejected", `group "${group}" has no dead-letter topic. Set ${topicConfig}.`);
  const topic = session.topic(name);
  session.authorize("Read", "Topic", name);
  const cursor = `${group}.redrive`;
  session.authorize("Read", "Group", cursor);
  await awaitCoordinator(session, cursor);
  const partitions = Array.from(topic.slots, (_, index) => partitionIndex(index));
  const committed = await fetchStableOffsets(session, cursor, topic, partitions);
  const [firstOf, endOf] = [
    await startOf(session, topic, partitions, "earliest"),
    await startOf(session, topic, partitions, "latest"),
  ];
  const positions = new NameMap(
    partitions.map((each) => [each, Math.max(committed.get(each) ?? 0, firstOf(each))]),
  );
  const backlog = (): number =>
    partitions.reduce(
      (sum, each) => sum + Math.max(0, endOf(each) - (positions.get(each) ?? 0)),
      0,
    );
  const result = { sent: 0, missing: 0, remaining: 0 };
  const [lettersOf, originalsOf] = [chargedRecordsOf(session), chargedRecordsOf(session)];
  const poll = new Poll(session, topic, positions, pageBytes, true);
  try {
    for (let left = Math.min(lettersMax, backlog()); left > 0; ) {
      const letters = lettersOf(await poll.next(Math.min(left, pageRecords), 0));
      if (letters.length === 0) break;
      left -= letters.length;
      let doneCount = 0;
      try {
        for (const [, letter] of letters) {
          if (signal.aborted) throw shuttingDown();
          session.checkAccess();
          const source = sourceOf(letter);
          if (source.group === group) {
            const isSent = await sendBack(session, letter, source, sources, originalsOf);
            result[isSent ? "sent" : "missing"] += 1;
          }
          doneCount += 1;
        }
      } finally {
        for (const [partition, { offset }] of letters.slice(doneCount).reverse())
          positions.set(partitionIndex(partition), offset);
        const offsets = Array.from(positions, ([partition, offset]) => ({ partition, offset }));
        const errorCode = await commitOffsets(session, cursor, { id: "", epoch: none }, [
          [topic, offsets],
        ]);
        checkResult(session, { errorCode }, `group ${cursor}`);
      }
    }
  } finally {
    poll.stop();
  }
  return { ...result, remaining: backlog() };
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

/** Prefers the original, because a dead letter lacks its headers. Returns false if there is no record. */
async function sendBack(
  session: Session,
  letter: StoredRecord,
  source: ReturnType<typeof sourceOf>,
  allowed: ReadonlySet<string>,
  decode: Decode,
): Promise<boolean> {
  const topic = session.findTopic(source.topic);
  if (topic?.slots[source.partition] === undefined || source.offset < 0) return false;
  // A topic that was created again has other records. A mirror has the same ones under another ID.
  const cluster = `${session.gateway.clusterId()}/`;
  if (source.origin.startsWith(cluster) && source.origin !== cluster + topic.id) return false;
  // Anyone who can write a dead letter could otherwise name a topic that only the caller may write.
  if (!allowed.has(topic.name))
    throw new Problem(
      "rejected",
      `the dead letter at offset ${letter.offset} is from "${topic.name}", which is not a topic of this redrive. Add it with "topics" or --topic, or skip the letter with "pyralog group reset ${source.group}.redrive".`,
    );
  // In a compacted topic, a record that is gone has a newer value, which the copy would overwrite.
  const canUseCopy =
    !topic.compacts &&
    (letter.key !== null || letter.value !== null) &&
    !letter.headers.some(({ key }) => key === DeadLetterHeader.uncommitted);
  const copy = canUseCopy ? { key: letter.key, value: letter.value } : null;
  const original = await readCommitted(session, topic, source, decode);
  const record = original === "gone" ? copy : original;
  if (record === null) return false;
  const batch = buildBatch([{ ...record, timestamp: Date.now() }]);
  await session.produce(topic, partitionOf(topic, source.partition), batch, -1);
  return true;
}

/** Returns null if the record was aborted. Fails while an open transaction hides the outcome. */
async function readCommitted(
  session: Session,
  topic: Topic,
  source: ReturnType<typeof sourceOf>,
  decode: Decode,
) {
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
  { partition, offset }: ReturnType<typeof sourceOf>,
  decode: Decode,
  isolation: Isolation,
) {
  const poll = new Poll(
    session,
    topic,
    new NameMap([[partitionOf(topic, partition), offset]]),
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
