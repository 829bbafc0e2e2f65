// The store as replication sees it: copies of batches by partition, epoch and base offset, fences, and
// what a partition holds of an epoch. A partition may have gaps and copies that came late; orphans are
// dropped before anything of a later epoch is stored.
//
// Answers come through the sink and never within the call that asks. What may be there is never called
// absent. A call that finds no room says so: who sent the copy or the question sends it again.

import type { BatchCopy, CopyOutcome } from "../../base/replica_batch.ts";
import { type LeaderEpoch, offset, type Offset, type Slot, type Ticket } from "../../base/ids.ts";
import { diskRequestsQueuedMax } from "../../base/limits.ts";
import { type Completion, Status, type Store } from "../../storage/storage.ts";
import { batchBaseOffset, batchCrc, batchHeaderBytes } from "../../wire/batch.ts";
import type { Input } from "../../base/node_contract.ts";
import type { Streams } from "./streams.ts";

/** When a copy counts as stored: synced, or in the hands of the operating system. */
export type Level = "fsync" | "os";

const noLimit = offset(Number.MAX_SAFE_INTEGER);
const noDigest = new Float64Array(0);

interface Survey {
  readonly kind: "survey";
  readonly request: number;
  readonly stream: number;
  readonly epoch: LeaderEpoch;
  readonly to: Offset;
  readonly level: Level;
  from: Offset;
  isCertain: boolean;
  readonly pages: Float64Array[];
}

interface Reading {
  readonly kind: "read";
  readonly request: number;
  readonly stream: number;
  /** 0: of whatever epoch. */
  readonly epoch: number;
  readonly at: Offset;
  readonly limit: Offset;
  readonly bytesMax: number;
}

type Question = Survey | Reading;

interface Drop {
  readonly slot: Slot;
  readonly epoch: LeaderEpoch;
  readonly from: Offset;
}

export class Copies {
  readonly #store: Store;
  readonly #streams: Streams;
  readonly #input: (input: Input) => void;
  readonly #asked = new Map<number, Question>();
  /** Questions that found all reader slots taken. */
  readonly #queued: Question[] = [];
  /** Drops that found no room, in their order. Their partitions take and show nothing meanwhile. */
  #drops: Drop[] = [];
  #nextId = 1;

  constructor(store: Store, streams: Streams, input: (input: Input) => void) {
    this.#input = input;
    this.#store = store;
    this.#streams = streams;
  }

  /**
   * Stages one copy and returns the ticket behind it, or that of the first when it is there already.
   * Null: there is no room now.
   */
  append(
    slot: Slot,
    epoch: LeaderEpoch,
    base: Offset,
    count: number,
    highWatermark: Offset,
    sync: boolean,
    batch: Uint8Array,
  ): Ticket | null {
    if (this.isHeld(slot)) return null;
    const stream = this.#streams.of(slot);
    return this.#store.append(stream, epoch, base, count, highWatermark, sync, batch);
  }

  /** Behind everything that is staged. Null: there is no room now. */
  fence(slot: Slot, epoch: LeaderEpoch): Ticket | null {
    return this.#store.fence(this.#streams.of(slot), epoch);
  }

