// AlterDeadJobs: sends dead jobs back to the partitions that they came from, or deletes them (ADR 436).
//
// The coordinator of GROUP.redrive decides, for one request of a group at a time. A deletion is one save. A
// redrive takes three steps, because its appends go to other leaders, and can outlast this coordinator:
//
// 1. It saves a *claim* on its letters. No coordinator deletes a claimed letter.
// 2. It appends their jobs. Each has an idempotency key, so a later redrive can repeat this step.
// 3. It saves the letters as handled. A letter keeps its claim only if its append may still succeed.

import type {
  AlterDeadJobsRequest as Request,
  AlterDeadJobsResponse as Response,
} from "../../../../proto/kafka/1074_alter_dead_jobs.ts";
import { describeShareProgress, type RedriveProgress, requireQueue } from "../../../admin/admin.ts";
import { QueueConfig, redriveGroupSuffix } from "../../../contracts/log/share.ts";
import { release11Level } from "../../../contracts/operations/features.ts";
import type { OffsetRange } from "../../../contracts/operations/search.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { Problem } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import {
  asNode,
  awaitLetters,
  copyOf,
  type Letter,
  LetterLog,
  pageBytes,
  sizeOf,
} from "./letter_log.ts";
import { RedriveCursor } from "./redrive_cursor.ts";
import { Originals } from "./redrive_originals.ts";
import { type Outcome, RedriveSender } from "./redrive_sender.ts";
import { select, type Selection, validateSelection } from "./selection.ts";

/** A letter to handle, and the offsets before it that have no dead job of the group. */
interface Chosen {
  readonly letter: Letter;
  readonly start: number;
  readonly end: number;
}

interface Choice {
  readonly chosen: readonly Chosen[];
  readonly count: number;
  readonly inDoubt: number;
  readonly rest: readonly OffsetRange[];
}

/** A request searches for this long, and then sends for this long. Its caller continues with the rest. */
const stepMsMax = 5000;
/** How many originals are read together. */
const sendCount = 100;
/** One more run takes at most this many characters, with the prefix. */
const entryCharsMax = 32;

/** By group: the end of this node's last request. */
const requests = new Map<string, Promise<unknown>>();

export async function alterDeadJobs(
  session: Session,
  request: Request,
): Promise<Partial<Response>> {
  const { groupId } = request;
  const result = (requests.get(groupId) ?? Promise.resolve()).then(() => alter(session, request));
  const ended = result.catch(() => {});
  requests.set(groupId, ended);
  await ended;
  if (requests.get(groupId) === ended) requests.delete(groupId);
  return result;
}

async function alter(session: Session, request: Request): Promise<Partial<Response>> {
  const { groupId, deletes, dryRun } = request;
  // A node of an earlier release serves redrives itself, and knows no claims.
  const isDecider = session.gateway.featureLevel >= release11Level;
  if (deletes && !isDecider)
    throw new Problem(
      "rejected",
      `deleting dead jobs needs feature level ${release11Level}. Run "pyralog cluster upgrade finalize".`,
    );
  session.authorize("Read", "Group", groupId + redriveGroupSuffix);
  await requireQueue(session, groupId);
  const sources = await findSources(session, request);
  const name = findTopicName(session, request);
  if (request.ranges.length === 0) await asNode(session, (node) => awaitLetters(node, groupId));
  const topic = openTopic(session, name);
  const cursor = new RedriveCursor(session, groupId, topic);
  if (isDecider) cursor.fence();
  await cursor.load();
  const log = new LetterLog(session, topic, (partition) => cursor.of(partition));
  const selection = await select(log, request);
  const { handledBefore, unknown } = selection;
  const isOwn = ({ source }: Letter): boolean =>
    sources.has(source.topic) || !(deletes || request.skipsOtherTopics);
  const matches = (letter: Letter): boolean => isOwn(letter) && selection.matches(letter);
  const choice = await choose(session, log, cursor, request, { ...selection, matches });
  let outcome: Partial<Response> = { count: choice.count, rest: choice.rest };
  if (deletes && !dryRun && choice.count > 0) {
    for (const { letter, start, end } of choice.chosen) cursor.of(letter.partition).add(start, end);
    await cursor.save();
  } else if (!dryRun && choice.count > 0)
    outcome = await sendBack(session, cursor, sources, choice, selection.ranges, isDecider);
  const rest = (outcome.rest ?? []).filter((range) => log.pendingIn(range).length > 0);
  const restCount = rest
    .flatMap((range) => log.pendingIn(range))
    .reduce((sum, { start, end }) => sum + end - start, 0);
  return { ...outcome, inDoubt: choice.inDoubt, handledBefore, unknown, rest, restCount };
}

