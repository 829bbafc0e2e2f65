// Looks for a batch by time in a partition that is copied to other nodes. Each member answers for what
// it holds; the first of their batches is the answer, or for the newest record the one with the
// highest timestamp.

import type { NodeId, Offset, Slot } from "../../base/ids.ts";
import { askAgainMs, lookupWaitMsMax } from "../../base/limits.ts";
import type { LookupBy, ReadOutcome } from "../../base/node_contract.ts";
import type { LookupMessage } from "../replication/replication.ts";
import { batchBaseOffset, batchMaxTimestamp } from "../../wire/batch.ts";
import type { Broker } from "../broker/broker.ts";
import { epochsBetween, isCovered, isKept, membersOf } from "../broker/coverage.ts";

type Ask = Extract<LookupMessage, { kind: "lookup-ask" }>;

interface Job {
  readonly ask: Ask;
  readonly done: (outcome: ReadOutcome) => void;
  readonly since: number;
  readonly answered: Set<NodeId>;
  best: Uint8Array | null;
  askedAt: number;
}

const noRecords = new Uint8Array(0);

export class RemoteLookups {
  readonly #broker: Broker;
  readonly #send: (to: NodeId, message: LookupMessage) => void;
  readonly #jobs = new Map<number, Job>();
  #requests = 0;

  constructor(broker: Broker, send: (to: NodeId, message: LookupMessage) => void) {
    this.#broker = broker;
    this.#send = send;
  }

  /** `done` runs in a later step. */
  find(
    slot: Slot,
    by: LookupBy,
    value: number,
    from: Offset,
    limit: Offset,
    done: (outcome: ReadOutcome) => void,
  ): void {
    this.#requests += 1;
    const request = this.#requests;
    const ask = { kind: "lookup-ask", slot, request, by, value, from, limit } as const;
    const since = this.#broker.now;
    const job: Job = { ask, done, since, answered: new Set(), best: null, askedAt: since };
    this.#jobs.set(request, job);
    this.#askAll(job);
  }

  ceased(slot: Slot): void {
    for (const job of this.#jobs.values()) if (job.ask.slot === slot) this.#end(job, "failed");
  }

  tick(now: number): void {
    for (const job of this.#jobs.values()) {
      if (now - job.since >= lookupWaitMsMax) this.#end(job, "failed");
      else if (now - job.askedAt >= askAgainMs) this.#askAll(job);
    }
  }

  received(from: NodeId, message: LookupMessage): void {
    if (message.kind === "lookup-ask") return this.#look(from, message);
    const job = this.#jobs.get(message.request);
    // Whoever cannot tell may be able to when it is asked again.
    if (job === undefined || !message.isCertain) return;
    const { batch } = message;
    // One that has not learned the end of an epoch tells of a batch that nobody kept, and not of the next.
    if (batch.byteLength > 0 && !isKept(this.#broker.image, job.ask.slot, viewOf(batch), 0)) return;
    job.answered.add(from);
    if (batch.byteLength > 0 && isBetter(job.ask.by, batch, job.best))
      job.best = new Uint8Array(batch);
    const { slot, from: start, limit } = job.ask;
    const epochs = epochsBetween(this.#broker.image, slot, start, limit);
    if (isCovered(epochs, (node) => job.answered.has(node))) this.#end(job, "ok");
  }

  #askAll(job: Job): void {
    const { slot, from, limit } = job.ask;
    job.askedAt = this.#broker.now;
    const epochs = epochsBetween(this.#broker.image, slot, from, limit);
    const nodes = membersOf(epochs);
    // Since the last one has answered, epochs may have moved or been trimmed.
    const isEnough = job.answered.size > 0 && isCovered(epochs, (node) => job.answered.has(node));
    if (nodes.size === 0 || isEnough) return this.#end(job, "ok");
    for (const to of nodes) if (!job.answered.has(to)) this.#send(to, job.ask);
  }

  #look(to: NodeId, { slot, request, by, value, from, limit }: Ask): void {
    this.#broker.lookupOwn(slot, by, value, from, limit, ({ status, records }) => {
      const isCertain = status === "ok" || status === "absent";
      this.#send(to, { kind: "lookup-told", slot, request, isCertain, batch: records });
    });
  }

  #end({ ask, done, best }: Job, status: "ok" | "failed"): void {
    this.#jobs.delete(ask.request);
    done({
      status,
      records: status === "ok" ? (best ?? noRecords) : noRecords,
      nextOffset: ask.from,
    });
  }
}

function isBetter(by: LookupBy, batch: Uint8Array, than: Uint8Array | null): boolean {
  if (than === null) return true;
  const [a, b] = [viewOf(batch), viewOf(than)];
  const isEarlier = batchBaseOffset(a, 0) < batchBaseOffset(b, 0);
  if (by === "timestamp") return isEarlier;
  const newer = batchMaxTimestamp(a, 0) - batchMaxTimestamp(b, 0);
  return newer > 0 || (newer === 0 && isEarlier);
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