  /**
   * Copies of the epoch and of older ones from `from` on are not seen again, also after a start. It is
   * said before anything of a later epoch is stored, and may be said again.
   */
  drop(slot: Slot, epoch: LeaderEpoch, from: Offset): void {
    if (!this.isHeld(slot) && this.#store.drop(this.#streams.of(slot), epoch, from)) return;
    this.#drops.push({ slot, epoch, from });
  }

  /** True: a drop waits for room, and until then reads would show orphans. */
  isHeld(slot: Slot): boolean {
    return this.#drops.length > 0 && this.#drops.some((drop) => drop.slot === slot);
  }

  /** Copies of the epoch whose offsets lie from `from` on and below `to`, as far as they are stored. */
  survey(
    request: number,
    slot: Slot,
    epoch: LeaderEpoch,
    from: Offset,
    to: Offset,
    level: Level,
  ): void {
    const stream = this.#streams.of(slot);
    const known = { isCertain: true, pages: [] };
    this.#ask({ kind: "survey", request, stream, epoch, from, to, level, ...known });
  }

  /** The copy of the epoch that holds the offset. */
  readCopy(request: number, slot: Slot, epoch: LeaderEpoch, base: Offset): void {
    const stream = this.#streams.of(slot);
    this.#ask({ kind: "read", request, stream, epoch, at: base, limit: noLimit, bytesMax: 0 });
  }

  /** The copies that follow each other from the one that holds `at` on: at least one, if it is there. */
  readRun(request: number, slot: Slot, at: Offset, limit: Offset, bytesMax: number): void {
    const stream = this.#streams.of(slot);
    const question = { kind: "read", request, stream, epoch: 0, at, limit, bytesMax } as const;
    if (this.isHeld(slot)) this.#refuse(question);
    else this.#ask(question);
  }

  /** What found no room is tried again. */
  retry(): void {
    while (this.#drops.length > 0) {
      const [drop] = this.#drops;
      const stream = drop === undefined ? null : this.#streams.find(drop.slot);
      if (drop !== undefined && stream !== null)
        if (!this.#store.drop(stream, drop.epoch, drop.from)) break;
      this.#drops.shift();
    }
    let taken = 0;
    for (const question of this.#queued) {
      if (!this.#begins(question)) break;
      taken += 1;
    }
    if (taken > 0) this.#queued.splice(0, taken);
  }

  complete(completion: Completion): void {
    const question = this.#asked.get(completion.request);
    if (question === undefined) return;
    this.#asked.delete(completion.request);
    const isOk = completion.status === Status.ok;
    const taken = this.#store.takeSlot(completion.slot, isOk ? completion.bytes : 0);
    if (question.kind === "survey") this.#page(question, isOk ? taken : null, completion);
    else
      this.#input({
        kind: "copy-read",
        request: question.request,
        outcome: answerOf(completion, taken),
      });
  }

  #page(survey: Survey, page: Uint8Array | null, completion: Completion): void {
    if (page === null) survey.isCertain = false;
    else {
      const numbers = new Float64Array(page.buffer, page.byteOffset, page.byteLength / 8);
      if (numbers[0] !== 1) survey.isCertain = false;
      if (numbers.length > 1) survey.pages.push(numbers.subarray(1));
      survey.from = offset(completion.nextOffset);
      if (survey.from < survey.to) return this.#ask(survey);
    }
    this.#input({
      kind: "surveyed",
      request: survey.request,
      outcome: { digest: joined(survey.pages), isCertain: survey.isCertain },
    });
  }

  #ask(question: Question): void {
    if (this.#queued.length === 0 && this.#begins(question)) return;
    if (this.#queued.length < diskRequestsQueuedMax) this.#queued.push(question);
    else this.#refuse(question);
  }

  /** False: all slots are taken. */
  #begins(question: Question): boolean {
    const id = this.#nextId;
    const status = this.#submit(question, id);
    if (status === Status.busy) return false;
    if (status === Status.ok) {
      this.#nextId = id === 0xffffffff ? 1 : id + 1;
      this.#asked.set(id, question);
    } else this.#refuse(question);
    return true;
  }

  #submit(question: Question, id: number): number {
    const { stream } = question;
    if (question.kind === "survey") {
      const { epoch, from, to, level } = question;
      return this.#store.digestLater(id, stream, epoch, from, to, level === "os");
    }
    const { epoch, at, limit, bytesMax } = question;
    return this.#store.copyLater(id, stream, epoch, at, limit, bytesMax);
  }

  /** The partition is deleted, the store closes, or too many wait. Told when the caller is done. */
  #refuse(question: Question): void {
    setImmediate(() => {
      if (question.kind === "survey")
        this.#input({
          kind: "surveyed",
          request: question.request,
          outcome: { digest: noDigest, isCertain: false },
        });
      else
        this.#input({ kind: "copy-read", request: question.request, outcome: { kind: "failed" } });
    });
  }
}

function joined(pages: readonly Float64Array[]): Float64Array {
  const [first = noDigest] = pages;
  if (pages.length < 2) return first;
  const digest = new Float64Array(pages.reduce((length, page) => length + page.length, 0));
  let at = 0;
  for (const page of pages) {
    digest.set(page, at);
    at += page.length;
  }
  return digest;
}

/** Status of a read that brought no batch: an error of the medium is never "absent". */
function answerOf({ status, nextOffset }: Completion, batch: Uint8Array): CopyOutcome {
  switch (status) {
    case Status.ok:
      // One is there that reaches beyond the limit.
      if (batch.byteLength === 0) return { kind: "failed" };
      return { kind: "ok", copy: copyOf(batch, nextOffset) };
    case Status.absent:
    case Status.out_of_range:
      return { kind: "absent" };
    case Status.damaged:
      return { kind: "damaged" };
    default:
      return { kind: "failed" };
  }
}

function copyOf(batch: Uint8Array, end: number): BatchCopy {
  const view = new DataView(batch.buffer, batch.byteOffset, batchHeaderBytes);
  const base = batchBaseOffset(view, 0);
  return { base: offset(base), count: end - base, checksum: batchCrc(view, 0), batch };
}
