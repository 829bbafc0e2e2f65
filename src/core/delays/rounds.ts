// Gives the writes of clients a place in the log of their tracked queue (ADR 400). The leader holds them, and
// serves them in *rounds*: it waits for its outbox, syncs with the queue's leader, and then appends them.
// src/core/queue/README.md has the rules that the comments here refer to.
//
// Nothing fires during a round. A round ends only when its sync has succeeded, so no sync of this leader can
// take effect after a record has fired. A new leader fences the earlier ones with a sync before it fires.

import { viewOf } from "../../base/arrays.ts";
import { ErrorCode, errorNameOf } from "../../base/error_code.ts";
import { Signal, type Steps } from "../../base/steps.ts";
import { DelayHeader } from "../../contracts/log/delays.ts";
import { lookupWaitMsMax } from "../../limits/limits.ts";
import { batchHeaderBytes, batchProducerId, RecordCursor } from "../../wire/batch.ts";
import { placeTextOf, textHeader } from "../../wire/delayed_records.ts";
import type { JobOrderMessage } from "../../wire/job_order_messages.ts";
import { readMarker } from "../../wire/markers.ts";
import { readPayload, type RecordHeader } from "../../wire/records.ts";
import { type DelayLink, delayLinkOf, formatPlace, parsePlace } from "../metadata/metadata.ts";
import { callLeader } from "../partition/partition.ts";
import type { DelayLog } from "./delay_log.ts";
import type { DelayState } from "./delay_state.ts";
import type { Deliveries } from "./deliveries.ts";
import { idText } from "./open_transactions.ts";
import { findRecords } from "./record_reads.ts";

export interface HeldWrite {
  /** Null for a cancel request. */
  readonly batch: Uint8Array | null;
  /** The IDs that a cancel request would end now. */
  readonly canceledIds?: () => readonly Uint8Array[];
  /** Called once. On NONE, it must append at once. */
  resume(code: number): void;
}

type SyncId = JobOrderMessage<"sync">["id"];
type Cancel = JobOrderMessage<"sync">["cancels"][number];

interface Parts {
  readonly log: DelayLog;
  readonly state: DelayState;
  readonly deliveries: Deliveries;
  /** Runs the steps until the partition is dropped. */
  run(steps: Steps, done: () => void): void;
  /** Fires the records that are due. */
  advance(): void;
}

/** A round takes no further write once it has this many cancels. */
const cancelsPerRoundMax = 4000;
/** A round that takes longer is reported. */
const slowMs = 5000;
/** As a cancel's `after`: no job can have taken the place of the record. */
const noOffset = Number.MAX_SAFE_INTEGER;

