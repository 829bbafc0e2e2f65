// CountDeadJobs. The offsets of a dead-letter topic do not give the count, because queues can share the topic,
// and a client can write to it. So a node reads each letter once, and remembers whose it is.

import type {
  CountDeadJobsRequest as Request,
  CountDeadJobsResponse as Response,
} from "../../../../proto/kafka/1075_count_dead_jobs.ts";
import { RedriveProgress } from "../../../admin/admin.ts";
import { countLeading, elementAt } from "../../../base/arrays.ts";
import { markOf } from "../../../contracts/operations/offset_marks.ts";
import type { OffsetRange } from "../../../contracts/operations/search.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { Problem } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { asNode, awaitLetters, LetterLog } from "./letter_log.ts";
import { RedriveCursor } from "./redrive_cursor.ts";

type Count = Response["counts"][number];

/** A request reads for this long, and the next one continues. */
const readMsMax = 1000;
/** Bounds the memory of all indexes, at about 20 bytes for each. An owner and an index count as several. */
const runsMax = 500_000;
const ownerRuns = 50;
const unknown: Count = { count: 0, unread: -1 };

/** By topic ID, mark and partition. The first is the one that was used least recently. */
const indexes = new Map<string, LetterIndex>();
let runCount = 0;

export function countDeadJobs(session: Session, request: Request): Promise<Partial<Response>> {
  const deadline = performance.now() + readMsMax;
  return asNode(session, async (node) => {
    const counts: Count[] = [];
    for (const queue of request.queues)
      try {
        const name = session.gateway.shareRulesOf(queue.groupId).deadLetterTopic;
        const isVisible =
          session.isAllowed("Describe", "Group", queue.groupId) &&
          session.isAllowed("Describe", "Topic", queue.topic ?? name);
        const count = () => countQueue(node, queue, name, deadline);
        counts.push(isVisible ? await node.retainDuring(count) : unknown);
        await node.nextSlice();
      } catch (error) {
        if (!(error instanceof Problem)) throw error;
        counts.push(unknown);
      }
    return { counts };
  });
}

async function countQueue(
  node: Session,
  { groupId, topic: source, logs }: Request["queues"][number],
  name: string,
  deadline: number,
): Promise<Count> {
  if (logs.length === 0) await awaitLetters(node, groupId);
  const topic = node.findTopic(name);
  if (topic === undefined) return { count: 0, unread: 0 };
  const cursor = new RedriveCursor(node, groupId, topic);
  const log = new LetterLog(node, topic, (partition) => cursor.of(partition));
  if (logs.length === 0) await cursor.load();
  const given = logs.filter(({ partition }) => topic.slots[partition] !== undefined);
  for (const each of given) cursor.of(each.partition).addCommit(each);
  let count = 0;
  let unread = 0;
  for (const range of logs.length === 0 ? await log.findRanges([]) : given) {
    const pending = log.pendingIn(range);
    const [first] = pending;
    if (first === undefined) continue;
    const index = indexOf(topic, range.partition, first.start);
    await index.extend(node, topic, range, deadline);
    for (const { start, end } of pending) {
      count += index.count(groupId, source, start, end);
      unread += Math.max(0, end - Math.max(start, index.end));
    }
  }
  return { count, unread };
}

/** Returns an index that starts at or before `start`. */
function indexOf(topic: Topic, partition: number, start: number): LetterIndex {
  // Offsets are used again after a loss, which changes the mark.
  const key = `${topic.id} ${markOf(topic)} ${partition}`;
  const known = indexes.get(key);
  const isUsable = known !== undefined && known.start <= start;
  if (!isUsable) known?.drop();
  indexes.delete(key);
  for (const [other, index] of indexes) {
    if (runCount < runsMax / 2) break;
    index.drop();
    indexes.delete(other);
  }
  const index = isUsable ? known : new LetterIndex(start);
  indexes.set(key, index);
  return index;
}

/** The offsets of one group's letters from one topic, as runs. */
class Owner {
  readonly #starts: number[] = [];
  /** How many offsets are in each run and the earlier ones. */
  readonly #totals: number[] = [];
  #end = -1;

  /** Returns whether the offset starts a run. */
  add(offset: number): boolean {
    const total = (this.#totals.at(-1) ?? 0) + 1;
    const isNew = offset !== this.#end;
    if (isNew) this.#starts.push(offset);
    this.#totals[this.#starts.length - 1] = total;
    this.#end = offset + 1;
    return isNew;
  }

  countBelow(end: number): number {
    const starts = this.#starts;
    const last = countLeading(starts.length, (i) => elementAt(starts, i) < end) - 1;
    if (last < 0) return 0;
    const before = last === 0 ? 0 : elementAt(this.#totals, last - 1);
    return Math.min(elementAt(this.#totals, last), before + end - elementAt(starts, last));
  }
}

/** The owners of the letters [start, end) of one partition. */
class LetterIndex {
  readonly start: number;
  end: number;
  /** By group and topic. */
  readonly #owners = new Map<string, Map<string, Owner>>();
  #runCount = 0;
  #isDropped = false;
  #reading: Promise<unknown> = Promise.resolve();

  constructor(start: number) {
    this.start = start;
    this.end = start;
    this.#charge(ownerRuns);
  }

  /** `topic` is that of the jobs, or null for any. */
  count(group: string, topic: string | null, start: number, end: number): number {
    let count = 0;
    for (const [name, owner] of this.#owners.get(group) ?? [])
      if (name === (topic ?? name)) count += owner.countBelow(end) - owner.countBelow(start);
    return count;
  }

  /** Reads toward the end of the log's `range`, after the requests that are reading already. */
  extend(node: Session, topic: Topic, range: OffsetRange, deadline: number): Promise<unknown> {
    if (this.end >= range.end) return Promise.resolve();
    return (this.#reading = this.#reading.then(() => this.#read(node, topic, range, deadline)));
  }

  async #read(node: Session, topic: Topic, range: OffsetRange, deadline: number): Promise<void> {
    const mustStop = (): boolean => performance.now() >= deadline || runCount >= runsMax;
    if (mustStop()) return;
    const log = new LetterLog(node, topic, () => new RedriveProgress());
    const unread = { ...range, start: this.end };
    try {
      for await (const { letters, next } of log.read(unread, { waitMs: readMsMax })) {
        for (const { record, source } of letters) {
          const topics = this.#owners.getOrInsertComputed(source.group, () => new Map());
          if (!topics.has(source.topic))
            this.#charge(ownerRuns + (source.group.length + source.topic.length) / 10);
          const owner = topics.getOrInsertComputed(source.topic, () => new Owner());
          if (owner.add(record.offset)) this.#charge(1);
        }
        this.end = next;
        if (mustStop()) return;
      }
    } catch (error) {
      // The response reports the rest as unread.
      if (!(error instanceof Problem)) throw error;
    }
  }

  #charge(count: number): void {
    if (this.#isDropped) return;
    this.#runCount += count;
    runCount += count;
  }

  /** A request that has the index can still use it. */
  drop(): void {
    this.#charge(-this.#runCount);
    this.#isDropped = true;
  }
}