/** Returns the topics whose jobs may change. */
async function findSources(session: Session, request: Request): Promise<ReadonlySet<string>> {
  const { groupId, topics } = request;
  const progress = topics.length > 0 ? [] : await describeShareProgress(session, groupId);
  const sources = new Set([...topics, ...(progress ?? []).map(({ topic }) => topic)]);
  // Any worker can add a topic that it may read to the group's state.
  if (topics.length === 0 && sources.size !== 1)
    throw new Problem(
      "rejected",
      `group "${groupId}" has state for ${sources.size === 0 ? "no topic" : `the topics ${[...sources].join(", ")}`}. Name the topic of its jobs, with "topic" or --topic.`,
    );
  // A redrive checks each topic when it reads a job from that.
  if (request.deletes) for (const name of sources) session.authorize("Read", "Topic", name);
  return sources;
}

function findTopicName(session: Session, request: Request): string {
  const { deadLetterTopic, copiesRecords } = session.gateway.shareRulesOf(request.groupId);
  if (deadLetterTopic === "")
    throw new Problem(
      "rejected",
      `group "${request.groupId}" has no dead-letter topic. Set ${QueueConfig.deadLetterTopic}.`,
    );
  validateSelection(request, copiesRecords);
  return deadLetterTopic;
}

function openTopic(session: Session, name: string): Topic {
  const topic = session.topic(name);
  session.authorize("Read", "Topic", name);
  // The mirror would overwrite the saved progress.
  if (topic.isMirrored)
    throw new Problem("rejected", `"${name}" is a mirror. Use the source cluster, or promote it.`);
  return topic;
}

/** Finds the letters for one request: as many as its limit, its memory and the stored progress allow. */
async function choose(
  session: Session,
  log: LetterLog,
  cursor: RedriveCursor,
  { groupId, deletes, dryRun, limit }: Request,
  { ranges, key, matches }: Selection,
): Promise<Choice> {
  const deadline = performance.now() + stepMsMax;
  const chosen: Chosen[] = [];
  let count = 0;
  let inDoubt = 0;
  let bytes = 0;
  session.retain(2 * pageBytes);
  for (const [i, range] of ranges.entries()) {
    const progress = cursor.of(range.partition);
    const room = new Room(progress, session.gateway.offsetMetadataCharsMax, !deletes);
    const endAt = (start: number): Choice => {
      return { chosen, count, inDoubt, rest: [{ ...range, start }, ...ranges.slice(i + 1)] };
    };
    let start = range.start;
    for await (const { letters, next } of log.read(range, { key })) {
      for (const letter of letters.filter(({ source }) => source.group === groupId)) {
        const { offset } = letter.record;
        // A read by key does not show what it passes over.
        const run = { start: key === undefined ? start : offset, end: offset + 1 };
        start = run.end;
        if (!matches(letter)) continue;
        if (deletes && progress.isClaimed(offset)) inDoubt += 1;
        else if (dryRun) count += 1;
        else if (room.take(run.start, run.end)) {
          count = chosen.push({ letter: deletes ? withoutJob(letter) : copyOf(letter), ...run });
          bytes += deletes ? 0 : sizeOf(letter);
          if (count === limit || bytes >= pageBytes) return endAt(run.end);
        } else if (count > 0) return endAt(run.start);
        else throw tooScattered(log.topic, range.partition);
      }
      if (performance.now() >= deadline) return endAt(next);
    }
  }
  return { chosen, count, inDoubt, rest: [] };
}

/** Whether the metadata of a partition's commit has room for more letters, as handled ones and as claims. */
class Room {
  readonly #handled: RedriveProgress;
  readonly #claimed: RedriveProgress | null;
  readonly #charsMax: number;
  /** At most this many characters are free. Measuring them takes a pass over all runs. */
  #freeChars = 0;

