// Dead-letter topics (KIP-1191). The leader of the consumed partition stores that records are archiving,
// sends their dead letters to the leader of the dead-letter partition, and finishes the records once those
// are committed. It retries until then, so a failure can repeat a dead letter but never lose one.
//
// A dead letter keeps its job. One that is too large for its topic is compressed, as its job was, and
// otherwise the job stays unfinished.

import type { Reservation } from "../../limits/budget.ts";
import type { ShareMessage } from "../../../proto/records/share_messages.ts";
import { viewOf } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { Callbacks } from "../../base/callbacks.ts";
import { Deadlines } from "../../base/deadlines.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type NodeId, none, offset, type Slot } from "../../base/ids.ts";
import { deadLettersPerBatchMax, jsonHeadersMax } from "../../limits/limits.ts";
import { run, type Steps, waitFor } from "../../base/steps.ts";
import { compressedWhole } from "../../contracts/host/node_contract.ts";
import { DeadLetterHeader, isDeadLetterHeader } from "../../contracts/log/share.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchBytes,
  batchEndOffset,
  batchRecordsCount,
} from "../../wire/batch.ts";
import { Attribute } from "../../contracts/log/batch_summary.ts";
import { buildBatch, type NewRecord, readBatch, type StoredRecord } from "../../wire/records.ts";
import { isRejected } from "../../wire/rejection.ts";
import { shareEnvelope } from "../coordinator/groups.ts";
import type { Topic } from "../metadata/metadata.ts";
import { isOnline, logPartition } from "../partition/partition.ts";
import type { Selector } from "./select/selector.ts";
import type { LoadedPartition } from "./store/loaded_partition.ts";
import { openDeadLetterTopic } from "./dead_letter_topic.ts";
import { resendMs, type ShareHost, timeoutMs } from "./share_host.ts";

type Archiving = ReturnType<Selector["archiving"]>;
/** The records of a batch that were read, and the offset up to which there are no others. */
type Page = {
  readonly records: readonly StoredRecord[];
  readonly end: number;
  readonly isTransactional?: boolean;
};

const retryMs = 1000;
const warningIntervalMs = 1000;
/** A write holds a page of records and a batch of letters, besides the batch that it copies from. */
const writeBytes = 2 * 1024 * 1024;
const writeCost = 2000;
/** A batch of dead letters stops growing at this size. */
const batchBytesTarget = 1024 * 1024;
/** An upper bound on the framing of a batch with one record, and on the headers besides names and IDs. */
const overheadBytes = 440;
/** More than the framing of a copied header, so that it also covers the memory of its objects. */
const copiedHeaderBytes = 64;
const encoder = new TextEncoder();

export class DeadLetters {
  /** Dead letters of this node's partitions that were committed since it started. */
  writtenCount = 0;
  /** Why a partition's last attempt failed, and since when they have, in monotonic ms. */
  readonly failures = new Map<
    LoadedPartition,
    { readonly since: number; reason: string; isLogged: boolean }
  >();
  /** Completed by the `page-read` input. */
  readonly pages = new Callbacks<Uint8Array | null>();
  readonly #host: ShareHost;
  /** The partitions with an attempt in progress or queued, or a retry pending. */
  readonly #active = new Set<LoadedPartition>();
  /** The memory of each write, in the `background` pool. A write starts once that is granted. */
  readonly #writes = new Map<LoadedPartition, Reservation>();
  readonly #retries = new Deadlines<LoadedPartition>();
  /** In monotonic ms, when the next warning is allowed. */
  #warnAt = 0;

  constructor(host: ShareHost) {
    this.#host = host;
  }

