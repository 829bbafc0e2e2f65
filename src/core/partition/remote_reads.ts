// Reads of committed records that clients want from this node and that it does not hold: in the striped
// strategies most of them, in the others what recovery left on other members. Members are asked one
// after the other; what they send is a run of whole batches.
//
// The members of the offset's row come first, those in the rack of this node before the others: one of width - W + 1 of them has it. A reader that
// begins in the middle of a batch may ask about the row of the next block, so the other nodes of the
// table follow. Silence and "unknown" say nothing: only when all deny it is the answer "absent".

import { assert } from "../../base/assert.ts";
import { memberAt, nodesetOf, rowOf } from "../../base/copyset.ts";
import { ownerOf } from "../../base/epochs.ts";
import { type LeaderEpoch, type NodeId, offset, type Slot } from "../../base/ids.ts";
import { askAgainMs } from "../../base/limits.ts";
import type { ReadOutcome, ReadPart } from "../../base/node_contract.ts";
import type { PeerMessage, ReadAnswer } from "../replication/replication.ts";
import type { Broker } from "../broker/broker.ts";

interface Job {
  readonly part: ReadPart;
  /** The epoch in which everything below the limit of the part was committed. */
  readonly epoch: LeaderEpoch;
  readonly done: (outcome: ReadOutcome) => void;
  /** Who is still to be asked, the next one last. */
  readonly left: NodeId[];
  asked: NodeId;
  askedAt: number;
  /** Everybody so far has denied it. */
  isDenied: boolean;
}

const noRecords = new Uint8Array(0);

export class RemoteReads {
  readonly #broker: Broker;
  readonly #send: (to: NodeId, message: PeerMessage) => void;
  readonly #jobs = new Map<number, Job>();
  #requests = 0;
  /** Records that others have sent. */
  bytes = 0;

  constructor(broker: Broker, send: (to: NodeId, message: PeerMessage) => void) {
    this.#broker = broker;
    this.#send = send;
  }

  /**
   * `own` is what the disk of this node says of the range. `done` runs in a later step, or at once where
   * nobody can be asked.
   */
  read(part: ReadPart, own: ReadOutcome, done: (outcome: ReadOutcome) => void): void {
    const { image, settings } = this.#broker;
    // Deleted while the disk read.
    if (image.slotTopic(part.slot) === undefined) return done({ ...own, status: "failed" });
    const epochs = image.epochsOf(part.slot);
    const owner = ownerOf(epochs, part.offset);
    const newest = ownerOf(epochs, part.limit - 1);
    if (owner === undefined || newest === undefined) return done({ ...own, status: "failed" });
    const { placement } = owner;
    const row = rowOf(placement, part.offset);
    const members: NodeId[] = [];
    for (let position = 0; position < placement.table.width; position += 1)
      members.push(memberAt(placement.table, row, position));
    const others = nodesetOf(placement.table).filter((node) => !members.includes(node));
    const turn = part.offset % members.length;
    const rack = image.nodeOf(settings.nodeId)?.rack;
    const isNear = (node: NodeId): boolean => image.nodeOf(node)?.rack === rack;
    const turned = [...members.slice(turn), ...members.slice(0, turn)];
    const [near, far] = [turned.filter(isNear), turned.filter((node) => !isNear(node))];
    const order = [...near, ...far, ...others];
    const left = order.filter((node) => node !== settings.nodeId).reverse();
    this.#requests += 1;
    const [asked, isDenied] = [settings.nodeId, own.status === "absent"];
    const job = { part, epoch: newest.epoch, done, left, asked, askedAt: 0, isDenied };
    this.#jobs.set(this.#requests, job);
    this.#next(this.#requests, job);
  }

  answered(from: NodeId, request: number, answer: ReadAnswer): void {
    const job = this.#jobs.get(request);
    if (job === undefined || job.asked !== from) return;
    const { part } = job;
    if (answer.kind === "trimmed")
      return this.#end(request, job, { status: "out-of-range", records: noRecords });
    if (answer.kind === "present") {
      const { base, count, batch } = answer.copy;
      assert(count > 0, "a copy has records");
      if (base <= part.offset && part.offset < base + count) {
        const nextOffset = offset(base + count);
        this.bytes += batch.byteLength;
        return this.#end(request, job, { status: "ok", records: batch, nextOffset });
      }
    }
    if (answer.kind !== "absent" && answer.kind !== "elsewhere") job.isDenied = false;
    this.#next(request, job);
  }

  tick(now: number): void {
    for (const [request, job] of this.#jobs) {
      if (now - job.askedAt < askAgainMs) continue;
      job.isDenied = false;
      this.#next(request, job);
    }
  }

  /** The partition is led no more, or its copies are gone. */
  ceased(slot: Slot): void {
    for (const [request, job] of this.#jobs)
      if (job.part.slot === slot) this.#end(request, job, { status: "failed", records: noRecords });
  }

  #next(request: number, job: Job): void {
    const to = job.left.pop();
    if (to === undefined) {
      const status = job.isDenied ? "absent" : "failed";
      return this.#end(request, job, { status, records: noRecords });
    }
    const { slot, offset: at, limit, bytesMax } = job.part;
    job.asked = to;
    job.askedAt = this.#broker.now;
    this.#send(to, {
      kind: "read",
      request,
      slot,
      offset: at,
      bytesMax,
      highWatermarkEpoch: job.epoch,
      highWatermark: limit,
    });
  }

  #end(
    request: number,
    { part, done }: Job,
    outcome: Pick<ReadOutcome, "status" | "records"> & Partial<ReadOutcome>,
  ): void {
    this.#jobs.delete(request);
    done({ nextOffset: part.offset, ...outcome });
  }
}
