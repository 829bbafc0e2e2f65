// Appends the records of a redrive. Each append has an idempotency key from the original's offset, which
// covers a failure before the cursor's commit, and a dead letter that was written twice.
// Records with different keys are in flight together. A key's next record waits for the previous one, so a
// failed append cannot be overtaken.

import { elementAt } from "../../../base/arrays.ts";
import {
  fixedPartitionSequence,
  offset as offsetOf,
  type PartitionIndex,
} from "../../../base/ids.ts";
import { compressedWhole } from "../../../contracts/host/node_contract.ts";
import { DeadLetterHeader, isDeadLetterHeader } from "../../../contracts/log/share.ts";
import { release11Level } from "../../../contracts/operations/features.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import { runOnWorker } from "../../../server/validation/task_scheduler.ts";
import { copyHeaders } from "../../../wire/job_options.ts";
import { partitionOfKey } from "../../../wire/murmur2.ts";
import { buildBatch } from "../../../wire/records.ts";
import { buildRedrivenBatch, redriveHeadersOf } from "../../../wire/redriven_jobs.ts";
import { idempotencyOf } from "../../gateway/conditions.ts";
import { findLastMarker } from "../../gateway/key_markers.ts";
import { startOf } from "../../gateway/positions.ts";
import { partitionOf, Problem, shuttingDown } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import type { Letter } from "./letter_log.ts";
import { chargerOf, type Originals } from "./redrive_originals.ts";
import { Search } from "../search.ts";

/** How often an append to a compacted partition may lose the race against its producers. */
const attemptsMax = 50;
const pendingBytesMax = 1024 * 1024;

/** The field of the response that counts a dead letter. An append that is in doubt may still succeed. */
export type Outcome = "sent" | "withoutHeaders" | "superseded" | "missing" | "in-doubt";

interface Append {
  readonly topic: Topic;
  readonly partition: PartitionIndex;
  readonly batch: Uint8Array;
  /** Appends with the same lane are never in flight together. */
  readonly lane: string;
  /** In a compacted topic: the original, which must still be the last record of its key. */
  readonly latest: { readonly key: Uint8Array; readonly offset: number } | null;
  /** The outcome if the batch is new. */
  readonly outcome: Outcome;
}

interface Pending {
  readonly run: () => Promise<Outcome>;
  readonly done: (outcome: Outcome) => void;
}

export class RedriveSender {
  readonly #session: Session;
  readonly #allowed: ReadonlySet<string>;
  readonly #originals: Originals;
  readonly #charge: (bytes: number) => void;
  readonly #pending: Pending[] = [];
  readonly #lanes = new Set<string>();
  /** The end of each partition before the pending appends. */
  readonly #ends = new Map<string, ReturnType<typeof startOf>>();
  #pendingBytes = 0;

  /** `allowed` has the names of the topics that may get records. */
  constructor(session: Session, allowed: ReadonlySet<string>, originals: Originals) {
    this.#session = session;
    this.#allowed = allowed;
    this.#originals = originals;
    this.#charge = chargerOf(session);
  }