  onChange(loaded: LoadedPartition): void {
    if (loaded.state === null) this.failures.delete(loaded);
    if (loaded.isDropped) {
      this.#retries.cancel(loaded);
      this.#endWrite(loaded);
      this.#active.delete(loaded);
    }
    if (!loaded.state?.archivingCount || this.#active.has(loaded)) return;
    this.#active.add(loaded);
    const { budgets, image, work } = this.#host;
    const { owner, rules, slot, state } = loaded;
    const sourceBytes = rules.copiesRecords ? (image.slotTopic(slot)?.maxMessageBytes ?? 0) : 0;
    const start = (): void => this.#startWrite(loaded, state);
    const reservation = budgets.background.reserve(owner, writeBytes + sourceBytes, () =>
      work.defer(owner, loaded, writeCost, start),
    );
    this.#writes.set(loaded, reservation);
    if (reservation.isGranted) work.run(owner, loaded, writeCost, start);
  }

  #startWrite(loaded: LoadedPartition, state: Selector): void {
    // A drop cancels the deferred work, and its step ends the reservation before the next grant.
    assert(!loaded.isDropped, "a dropped partition starts no write");
    const onDone = (reason: string | null): void => {
      this.#endWrite(loaded);
      if (reason !== null) return this.#onFailure(loaded, reason);
      this.failures.delete(loaded);
      this.#resume(loaded);
    };
    run(this.#write(loaded, state), onDone, () => (loaded.isDropped ? null : undefined));
  }

  #endWrite(loaded: LoadedPartition): void {
    this.#writes.get(loaded)?.release();
    this.#writes.delete(loaded);
  }

  tick(): void {
    this.#retries.advance(this.#host.now, (loaded) => this.#resume(loaded));
  }

  /** Appends the dead letters of another leader to a partition of this node. */
  onRequest(from: NodeId, slot: Slot, message: ShareMessage<"dead-letters">): void {
    const work = this.#append(slot, message, new Uint8Array(message.batch));
    this.#host.partitions.peers.requests.serve(from, message, work);
  }

