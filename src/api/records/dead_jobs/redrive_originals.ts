// Reads the records that dead letters came from, for a redrive.

import { elementAt } from "../../../base/arrays.ts";
import { DeadLetterHeader } from "../../../contracts/log/share.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { gatewayElementBytes } from "../../../limits/limits.ts";
import { type Page, type PageRecord, recordsOf } from "../../../record_codec/record_codec.ts";
import type { Isolation } from "../../../wire/markers.ts";
import type { StoredRecord } from "../../../wire/records.ts";
import { Poll } from "../../gateway/poll.ts";
import { startOf } from "../../gateway/positions.ts";
import { partitionOf, Problem } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";

/** `load` stops reading when it holds this much. */
const loadedBytesMax = 1024 * 1024;
/** Reading past this many other records costs about as much as one more read. */
const gapMax = 50;
const decoder = new TextDecoder();

export type Source = ReturnType<typeof sourceOf>;
export type Decode = ReturnType<typeof chargedRecordsOf>;

export function sourceOf({ headers }: StoredRecord) {
  const text = (name: string): string =>
    decoder.decode(headers.find(({ key }) => key === name)?.value ?? undefined);
  const number = (name: string): number => Number(/^\d{1,15}$/.exec(text(name))?.[0] ?? -1);
  return {
    group: text(DeadLetterHeader.group),
    topic: text(DeadLetterHeader.topic),
    origin: text(DeadLetterHeader.origin),
    partition: number(DeadLetterHeader.partition),
    offset: number(DeadLetterHeader.offset),
  };
}

export class Originals {
  readonly #session: Session;
  readonly #allowed: ReadonlySet<string>;
  readonly #decode: Decode;
  readonly #charge: (bytes: number) => void;
  /** The committed records that the last `load` has found, by `idOf`. */
  readonly #loaded = new Map<string, StoredRecord>();

  /** `allowed` has the names of the topics that may be read. */
  constructor(session: Session, allowed: ReadonlySet<string>) {
    this.#session = session;
    this.#allowed = allowed;
    this.#decode = chargedRecordsOf(session);
    this.#charge = chargerOf(session);
  }

  /**
   * Reads each run of nearby originals with one fetch, so that `get` needs none for them. It leaves an
   * error to `get`, so that the dead letters before the one at fault are still sent.
   */
  async load(sources: readonly Source[]): Promise<void> {
    this.#loaded.clear();
    try {
      await this.#loadRuns(sources);
    } catch (error) {
      if (!(error instanceof Problem)) throw error;
    }
  }

  async #loadRuns(sources: readonly Source[]): Promise<void> {
    let bytes = 0;
    for (const { source, count } of runsOf(sources)) {
      const topic = this.#session.findTopic(source.topic);
      if (!this.#allowed.has(source.topic) || topic?.slots[source.partition] === undefined)
        continue;
      const start = new Map([[partitionOf(topic, source.partition), source.offset]]);
      const poll = new Poll(
        this.#session,
        topic,
        start,
        loadedBytesMax - bytes,
        true,
        "read_committed",
      );
      try {
        const page = await poll.next(count, 0);
        bytes += decodedBytesOf(page);
        this.#charge(bytes);
        for (const [partition, record] of recordsOf({ parts: page.copyParts() }))
          this.#loaded.set(idOf(topic, partition, record.offset), record);
      } finally {
        poll.stop();
      }
      if (bytes >= loadedBytesMax) return;
    }
  }

  /**
   * Returns null if the record was aborted, and "gone" if it was deleted. Fails while an open transaction
   * hides the outcome.
   */
  async get(topic: Topic, source: Source): Promise<StoredRecord | "gone" | null> {
    const loaded = this.#loaded.get(idOf(topic, source.partition, source.offset));
    return loaded ?? readCommitted(this.#session, topic, source, this.#decode);
  }
}

function idOf(topic: Topic, partition: number, offset: number): string {
  return `${topic.id} ${partition} ${offset}`;
}

/** Returns the first source and the number of offsets of each run that has several sources. */
function* runsOf(sources: readonly Source[]): Generator<{ source: Source; count: number }> {
  const valid = sources.filter(({ offset }) => offset >= 0);
  for (const each of Map.groupBy(
    valid,
    ({ topic, partition }) => `${partition} ${topic}`,
  ).values()) {
    const sorted = each.toSorted((a, b) => a.offset - b.offset);
    let source = elementAt(sorted, 0);
    for (const [i, { offset }] of sorted.entries()) {
      const next = sorted[i + 1];
      if (next !== undefined && next.offset - offset <= gapMax) continue;
      if (offset > source.offset) yield { source, count: offset - source.offset + 1 };
      source = next ?? source;
    }
  }
}

async function readCommitted(session: Session, topic: Topic, source: Source, decode: Decode) {
  const read = (isolation: Isolation) => readRecord(session, topic, source, decode, isolation);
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

async function readRecord(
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

/** Returns a function that charges the request for the largest amount that it has been given. */
export function chargerOf(session: Pick<Session, "retain">): (bytes: number) => void {
  let retainedBytes = 0;
  return (bytes) => {
    if (bytes > retainedBytes) session.retain(bytes - retainedBytes);
    retainedBytes = Math.max(retainedBytes, bytes);
  };
}

function decodedBytesOf(page: Page): number {
  return gatewayElementBytes * (page.count + page.headerCount) + page.size;
}

/**
 * Returns a `recordsOf` for a request that keeps the records of one page at a time while it waits. The
 * request is charged for its largest page, and fails like `Session.retain`.
 */
export function chargedRecordsOf(session: Pick<Session, "retain">): (page: Page) => PageRecord[] {
  const charge = chargerOf(session);
  return (page) => {
    charge(decodedBytesOf(page));
    return recordsOf({ parts: page.copyParts() });
  };
}
