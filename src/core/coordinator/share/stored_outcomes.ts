// The pages of outcomes that one shard has. They do not count toward the memory of their groups, but toward
// the node's share for outcomes, and the shard drops the oldest when that is full (ADR 405). The queue's
// leader does not learn of that. If it saves such a page again, its next load finds the gap after that page.

import {
  isOutcomesPage,
  lastTimeOf,
  linkOf,
  outcomeKeptMs,
  ringBytesMax,
  sequenceOf,
  withoutResults,
} from "../../../contracts/log/outcome_pages.ts";
import { elementAt } from "../../../base/arrays.ts";
import { groupRecordsPerStep } from "../../../limits/limits.ts";
import type { Operation } from "../group/operation.ts";
import type { PartitionKey, ShareRecord } from "./records.ts";

interface Queue {
  readonly key: PartitionKey;
  readonly pages: Map<number, Uint8Array>;
  bytes: number;
}

interface Shard {
  write(operation: Operation, record: ShareRecord): void;
  execute(plan: (operation: Operation) => void): void;
}

/** The newest results are usually about to move to the results topic, so they outlast old outcomes. */
const resultBytesMin = 64 * 1024;

function bytesOf(page: Uint8Array | undefined): number {
  return page === undefined ? 0 : 200 + page.length;
}

export class StoredOutcomes {
  bytes = 0;
  readonly #shard: Shard;
  readonly #queues = new Map<string, Queue>();

  constructor(shard: Shard) {
    this.#shard = shard;
  }

  /** Call for each page that changes. `bytes` must stay as they are. */
  onPage({ group, topicId, partition }: PartitionKey, id: number, bytes: Uint8Array | undefined) {
    const page = bytes !== undefined && isOutcomesPage(bytes) ? bytes : undefined;
    if (id >= 0 || (page === undefined && this.#queues.size === 0)) return;
    const name = `${topicId}/${partition}/${group}`;
    const key = { group, topicId, partition };
    const queue: Queue = this.#queues.get(name) ?? { key, pages: new Map(), bytes: 0 };
    const growth = bytesOf(page) - bytesOf(queue.pages.get(id));
    queue.bytes += growth;
    this.bytes += growth;
    if (page === undefined) queue.pages.delete(id);
    else queue.pages.set(id, page);
    if (queue.pages.size === 0) this.#queues.delete(name);
    else this.#queues.set(name, queue);
  }

  /** The memory of each queue. */
  sizes(): number[] {
    return Array.from(this.#queues.values(), ({ bytes }) => bytes);
  }

  /** Takes each queue toward `bytesMax`, as far as one operation can. */
  shrink(bytesMax: number): void {
    const large = [...this.#queues.values()].filter(({ bytes }) => bytes > bytesMax);
    if (large.length === 0) return;
    this.#shard.execute((operation) => {
      const isDone = (queue: Queue): boolean =>
        queue.bytes <= bytesMax || operation.records.length >= groupRecordsPerStep;
      for (const queue of large) {
        this.#dropResults(operation, queue, isDone);
        this.#dropPages(operation, queue, isDone);
      }
    });
  }

  #dropResults(operation: Operation, queue: Queue, isDone: (queue: Queue) => boolean): void {
    const pages = oldestFirst(queue).map(({ id, bytes }) => {
      const rest = withoutResults(bytes);
      return { id, rest, size: bytes.length - rest.length };
    });
    let left = pages.reduce((sum, { size }) => sum + size, 0);
    for (const { id, rest, size } of pages) {
      if (isDone(queue) || left <= resultBytesMin) return;
      if (size > 0) this.#write(operation, queue, id, rest);
      left -= size;
    }
  }

  /** From the ring that has the largest part of its own bound. */
  #dropPages(operation: Operation, queue: Queue, isDone: (queue: Queue) => boolean): void {
    const rings = ringBytesMax.map(() => ({ weight: 0, pages: new Array<[number, number]>() }));
    for (const { id, bytes } of oldestFirst(queue).reverse()) {
      const { ring } = linkOf(bytes);
      const weight = bytesOf(bytes) / elementAt(ringBytesMax, ring);
      elementAt(rings, ring).weight += weight;
      elementAt(rings, ring).pages.push([id, weight]);
    }
    while (!isDone(queue)) {
      const fullest = rings
        .filter(({ pages }) => pages.length > 0)
        .reduce((a, b) => (b.weight > a.weight ? b : a));
      const [id, weight] = elementAt(fullest.pages.splice(-1), 0);
      fullest.weight -= weight;
      this.#write(operation, queue, id, null);
    }
  }

  /** Drops the expired pages, which an idle queue's leader does not. Returns false if some remain. */
  sweep(operation: Operation): boolean {
    for (const queue of this.#queues.values())
      for (const { id, bytes } of oldestFirst(queue)) {
        if (lastTimeOf(bytes) + outcomeKeptMs > operation.time) break;
        if (operation.records.length >= groupRecordsPerStep) return false;
        this.#write(operation, queue, id, null);
      }
    return true;
  }

  #write(operation: Operation, { key }: Queue, page: number, bytes: Uint8Array | null): void {
    const value = bytes && { bytes };
    this.#shard.write(operation, { kind: "share-backoffs", ...key, page, value });
  }
}

function oldestFirst({ pages }: Queue) {
  return Array.from(pages, ([id, bytes]) => ({ id, bytes, sequence: sequenceOf(bytes) })).sort(
    (a, b) => a.sequence - b.sequence,
  );
}