  constructor(progress: RedriveProgress, charsMax: number, claims: boolean) {
    this.#handled = progress.copy();
    this.#claimed = claims ? progress.copy() : null;
    this.#charsMax = charsMax;
  }

  take(start: number, end: number): boolean {
    this.#handled.add(start, end);
    this.#claimed?.claim(start, end);
    this.#freeChars -= entryCharsMax;
    if (this.#freeChars >= entryCharsMax) return true;
    const chars = Math.max(this.#handled.metadata.length, this.#claimed?.metadata.length ?? 0);
    this.#freeChars = this.#charsMax - chars;
    // The oldest letters can still be claimed when the list is full, and handling them shortens it.
    const isOldest = end <= this.#handled.offset;
    return this.#freeChars >= (isOldest ? 0 : entryCharsMax);
  }
}

function tooScattered(topic: Topic, partition: number): Problem {
  return new Problem(
    "rejected",
    `too many dead letters of ${topic.name}/${partition} were sent back or deleted singly. Redrive, delete or trim the older ones first, or raise offset.metadata.max.bytes.`,
  );
}

function withoutJob(letter: Letter): Letter {
  return { ...letter, record: { ...letter.record, key: null, value: null, headers: [] } };
}

async function sendBack(
  session: Session,
  cursor: RedriveCursor,
  sources: ReadonlySet<string>,
  { chosen, rest }: Choice,
  ranges: readonly OffsetRange[],
  claims: boolean,
): Promise<Partial<Response>> {
  const partitions = Map.groupBy(chosen, ({ letter }) => letter.partition);
  const before = new Map(partitions.keys().map((each) => [each, cursor.of(each).copy()]));
  if (claims) {
    for (const { letter, start, end } of chosen) cursor.of(letter.partition).claim(start, end);
    await cursor.save();
  }
  const outcomes = new Map<Chosen, Outcome>();
  try {
    await send(session, sources, chosen, outcomes);
  } finally {
    for (const [partition, progress] of before) {
      const own = partitions.get(partition) ?? [];
      const charsMax = session.gateway.offsetMetadataCharsMax;
      for (const each of own) {
        const outcome = outcomes.get(each);
        if (outcome === "in-doubt" && claims) progress.claim(each.start, each.end);
        else if (outcome !== undefined && outcome !== "in-doubt")
          progress.add(each.start, each.end);
      }
      // Scattered failures can make the list too long. All claims then stay, for the next redrive.
      if (progress.metadata.length <= charsMax) cursor.replace(partition, progress);
    }
    await cursor.save();
  }
  const countOf = (wanted: Outcome): number =>
    outcomes
      .values()
      .filter((each) => each === wanted)
      .toArray().length;
  const withoutHeaders = countOf("withoutHeaders");
  const unsent = chosen[outcomes.size];
  return {
    count: outcomes.size,
    sent: countOf("sent") + withoutHeaders,
    withoutHeaders,
    superseded: countOf("superseded"),
    missing: countOf("missing"),
    rest: unsent === undefined ? rest : rangesFrom(ranges, unsent),
  };
}

/** Unless it fails, the letters that get an outcome are the first ones, and there is at least one. */
async function send(
  session: Session,
  sources: ReadonlySet<string>,
  chosen: readonly Chosen[],
  outcomes: Map<Chosen, Outcome>,
): Promise<void> {
  const deadline = performance.now() + stepMsMax;
  const originals = new Originals(session, sources);
  const sender = new RedriveSender(session, sources, originals);
  try {
    for (const [i, each] of chosen.entries()) {
      if (i > 0 && performance.now() >= deadline) return;
      if (i % sendCount === 0) {
        await sender.flush();
        await originals.load(chosen.slice(i, i + sendCount).map(({ letter }) => letter.source));
      }
      await sender.add(each.letter, (outcome) => outcomes.set(each, outcome));
    }
  } finally {
    await sender.flush();
  }
}

function rangesFrom(ranges: readonly OffsetRange[], { letter, start }: Chosen): OffsetRange[] {
  return ranges
    .filter(({ partition }) => partition >= letter.partition)
    .map((range) => (range.partition === letter.partition ? { ...range, start } : range));
}
