// Takes the Produce requests of HTTP, RPC and other nodes through the write queue. They have no
// connection that orders them, so each of an owner's partitions is a writer: its requests start in
// the order of their arrival, and those for other partitions may pass them.

import type { ProduceRequest } from "../../../proto/kafka/00_produce.ts";
import { recordBytesOf } from "../access/quotas/record_bytes.ts";
import type { WriteQueue } from "../admission/write_queue.ts";

interface Waiting {
  readonly owner: string;
  readonly bytes: number;
  /** One for each of its partitions. */
  readonly writers: readonly string[];
  readonly start: () => void;
  /** The earlier requests that have to start first, and the later ones that wait for this one. */
  predecessorCount: number;
  readonly successors: Waiting[];
}

export class ProduceOrder {
  readonly #queue: WriteQueue;
  /** The newest waiting request of each writer. */
  readonly #tails = new Map<string, Waiting>();
  /** Requests without predecessors that have yet to enter the queue. */
  readonly #ready: Waiting[] = [];
  #isEntering = false;

  constructor(queue: WriteQueue) {
    this.#queue = queue;
  }

  /** Calls `start` now if the node has room, or else in a later `grant` of the queue. */
  add(owner: string, topics: ProduceRequest["topics"], start: () => void): void {
    const bytes = recordBytesOf(topics);
    if (this.#tails.size === 0 && this.#queue.canSkip(bytes)) return start();
    const writers = topics.flatMap(({ name, topicId, partitions }) =>
      partitions.map(({ index }) => `${name} ${topicId} ${index} ${owner}`),
    );
    const request: Waiting = { owner, bytes, writers, start, predecessorCount: 0, successors: [] };
    for (const writer of writers) {
      const tail = this.#tails.get(writer);
      this.#tails.set(writer, request);
      if (tail === undefined || tail === request) continue;
      tail.successors.push(request);
      request.predecessorCount += 1;
    }
    if (request.predecessorCount === 0) this.#ready.push(request);
    this.#enterReady();
  }

  /** A loop instead of recursion, because thousands of small requests can start at once. */
  #enterReady(): void {
    if (this.#isEntering) return;
    this.#isEntering = true;
    for (let next = this.#ready.shift(); next !== undefined; next = this.#ready.shift()) {
      const request = next;
      const turn = this.#queue.enter(request.owner, request.writers[0] ?? "", request.bytes, () => {
        turn?.end();
        this.#start(request);
        this.#enterReady();
      });
      if (turn === null) this.#start(request);
    }
    this.#isEntering = false;
  }

  #start(request: Waiting): void {
    request.start();
    for (const writer of request.writers)
      if (this.#tails.get(writer) === request) this.#tails.delete(writer);
    for (const successor of request.successors) {
      successor.predecessorCount -= 1;
      if (successor.predecessorCount === 0) this.#ready.push(successor);
    }
  }
}
