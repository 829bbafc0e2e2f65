// DescribeDeadJobs: one page of a queue's dead jobs, from the oldest or from the newest.
//
// The caller needs Read on the queue's group and topic, as for its other jobs. The node reads the dead-letter
// topic itself, and returns only the letters of that group and topic.

import type {
  DescribeDeadJobsRequest as Request,
  DescribeDeadJobsResponse as Response,
} from "../../../../proto/kafka/1073_describe_dead_jobs.ts";
import { DeadLetterHeader, isDeadLetterHeader } from "../../../contracts/log/share.ts";
import type { OffsetRange } from "../../../contracts/operations/search.ts";
import { deadLetterMessageCharsMax } from "../../../limits/limits.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import { textOf } from "../../../wire/delayed_records.ts";
import { sentOptionsOf } from "../../../wire/job_options.ts";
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
import { select, type Selection, validateSelection } from "./selection.ts";

interface Page {
  readonly letters: readonly Letter[];
  readonly rest: readonly OffsetRange[];
}

/** A search that finds little responds after this time with what it has. */
const searchMsMax = 2000;
const windowMax = 4000;
/** What the newest letters of one partition may take, if many partitions share a page. */
const partitionBytesMin = 32 * 1024;
const encoder = new TextEncoder();

export async function describeDeadJobs(
  session: Session,
  request: Request,
): Promise<Partial<Response>> {
  const { gateway } = session;
  const { groupId, topic: sourceTopic, limit } = request;
  const { deadLetterTopic: name, copiesRecords } = gateway.shareRulesOf(groupId);
  if (name === "") return { dropsFailedJobs: true };
  validateSelection(request, copiesRecords);
  if (gateway.authorizer.isDenied(session.caller, "Read", "Topic", name))
    session.authorize("Read", "Topic", name);
  const { letters, rest } = await asNode(session, async (node): Promise<Page> => {
    if (request.ranges.length === 0) await awaitLetters(node, groupId);
    const topic = node.findTopic(name);
    if (topic === undefined) return { letters: [], rest: [] };
    const cursor = new RedriveCursor(node, groupId, topic);
    await cursor.load();
    const log = new LetterLog(node, topic, (partition) => cursor.of(partition));
    const selected = await select(log, request);
    const matches = (letter: Letter): boolean =>
      letter.source.group === groupId &&
      letter.source.topic === sourceTopic &&
      selected.matches(letter);
    node.retain(2 * pageBytes);
    const read = request.isNewestFirst ? readNewest : readOldest;
    const page = await read(log, { ...selected, matches }, limit);
    return { ...page, rest: page.rest.filter((range) => log.pendingIn(range).length > 0) };
  });
  return { jobs: letters.map(jobOf), rest };
}

async function readOldest(log: LetterLog, selection: Selection, limit: number): Promise<Page> {
  const { ranges, key, matches } = selection;
  const deadline = performance.now() + searchMsMax;
  const letters: Letter[] = [];
  let bytes = 0;
  for (const [i, range] of ranges.entries()) {
    const endAt = (start: number) => ({
      letters,
      rest: [{ ...range, start }, ...ranges.slice(i + 1)],
    });
    for await (const page of log.read(range, { key })) {
      for (const letter of page.letters.filter(matches)) {
        bytes += sizeOf(letter);
        if (letters.push(copyOf(letter)) === limit || bytes >= pageBytes)
          return endAt(letter.record.offset + 1);
      }
      if (performance.now() >= deadline) return endAt(page.next);
    }
  }
  return { letters, rest: [] };
}

