import { expect, test } from "bun:test";
import fc from "fast-check";
import { smallRequestBytesMax } from "../../../limits/limits.ts";
import { Budget, type Claim } from "../../../limits/budget.ts";
import { RequestBudget } from "./request_budget.ts";

const chunkBytes = 2 * smallRequestBytesMax;

/** A connection that receives one request, a chunk at a time. */
class Upload {
  chunks = 0;
  isPaused = false;
  readonly hasPartialRequest = true;
  readonly owner: string;
  readonly #budget: RequestBudget;
  readonly #claim: Claim;
  constructor(pool: Budget, budget: RequestBudget, owner = "a") {
    this.owner = owner;
    this.#budget = budget;
    this.#claim = pool.claim(owner, () => expect.unreachable("a connection was evicted"));
  }
  updateReading(): void {
    this.isPaused = !this.#budget.update(this, this.#claim, this.chunks * chunkBytes);
  }
}

test("request budget: an owner's concurrent requests all complete without an eviction", () => {
  const sizes = fc.array(fc.integer({ min: 1, max: 8 }), { minLength: 30, maxLength: 40 });
  fc.assert(
    fc.property(sizes, fc.infiniteStream(fc.nat()), (requests, choices) => {
      const pool = new Budget(200 * chunkBytes);
      const budget = new RequestBudget(pool);
      pool.charge("a", 140 * chunkBytes);
      const uploads = new Map(requests.map((size) => [new Upload(pool, budget), size]));
      for (const choice of choices) {
        if (uploads.size === 0) break;
        const reading = [...uploads.keys()].filter(({ isPaused }) => !isPaused);
        const upload = reading[choice % reading.length];
        if (upload === undefined) throw new Error("every connection is paused");
        upload.chunks += 1;
        if (upload.chunks === uploads.get(upload)) {
          upload.chunks = 0;
          uploads.delete(upload);
        }
        upload.updateReading();
      }
      expect(pool.used).toBe(140 * chunkBytes);
    }),
  );
});

test("request budget: small requests and other owners continue while one owner is paused", () => {
  const pool = new Budget(100 * chunkBytes);
  const budget = new RequestBudget(pool);
  const uploads = Object.entries({ a: [76, 2, 0.5], b: [2, 2] }).flatMap(([owner, sizes]) =>
    sizes.map((chunks) => Object.assign(new Upload(pool, budget, owner), { chunks })),
  );
  for (const upload of uploads) upload.updateReading();
  expect(uploads.map(({ isPaused }) => isPaused)).toEqual([false, true, false, false, false]);
});