  #resume(loaded: LoadedPartition): void {
    this.#active.delete(loaded);
    loaded.markChanged();
  }

  #onFailure(loaded: LoadedPartition, reason: string): void {
    const { now } = this.#host;
    const before = this.failures.get(loaded);
    const fields = { group: loaded.group, reason };
    let isLogged = before?.reason === reason && before.isLogged;
    if (!isLogged && now >= this.#warnAt) {
      isLogged = true;
      this.#warnAt = now + warningIntervalMs;
      logPartition(this.#host, loaded.slot, "warn", "dead-letters-failing", fields);
    }
    this.failures.set(loaded, { since: before?.since ?? now, reason, isLogged });
    this.#retries.set(loaded, now + retryMs);
  }

  /** Writes one batch. Returns null, or why it failed. */
  *#write(loaded: LoadedPartition, state: Selector): Steps<string | null> {
    let pending = state
      .archiving(deadLettersPerBatchMax)
      .map((job) => ({ ...job, failure: job.failure || state.errors.at(job.offset) }));
    yield* waitFor<number>((done) => loaded.sync(done));
    const name = loaded.rules.deadLetterTopic;
    const { image } = this.#host;
    const source = image.slotTopic(loaded.slot);
    if (name !== "" && source !== undefined) {
      const topic = yield* openDeadLetterTopic(this.#host, name, source, loaded);
      if (typeof topic === "string") return topic;
      const index = image.slotPartition(loaded.slot) % topic.slots.length;
      const target = topic.slotOf(index);
      // Waiting for the timeout would hold memory that other writes need.
      if (target !== undefined && !isOnline(this.#host, image.leaderOf(target)))
        return `the leader of ${name}/${index} is offline; check "pyralog health"`;
      if (target !== undefined && image.epochStateOf(target) === "recovering")
        return `${name}/${index} is recovering after a change of leader; check "pyralog health"`;
      const bytesMax = topic.configs.maxMessageBytes;
      const composed = yield* this.#compose(loaded, pending, bytesMax);
      if (typeof composed === "string") return composed;
      const { letters, hasCopy } = composed;
      const plain = buildBatch(letters);
      const isTooLarge = hasCopy && plain.length > bytesMax;
      const batch = isTooLarge ? yield* this.#compress(plain, loaded.owner) : plain;
      if (batch === null || (isTooLarge && batch.length > bytesMax))
        return `the job at offset ${pending[0]?.offset} needs ${(batch ?? plain).length} bytes as a dead letter; raise max.message.bytes of topic ${name}`;
      const code = yield* waitFor<number>((done) =>
        this.#send(topic, index, { owner: loaded.owner, batch }, done),
      );
      if (code !== ErrorCode.NONE)
        return `${name}/${index} did not commit them (error ${code}); check "pyralog health"`;
      pending = pending.slice(0, letters.length);
      this.writtenCount += letters.length;
    }
    for (const each of pending) state.archive(each.offset, loaded.rules, this.#host.now);
    return null;
  }

  /**
   * Returns the dead letters for a prefix of `pending`. A letter has no copy if the record is gone from
   * the log. Together they fit into `bytesMax`, unless there is only one.
   */
  *#compose(
    loaded: LoadedPartition,
    pending: Archiving,
    bytesMax: number,
  ): Steps<{ readonly letters: readonly NewRecord[]; readonly hasCopy: boolean } | string> {
    const { image } = this.#host;
    const { slot, group } = loaded;
    const { name: topic = "", id = "" } = image.slotTopic(slot) ?? {};
    const origin = `${image.clusterId}/${id}`;
    const letters: NewRecord[] = [];
    const headerBytes = overheadBytes + topic.length + origin.length + 3 * group.length;
    let page: Page = { records: [], end: loaded.rules.copiesRecords ? 0 : Infinity };
    let bytes = 0;
    let hasCopy = false;
    for (const { offset: at, count, isRejected: wasRejected, failure } of pending) {
      if (bytes >= batchBytesTarget) break;
      if (at >= page.end) {
        const read = yield* this.#readPage(loaded, at);
        if (typeof read === "string") return read;
        page = read;
      }
      const copied = page.records.find((record) => record.offset === at);
      const payloadBytes = (copied?.key?.byteLength ?? 0) + (copied?.value?.byteLength ?? 0);
      const own = copyHeaders(copied?.headers ?? []);
      bytes += headerBytes + payloadBytes + 3 * failure.length + (own?.bytes ?? 0);
      if (letters.length > 0 && bytes > Math.min(bytesMax, batchBytesTarget)) break;
      hasCopy ||= copied !== undefined;
      const headers = Object.entries({
        [DeadLetterHeader.topic]: topic,
        [DeadLetterHeader.partition]: image.slotPartition(slot),
        [DeadLetterHeader.offset]: at,
        [DeadLetterHeader.group]: group,
        [DeadLetterHeader.deliveryCount]: count,
        [DeadLetterHeader.message]:
          failure ||
          (wasRejected
            ? "The consumer rejected the record."
            : "The record reached share.delivery.count.limit."),
        [DeadLetterHeader.origin]: origin,
        ...(copied &&
          page.isTransactional &&
          !loaded.rules.isReadCommitted && { [DeadLetterHeader.uncommitted]: true }),
        ...(copied && own === null && { [DeadLetterHeader.headersDropped]: true }),
      }).map(([key, value]) => ({ key, value: encoder.encode(String(value)) }));
      const timestamp = Math.floor(this.#host.wall);
      // A view would keep its whole page alive.
      const key = copyOf(copied?.key);
      const value = copyOf(copied?.value);
      letters.push({ key, value, headers: [...headers, ...(own?.headers ?? [])], timestamp });
    }
    return { letters, hasCopy };
  }

  /** Returns null if the node lacks the memory for that. */
  #compress(batch: Uint8Array, owner: string): Steps<Uint8Array | null> {
    return waitFor((done) =>
      this.#host.effects.readPage(this.pages.add(done), batch, compressedWhole, owner),
    );
  }

  /** Reads records from offset `at` on. Returns the reason for an error that may pass. */
  *#readPage(loaded: LoadedPartition, at: number): Steps<Page | string> {
    const { slot, owner } = loaded;
    const { partitions } = this.#host;
    const limit = partitions.highWatermarkOf(slot);
    const { status, records } = yield* partitions.reads.readOne({
      slot,
      offset: offset(at),
      limit,
      bytesMax: 1,
    });
    if (at < partitions.logStartOf(slot)) return { records: [], end: partitions.logStartOf(slot) };
    if (status !== "ok" || records.byteLength === 0)
      return `the record at offset ${at} cannot be read; check "pyralog health"`;
    const view = viewOf(records);
    const base = batchBaseOffset(view, 0);
    const end = batchEndOffset(view, 0);
    if (base > at) return { records: [], end: base };
    const isTransactional = (batchAttributes(view, 0) & Attribute.transactional) !== 0;
    const batch = new Uint8Array(records.subarray(0, batchBytes(view, 0)));
    const bounds = { from: at, countMax: deadLettersPerBatchMax, bytesMax: batchBytesTarget };
    const page = yield* waitFor<Uint8Array | null>((done) =>
      this.#host.effects.readPage(this.pages.add(done), batch, bounds, owner),
    );
    const decoded = page === null ? [] : readBatch(page);
    if (isRejected(decoded) || page === null) return { records: [], end: at + 1 };
    return { records: decoded, end: (decoded.at(-1)?.offset ?? end - 1) + 1, isTransactional };
  }

  #send(
    topic: Topic,
    index: number,
    letters: { readonly owner: string; readonly batch: Uint8Array },
    done: (code: number) => void,
  ): void {
    const { image, partitions } = this.#host;
    const slot = image.topicById(topic.id)?.slotOf(index);
    if (slot === undefined) return done(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
    const request = partitions.peers.requests.open({
      responses: ["dead-letters-written"],
      resendMs,
      timeoutMs,
      send: () => {
        const message = { kind: "dead-letters", request: request.id, ...letters } as const;
        if (image.slotTopic(slot) === undefined) return;
        partitions.peers.send(image.leaderOf(slot), shareEnvelope(slot, message));
        request.watch(image.leaderOf(slot));
      },
      onResponse: (_, { code }: ShareMessage<"dead-letters-written">) => {
        request.end();
        done(code);
      },
      onFailure: () => done(ErrorCode.REQUEST_TIMED_OUT),
    });
    request.send();
  }

  *#append(slot: Slot, { request, owner }: ShareMessage<"dead-letters">, batch: Uint8Array) {
    const { budgets, partitions, image } = this.#host;
    let code = yield* waitFor<number>((done) => partitions.whenOpen(slot, done));
    if (code === ErrorCode.NONE) code = partitions.checkAppend(slot, batch.byteLength);
    // The sender retries, and no listener slows it down.
    if (code === ErrorCode.NONE && budgets.replication.isExhausted(owner))
      code = ErrorCode.NOT_ENOUGH_REPLICAS;
    if (code === ErrorCode.NONE) {
      const count = batchRecordsCount(viewOf(batch), 0);
      const time = image.slotTopic(slot)?.configs.logAppendTime
        ? Math.floor(this.#host.wall)
        : none;
      code = yield* waitFor<number>((done) => {
        const waiter = {
          committed: () => done(ErrorCode.NONE),
          failed: () => done(ErrorCode.NOT_LEADER_OR_FOLLOWER),
        };
        partitions.append(slot, batch, count, time, waiter, count, owner);
      });
    }
    return shareEnvelope(slot, { kind: "dead-letters-written", request, code });
  }
}

/** Returns null if the headers are so many that the page may have packed them. */
function copyHeaders(all: StoredRecord["headers"]) {
  if (all.length >= jsonHeadersMax) return null;
  const own = all.filter((header) => !isDeadLetterHeader(header));
  const bytes = own.reduce(
    (sum, { key, value }) => sum + copiedHeaderBytes + 3 * key.length + (value?.byteLength ?? 0),
    0,
  );
  return { bytes, headers: own.map(({ key, value }) => ({ key, value: copyOf(value) })) };
}

function copyOf(bytes: Uint8Array | null | undefined): Uint8Array | null {
  return bytes ? new Uint8Array(bytes) : null;
}