export class Rounds {
  /** While a round appends its writes: the header with their place. */
  place: RecordHeader | null = null;
  /** Names this leadership in syncs and responses. */
  readonly epoch: number;
  readonly #parts: Parts;
  readonly #ended = new Signal();
  #link: { readonly index: number; readonly value: DelayLink | null } | null = null;
  /** Oldest first. The first `#round.writeCount` are in the current round. `heldAt` is monotonic ms. */
  readonly #held: { readonly write: HeldWrite; readonly heldAt: number; isOver: boolean }[] = [];
  #round: { readonly startedAt: number; writeCount: number; request: number; code: number } | null =
    null;
  /** From the last sync: the queue has decided on the jobs below this offset. */
  #decided: { readonly offset: number; readonly header: RecordHeader } | null = null;
  /** The records from this offset on may have started to wait since the last sync began, without a round. */
  #unsyncedFrom = 0;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.epoch = parts.log.host.partitions.epochOf(parts.log.slot);
  }

  get link(): DelayLink | null {
    const { log } = this.#parts;
    const { image } = log.host;
    if (this.#link?.index === image.index) return this.#link.value;
    const value = delayLinkOf(image, log.target);
    this.#link = { index: image.index, value };
    if (value === null) [this.#decided, this.#unsyncedFrom] = [null, 0];
    return value;
  }

  /** Whether a client's write must go through `hold`. */
  get isNeeded(): boolean {
    return this.#held.length > 0 || this.link !== null;
  }

  get isBusy(): boolean {
    return this.#round !== null;
  }

  /** Only the records below this offset may fire. */
  get firingEnd(): number {
    if (this.#round !== null) return 0;
    return this.link === null ? Infinity : this.#unsyncedFrom;
  }

  /** Why the current round is slow, or null. */
  get problem(): string | null {
    const { log } = this.#parts;
    const round = this.#round;
    if (round === null || log.host.now < round.startedAt + slowMs) return null;
    return `its tracked queue is not available: ${errorNameOf(round.code)}`;
  }

  hold(write: HeldWrite): void {
    this.#held.push({ write, heldAt: this.#parts.log.host.now, isOver: false });
    this.#parts.log.shared.wake(this.#parts.log.slot);
    this.start();
  }

  /** The first sync has the queue load its state, and so start to check its jobs. It does not wait for a write. */
  get needsFirstSync(): boolean {
    return this.#decided === null && this.#parts.state.ids.count > 0 && this.link !== null;
  }

  tick(): void {
    const { log } = this.#parts;
    if (this.needsFirstSync) this.start();
    const oldest = this.#held.find(({ isOver }) => !isOver);
    // A later write must not overtake an earlier one that has failed.
    if (oldest !== undefined && log.host.now >= oldest.heldAt + lookupWaitMsMax)
      this.#fail(ErrorCode.REQUEST_TIMED_OUT);
  }

  /** Ends the held writes that `isFailed` selects. */
  #fail(code: number, isFailed: (write: HeldWrite) => boolean = () => true): void {
    const failed = this.#held.filter(({ write, isOver }) => !isOver && isFailed(write));
    for (const each of failed) each.isOver = true;
    const rest = this.#held.splice(this.#round?.writeCount ?? 0);
    for (const each of rest) if (!each.isOver) this.#held.push(each);
    for (const { write } of failed) write.resume(code);
  }

  /** The partition is dropped. */
  stop(): void {
    this.#fail(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    this.#ended.notify();
  }

  /** Call it before the state applies the batch. */
  onAppend(batch: Uint8Array): void {
    const marker = readMarker(batch, 0);
    if (marker === null) return;
    const { producerId, isCommit } = marker;
    const first = this.#parts.state.transactions.firstOffsetOf(producerId);
    if (isCommit) this.#unsyncedFrom = Math.min(this.#unsyncedFrom, first);
    // Its coordinator has verified a held batch for the transaction that ends here.
    this.#fail(
      ErrorCode.CONCURRENT_TRANSACTIONS,
      (write) => write.batch !== null && batchProducerId(viewOf(write.batch), 0) === producerId,
    );
  }

  /** Waits for the writes of the round that the queue has last seen, and for no other round (order rule 5). */
  *awaitWritesOf({ epoch, request }: SyncId): Steps {
    if (epoch === this.epoch && request === this.#round?.request) yield* this.#ended.wait();
  }

  /** The place of a stored record, or -1 if it is older than every checked job. */
  placeOf(headers: readonly RecordHeader[]): number {
    const { link } = this;
    return link === null ? -1 : parsePlace(this.#parts.log.host.image, link, placeTextOf(headers));
  }

  /**
   * The header with which a single record is delivered now. The checks of the jobs that the queue has decided
   * on did not miss it. That also holds for a record without a place, and for one that was in a transaction.
   */
  dueHeaderOf(headers: readonly RecordHeader[]): RecordHeader | null {
    const decided = this.#decided;
    if (decided === null) return null;
    const own = headers.findLast(({ key }) => key === DelayHeader.after);
    return own !== undefined && this.placeOf(headers) > decided.offset ? own : decided.header;
  }

  /** Starts a round, unless one is running. */
  start(): void {
    if (this.#round !== null) return;
    const { log } = this.#parts;
    const code = Number(ErrorCode.REQUEST_TIMED_OUT);
    const round = { startedAt: log.host.now, writeCount: 0, request: -1, code };
    this.#round = round;
    this.#parts.run(this.#serve(round), () => {
      this.#round = null;
      this.#ended.notify();
      if (!log.isCurrent) return this.#fail(ErrorCode.NOT_LEADER_OR_FOLLOWER);
      this.#parts.advance();
      if (this.#held.length > 0) this.start();
    });
  }

  *#serve(round: { writeCount: number; request: number; code: number }): Steps {
    const { log, deliveries } = this.#parts;
    yield (resume) => deliveries.whenDelivered(resume, () => true);
    const ids = this.#takeWrites(round);
    const cancels = yield* this.#describeCancels(ids);
    const { link } = this;
    const unsyncedFrom = this.#unsyncedFrom;
    this.#unsyncedFrom = Infinity;
    const synced =
      link &&
      (yield* callLeader<"sync">(log.host, {
        slotOf: () => (log.isCurrent && this.link?.topic === link.topic ? link.slot : undefined),
        messageOf: (request) => {
          round.request = request;
          const id = { epoch: this.epoch, request };
          return { kind: "sync", delayTopicId: log.topic.id, id, cancels };
        },
        onError: (code) => void (round.code = code),
      }));
    if (link !== null && synced !== null) {
      const headerOf = (at: number) =>
        textHeader(DelayHeader.after, formatPlace(link, synced.epoch, at));
      this.#decided = { offset: synced.decidedTo, header: headerOf(synced.decidedTo) };
      this.place = headerOf(synced.place);
    } else this.#unsyncedFrom = Math.min(this.#unsyncedFrom, unsyncedFrom);
    const writes = this.#held.splice(0, round.writeCount);
    round.writeCount = 0;
    for (const { write, isOver } of writes) if (!isOver) write.resume(ErrorCode.NONE);
    this.place = null;
  }

  /**
   * Chooses the writes of a round, and returns the IDs that they cancel, each with whether its own batch has a
   * record for it. A cancel waits for the next round if this one writes its ID, or if the sync could not tell
   * yet which jobs are older than its record.
   */
  #takeWrites(round: { writeCount: number }): Map<string, CanceledId> {
    const { ids } = this.#parts.state;
    const canceled = new Map<string, CanceledId>();
    const written = new Set<string>();
    let writtenCount = 0;
    for (const { write } of this.#held) {
      const own = canceledIdsOf(write);
      for (; own.length > 0 && writtenCount < round.writeCount; writtenCount += 1)
        addWrittenIds(this.#held[writtenCount]?.write.batch ?? null, written);
      const mustWait = ({ id }: CanceledId): boolean =>
        written.has(idText(id)) || (this.link !== null && ids.select(id) >= this.#unsyncedFrom);
      if (canceled.size >= cancelsPerRoundMax || own.some(mustWait)) break;
      for (const each of own) canceled.set(idText(each.id), each);
      round.writeCount += 1;
    }
    return canceled;
  }

  /** The outcome comes before the tombstone (order rule 3). */
  *#describeCancels(canceled: ReadonlyMap<string, CanceledId>): Steps<Cancel[]> {
    const { log, state } = this.#parts;
    const ids = Array.from(canceled.values(), ({ id }) => id);
    const afters = yield* findRecords(log, state, ids, (payload, offset) =>
      state.schedules.get(offset) !== undefined || offset >= this.#unsyncedFrom
        ? noOffset
        : Math.max(this.placeOf(readPayload(payload).headers), this.#decided?.offset ?? 0),
    );
    return [...canceled].flatMap(([text, { id, isInBatch }]) => {
      const after = isInBatch || state.transactions.hasRecord(text) ? noOffset : afters.get(text);
      return after === undefined ? [] : [{ id, after }];
    });
  }
}

interface CanceledId {
  readonly id: Uint8Array;
  /** An earlier record of the same batch has the ID. */
  readonly isInBatch: boolean;
}

function canceledIdsOf({ batch, canceledIds }: HeldWrite): CanceledId[] {
  if (batch === null) return (canceledIds?.() ?? []).map((id) => ({ id, isInBatch: false }));
  const records = batch.subarray(batchHeaderBytes);
  const ids: Uint8Array[] = [];
  for (const cursor = cursorOf(batch); cursor.next();)
    if (!cursor.hasValue) ids.push(records.subarray(cursor.keyStart, cursor.keyEnd));
  const written = new Set<string>();
  if (ids.length > 0) addWrittenIds(batch, written);
  return ids.map((id) => ({ id, isInBatch: written.has(idText(id)) }));
}

function addWrittenIds(batch: Uint8Array | null, ids: Set<string>): void {
  if (batch === null) return;
  const records = batch.subarray(batchHeaderBytes);
  for (const cursor = cursorOf(batch); cursor.next();)
    if (cursor.hasValue) ids.add(idText(records, cursor.keyStart, cursor.keyEnd));
}

function cursorOf(batch: Uint8Array): RecordCursor {
  return new RecordCursor(batch, batch.subarray(batchHeaderBytes), { skipsHeaders: true });
}