  /** Queues a dead letter. `done` is not called if its append is rejected, or never starts. */
  async add(letter: Letter, done: Pending["done"]): Promise<void> {
    const append = await prepare(this.#session, letter, this.#allowed, this.#originals);
    if (append === null) return void this.#pending.push({ run: async () => "missing", done });
    if (this.#lanes.has(append.lane) || this.#pendingBytes >= pendingBytesMax) await this.flush();
    this.#charge(this.#pendingBytes + append.batch.length);
    this.#pendingBytes += append.batch.length;
    this.#lanes.add(append.lane);
    const run = async () => ((await this.#append(append)) ? append.outcome : "superseded");
    this.#pending.push({ run, done });
  }

  /** Appends what is queued. Nothing is queued afterward, even if it fails. */
  async flush(): Promise<void> {
    const pending = this.#pending.splice(0);
    this.#lanes.clear();
    this.#ends.clear();
    this.#pendingBytes = 0;
    if (pending.length === 0) return;
    if (this.#session.gateway.isDraining) throw shuttingDown();
    this.#session.checkAccess();
    const results = await Promise.allSettled(pending.map(({ run }) => run()));
    let failure: PromiseRejectedResult | undefined;
    for (const [i, result] of results.entries()) {
      const { done } = elementAt(pending, i);
      if (result.status === "fulfilled") done(result.value);
      else if (!isRejection(result.reason)) done("in-doubt");
      if (result.status === "rejected") failure ??= result;
    }
    if (failure !== undefined) throw failure.reason;
  }

  /** Returns false if the partition already had the batch, or a newer value. */
  async #append({ topic, partition, batch, latest }: Append): Promise<boolean> {
    const session = this.#session;
    if (latest !== null) return appendIfLatest(session, topic, partition, batch, latest);
    const endOf = await this.#ends.getOrInsertComputed(`${topic.id} ${partition}`, () =>
      startOf(session, topic, [partition], "latest", "read_uncommitted"),
    );
    return (await session.produce(topic, partition, batch, -1)).baseOffset >= endOf(partition);
  }
}

function isRejection(error: unknown): boolean {
  return error instanceof Problem && error.status < 500;
}

/** Prefers the original, because a dead letter may lack some of it. Returns null if neither is usable. */
async function prepare(
  session: Session,
  { record: letter, source }: Letter,
  allowed: ReadonlySet<string>,
  originals: Originals,
): Promise<Append | null> {
  const topic = session.findTopic(source.topic);
  if (topic?.slots[source.partition] === undefined || source.offset < 0) return null;
  // A topic that was created again has other records. A mirror has the same ones under another ID.
  const cluster = `${session.gateway.clusterId()}/`;
  if (source.origin.startsWith(cluster) && source.origin !== cluster + topic.id) return null;
  // Anyone who can write a dead letter could otherwise name a topic that only the caller may write.
  if (!allowed.has(topic.name))
    throw new Problem(
      "rejected",
      `the dead letter at offset ${letter.offset} is from "${topic.name}", which is not a topic of this redrive. Add it with "topics" or --topic, or delete its job with "pyralog job delete".`,
    );
  // In a compacted topic, a record that is gone has a newer value, which the copy would overwrite. In a
  // topic that erases keys, it may have been erased.
  const hasHeader = (name: string): boolean => letter.headers.some(({ key }) => key === name);
  const canUseCopy =
    !topic.compacts &&
    !topic.configs.isErasable &&
    (letter.key !== null || letter.value !== null) &&
    !hasHeader(DeadLetterHeader.uncommitted);
  const headers = letter.headers.filter((header) => !isDeadLetterHeader(header));
  const copy = canUseCopy ? { key: letter.key, value: letter.value, headers } : null;
  const original = await originals.get(topic, source);
  const record = original === "gone" ? copy : original;
  if (record === null) return null;
  // The original of an erased key stays in the log until the next pass.
  const from = [partitionOf(topic, source.partition), source.offset] as const;
  const marker =
    record.key && (await findLastMarker(session, topic, record.key, from, "read_uncommitted"));
  if (marker !== null) return null;
  // The append checks this too, but its error names neither the permission nor the topic.
  session.authorize("Write", "Topic", topic.name);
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
  const kept = copyHeaders(record.headers, "sameJob");
  const timestamp = session.gateway.wallMs();
  const own = redriveHeadersOf(source.group, partition === source.partition ? source.offset : null);
  const plain = canMark(session, topic, source.group)
    ? buildRedrivenBatch({ ...record, headers: [...kept, ...own], timestamp }, producer)
    : buildBatch([{ ...record, headers: kept, timestamp }], producer);
  const batch = await fit(session, topic, plain);
  const key = record.key && Buffer.from(record.key);
  // The appends to a compacted partition each expect its end, so they would conflict.
  const within = topic.compacts ? "" : (key?.toBase64() ?? `@${id}`);
  return {
    topic,
    partition,
    batch,
    lane: `${topic.id} ${partition} ${within}`,
    latest: topic.compacts && key !== null ? { key, offset: source.offset } : null,
    outcome:
      record === copy && hasHeader(DeadLetterHeader.headersDropped) ? "withoutHeaders" : "sent",
  };
}

/** A leader of an earlier release would give a marked copy to every queue. Throws if there is another. */
function canMark({ gateway }: Session, topic: Topic, group: string): boolean {
  if (gateway.featureLevel >= release11Level) return true;
  if (topic.holds.keys().every((each) => each === group)) return false;
  throw new Problem(
    "rejected",
    `another queue reads "${topic.name}", and would run the job again until the upgrade is finalized. Run "pyralog cluster upgrade finalize" first.`,
  );
}

/** A job can be larger than its topic's limit if its producer has compressed it. */
async function fit(session: Session, topic: Topic, batch: Uint8Array): Promise<Uint8Array> {
  if (batch.length <= topic.maxMessageBytes) return batch;
  const page = await runOnWorker({ kind: "page", batch, ...compressedWhole }, session.owner);
  // The append then fails with the topic's limit.
  return typeof page === "string" ? batch : page.batch;
}

/** Returns false if the original's key has a later record. Appends only where the search for one ended. */
async function appendIfLatest(
  session: Session,
  topic: Topic,
  partition: PartitionIndex,
  batch: Uint8Array,
  original: { readonly key: Uint8Array; readonly offset: number },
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
    await search.run(Infinity, new AbortController().signal);
    if (search.parts.length > 0) return false;
    if (session.gateway.isDraining) throw shuttingDown();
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