/** Merges the partitions by the times of their letters. */
async function readNewest(log: LetterLog, selection: Selection, limit: number): Promise<Page> {
  const { ranges } = selection;
  const deadline = performance.now() + searchMsMax;
  const bytesMax = Math.max(partitionBytesMin, pageBytes / ranges.length);
  const tails = ranges.map((range) => new Tail(log, selection, range, limit, bytesMax));
  const letters: Letter[] = [];
  for (
    let bytes = 0, isFirst = true;
    letters.length < limit && bytes < pageBytes;
    isFirst = false
  ) {
    // A partition that has no candidate could have the next letter.
    const unknown = tails.filter((tail) => tail.needsRead);
    if (unknown.length > 0) {
      if (!isFirst && performance.now() >= deadline) break;
      for (const tail of unknown) await tail.read();
      continue;
    }
    let newest: Tail | undefined;
    for (const tail of tails) if (tail.time > (newest?.time ?? -Infinity)) newest = tail;
    const letter = newest?.letters.pop();
    if (letter === undefined) break;
    letters.push(letter);
    bytes += sizeOf(letter);
  }
  return { letters, rest: tails.map((tail) => tail.rest) };
}

/** The last selected letters of a range. A log is read forward, so it reads ever earlier windows. */
class Tail {
  /** Ascending. They are all the selected letters from `#readFrom` on that no page has yet. */
  letters: Letter[] = [];
  readonly #log: LetterLog;
  readonly #selection: Selection;
  readonly #range: OffsetRange;
  readonly #bytesMax: number;
  #readFrom: number;
  /** How many pending offsets the next read covers. */
  #window: number;

  constructor(
    log: LetterLog,
    selection: Selection,
    range: OffsetRange,
    limit: number,
    bytesMax: number,
  ) {
    this.#log = log;
    this.#selection = selection;
    this.#range = range;
    this.#bytesMax = bytesMax;
    this.#readFrom = range.end;
    this.#window = limit;
  }

  get needsRead(): boolean {
    return this.letters.length === 0 && this.#readFrom > this.#range.start;
  }

  get time(): number {
    return this.letters.at(-1)?.record.timestamp ?? -Infinity;
  }

  get rest(): OffsetRange {
    const last = this.letters.at(-1);
    return { ...this.#range, end: last === undefined ? this.#readFrom : last.record.offset + 1 };
  }

  async read(): Promise<void> {
    // A window whose letters are too large starts again with as many offsets as have fitted.
    for (let count = await this.#tryWindow(); count > 0; count = await this.#tryWindow())
      this.#window = count;
    if (this.letters.length < this.#window) this.#window = Math.min(windowMax, 2 * this.#window);
  }

  /** Returns 0 if it has read the window, and otherwise the size of a smaller one. */
  async #tryWindow(): Promise<number> {
    const { key, matches } = this.#selection;
    const unread = { ...this.#range, end: this.#readFrom };
    let { start } = unread;
    let needed = this.#window;
    for (const run of this.#log.pendingIn(unread).reverse()) {
      needed -= run.end - run.start;
      if (needed > 0) continue;
      start = run.start - needed;
      break;
    }
    const letters: Letter[] = [];
    let bytes = 0;
    for await (const page of this.#log.read({ ...unread, start }, { key }))
      for (const letter of page.letters.filter(matches)) {
        if (bytes >= this.#bytesMax) return letters.length;
        bytes += sizeOf(letter);
        letters.push(copyOf(letter));
      }
    this.letters = letters;
    this.#readFrom = start;
    return 0;
  }
}

function jobOf(letter: Letter): Response["jobs"][number] {
  const { record, source } = letter;
  const { key, value } = record;
  const text = (name: string) =>
    textOf(record.headers.find((each) => each.key === name)?.value ?? null);
  const own = record.headers.filter((header) => !isDeadLetterHeader(header));
  const hasRecord =
    (key !== null || value !== null || own.length > 0) && sizeOf(letter) <= pageBytes;
  return {
    partition: source.partition < 2 ** 31 ? source.partition : -1,
    offset: source.offset,
    letterPartition: letter.partition,
    letterOffset: record.offset,
    attempt: Number(/^\d{1,9}$/.exec(text(DeadLetterHeader.deliveryCount))?.[0] ?? 0),
    error: abbreviate(text(DeadLetterHeader.message), deadLetterMessageCharsMax).toWellFormed(),
    finishedAt: record.timestamp,
    id: sentOptionsOf(own).id,
    key,
    hasRecord,
    value: hasRecord ? value : null,
    headers: hasRecord ? own.map((each) => ({ ...each, key: encoder.encode(each.key) })) : [],
  };
}
