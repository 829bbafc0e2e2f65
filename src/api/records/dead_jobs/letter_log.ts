// Reads the dead letters of a queue, and knows which of them are handled.

import { describeQueue, RedriveProgress } from "../../../admin/admin.ts";
import { partitionIndex } from "../../../base/ids.ts";
import { internalCaller } from "../../../contracts/host/node_contract.ts";
import type { OffsetRange } from "../../../contracts/operations/search.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import type { StoredRecord } from "../../../wire/records.ts";
import { Poll } from "../../gateway/poll.ts";
import { offsetRanges } from "../../gateway/positions.ts";
import { Problem } from "../../gateway/problems.ts";
import { Session } from "../../gateway/session.ts";
import { chargedRecordsOf, type Decode, type Source, sourceOf } from "./redrive_originals.ts";

export interface Letter {
  /** Of the dead-letter topic. */
  readonly partition: number;
  readonly record: StoredRecord;
  readonly source: Source;
}

/** The dead letters below `next` that the previous page did not have, and that are not handled. */
interface LetterPage {
  readonly letters: readonly Letter[];
  readonly next: number;
}

interface ReadOptions {
  /** The leader leaves out the letters with other keys. */
  readonly key?: Uint8Array | undefined;
  readonly waitMs?: number;
}

export const pageBytes = 1024 * 1024;
const pageRecords = 250;
/** Only a change of leader or remote storage makes a page wait. */
const pageWaitMs = 10_000;
/** Reading past this many handled letters costs about as much as a new fetch. */
const skippedMin = 500;
const writeWaitMsMax = 2000;
const writeWaitStepMs = 20;

/** A session with the node's own permissions, whose memory is charged to the caller. */
export async function asNode<T>(caller: Session, use: (node: Session) => Promise<T>): Promise<T> {
  const node = new Session(caller.gateway, internalCaller, undefined, caller.owner);
  try {
    return await use(node);
  } finally {
    node.release();
  }
}

/**
 * A worker learns that its job is dead before the dead letter is written. This waits for the letters of the
 * jobs that are dead by now, unless their leader reports that it cannot write them.
 */
export async function awaitLetters(node: Session, group: string): Promise<void> {
  const deadline = performance.now() + writeWaitMsMax;
  let awaited: ReadonlyMap<string, number> | undefined;
  for (; performance.now() < deadline; await Bun.sleep(writeWaitStepMs)) {
    const queue = await describeQueue(node, group);
    if (queue === null || queue.deadLetterProblem !== "") return;
    const writing = queue.partitions
      .filter(({ archiving, deadLetterFailure }) => archiving > 0 && deadLetterFailure === "")
      .map(({ topic, partition, ...counts }) => ({ name: `${partition} ${topic}`, ...counts }));
    awaited ??= new Map(writing.map(({ name, dead, archiving }) => [name, dead + archiving]));
    const wanted = awaited;
    if (writing.every(({ name, dead }) => dead >= (wanted.get(name) ?? 0))) return;
  }
}

export class LetterLog {
  readonly topic: Topic;
  readonly #decode: Decode;
  readonly #session: Session;
  readonly #progressOf: (partition: number) => RedriveProgress;

  constructor(session: Session, topic: Topic, progressOf: (partition: number) => RedriveProgress) {
    this.topic = topic;
    this.#decode = chargedRecordsOf(session);
    this.#session = session;
    this.#progressOf = progressOf;
  }

  /** The same log, in which no letter counts as handled. */
  withHandled(): LetterLog {
    return new LetterLog(this.#session, this.topic, () => new RedriveProgress());
  }

  /**
   * Returns the offsets that each partition has now, within `given` unless that is empty. The offsets below
   * a partition's start count as handled from then on.
   */
  async findRanges(given: readonly OffsetRange[]): Promise<OffsetRange[]> {
    const bounds = new Map(given.map((each) => [each.partition, each]));
    const stored = await offsetRanges(this.#session, this.topic);
    return stored.flatMap(({ start, end }, partition) => {
      this.#progressOf(partition).add(0, start);
      const bound = given.length === 0 ? { start, end } : bounds.get(partition);
      if (bound === undefined) return [];
      return { partition, start: Math.max(start, bound.start), end: Math.min(end, bound.end) };
    });
  }

  /** The parts of a range that are neither handled nor in the gap of a failover. */
  pendingIn({ partition, start, end }: OffsetRange) {
    return this.#progressOf(partition).pendingIn(start, end, this.topic.offsetGapsOf(partition));
  }

  /** Reads a range in the order of its offsets. A page can be empty. */
  async *read(
    range: OffsetRange,
    options: ReadOptions = {},
  ): AsyncGenerator<LetterPage, void, void> {
    const { partition, end } = range;
    const { key, waitMs = pageWaitMs } = options;
    const index = partitionIndex(partition);
    const progress = this.#progressOf(partition);
    let poll: Poll | undefined;
    try {
      for (let at = range.start; at < end;) {
        const first = this.pendingIn({ partition, start: at, end })[0]?.start;
        if (first === undefined) {
          yield { letters: [], next: end };
          return;
        }
        if (poll === undefined || first - at >= skippedMin) {
          poll?.stop();
          at = first;
          const positions = new Map([[index, at]]);
          poll = new Poll(this.#session, this.topic, positions, pageBytes, true, undefined, key);
        }
        const records = this.#decode(await poll.next(Math.min(pageRecords, end - at), waitMs));
        const next = poll.positions.get(index) ?? at;
        if (next <= at) throw this.#unreadable();
        at = Math.min(next, end);
        const letters = records
          .filter(([, { offset }]) => offset < end && !progress.has(offset))
          .map(([, record]) => ({ partition, record, source: sourceOf(record) }));
        yield { letters, next: at };
        await this.#session.nextSlice();
      }
    } finally {
      poll?.stop();
    }
  }

  #unreadable(): Problem {
    const detail = `"${this.topic.name}" cannot be read now. Repeat the request.`;
    return new Problem("busy", detail, { retryable: true });
  }
}

/** About what a letter takes in memory, and in a response. */
export function sizeOf({ record }: Letter): number {
  return record.headers.reduce(
    (sum, { key, value }) => sum + 8 + key.length + (value?.length ?? 0),
    64 + (record.key?.length ?? 0) + (record.value?.length ?? 0),
  );
}

/** A view would keep its whole page alive. */
export function copyOf(letter: Letter): Letter {
  const { record } = letter;
  const headers = record.headers.map(({ key, value }) => ({ key, value: bytesOf(value) }));
  const key = bytesOf(record.key);
  return { ...letter, record: { ...record, key, value: bytesOf(record.value), headers } };
}

function bytesOf(view: Uint8Array | null): Uint8Array | null {
  return view && new Uint8Array(view);
}
