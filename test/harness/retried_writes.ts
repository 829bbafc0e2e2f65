// Writes lists of records with an Idempotency-Key, repeats them at random, and checks every offset that
// any attempt has returned against the log. The caller adds partitions and injects faults meanwhile.

import { deepEqual, equal, ok } from "node:assert/strict";
import { elementAt } from "../../src/base/arrays.ts";
import type { Random } from "../../src/base/random.ts";

/** Posts JSON to the topic's records. Null if there was no response. */
type Post = (body: string, headers: Record<string, string>) => Promise<Response | null>;

interface Write {
  readonly key: string;
  /** Each value is a number that no other record has. */
  readonly records: readonly { key: string | null; value: number; partition: number | null }[];
}

/** How many of the latest writes are repeated. */
const repeatedWritesMax = 20;

export class RetriedWrites {
  attemptCount = 0;
  readonly #random: Random;
  readonly #post: Post;
  readonly #writes: Write[] = [];
  /** By value: PARTITION/OFFSET. */
  readonly #places = new Map<number, string>();
  #recordCount = 0;

  constructor(random: Random, post: Post) {
    this.#random = random;
    this.#post = post;
  }

  get acknowledgedCount(): number {
    return this.#places.size;
  }

  /** Makes one attempt of a new write, or of a recent one, whatever has become of that. */
  async step(): Promise<void> {
    const random = this.#random;
    const writes = this.#writes;
    if (writes.length === 0 || random.below(3) === 0) return this.#attempt(this.#addWrite());
    const age = random.below(Math.min(writes.length, repeatedWritesMax));
    return this.#attempt(elementAt(writes, writes.length - 1 - age));
  }

  #addWrite(): Write {
    const random = this.#random;
    const records = Array.from({ length: 1 + random.below(4) }, () => ({
      key: random.below(4) === 0 ? null : `key-${random.below(50)}`,
      value: (this.#recordCount += 1),
      partition: random.below(8) === 0 ? 0 : null,
    }));
    const write = { key: `write-${this.#writes.length}`, records };
    this.#writes.push(write);
    return write;
  }

  async #attempt({ key, records }: Write): Promise<void> {
    this.attemptCount += 1;
    const headers = { "content-type": "application/json", "idempotency-key": key };
    const response = await this.#post(JSON.stringify({ records }), headers);
    const text = await response?.text().catch(() => undefined);
    if (response === null || text === undefined || response.status > 500) return;
    ok([200, 207].includes(response.status), `${key} was rejected: ${text}`);
    for (const [i, { partition, offset, problem }] of JSON.parse(text).offsets.entries()) {
      if (problem !== undefined) {
        ok(problem.status > 500, `a record of ${key} was rejected: ${text}`);
        continue;
      }
      const { value } = elementAt(records, i);
      const place = `${partition}/${offset}`;
      equal(this.#places.getOrInsert(value, place), place, `record ${value} has two offsets`);
    }
  }

  /** Repeats each write until all of its records are acknowledged. */
  async finish(): Promise<void> {
    for (const write of this.#writes)
      while (!write.records.every(({ value }) => this.#places.has(value)))
        await this.#attempt(write);
  }

  /** `stored` is the whole topic, after `finish`. */
  check(stored: readonly { partition: number; offset: number; value: number }[]): void {
    const places = new Map(stored.map((each) => [each.value, `${each.partition}/${each.offset}`]));
    equal(places.size, stored.length, "a record is stored twice");
    deepEqual(places, this.#places, "a record is not at its acknowledged offset");
  }
}
