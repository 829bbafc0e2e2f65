import { expect, test } from "bun:test";
import fc from "fast-check";
import { smallRequestBytesMax } from "../../../base/limits.ts";
import { RequestBudget } from "./request_budget.ts";

const chunkBytes = 2 * smallRequestBytesMax;

/** A connection that receives one request, a chunk at a time. */
class Upload {
  chunks = 0;
  isPaused = false;
  readonly #budget: RequestBudget;
  constructor(budget: RequestBudget) {
    this.#budget = budget;
  }
  updateReading(): void {
    this.#budget.update(this, this.chunks * chunkBytes);
    this.isPaused = !this.#budget.admit(this);
  }
}

test("request budget: concurrent requests stay within the budget and all complete", () => {
  const [budgetChunks, requestChunksMax] = [10, 30];
  const sizes = fc.array(fc.integer({ min: 1, max: requestChunksMax }), { minLength: 5 });
  fc.assert(
    fc.property(sizes, fc.infiniteStream(fc.nat()), (requests, choices) => {
      const budget = new RequestBudget(budgetChunks * chunkBytes);
      const uploads = new Map(requests.map((size) => [new Upload(budget), size]));
      for (const choice of choices) {
        if (uploads.size === 0) break;
        const reading = [...uploads.keys()].filter(({ isPaused }) => !isPaused);
        const upload = reading[choice % reading.length];
        if (upload === undefined) throw new Error("every connection is paused");
        upload.chunks += 1;
        const total = [...uploads.keys()].reduce((sum, { chunks }) => sum + chunks, 0);
        // One connection overdraws, and each pauses only after the chunk that it has just read.
        expect(total).toBeLessThanOrEqual(budgetChunks + requestChunksMax + requests.length);
        if (upload.chunks === uploads.get(upload)) {
          upload.chunks = 0;
          uploads.delete(upload);
        }
        upload.updateReading();
      }
      expect(budget.isExhausted).toBe(false);
    }),
  );
});

test("request budget: small requests continue while the budget is exhausted", () => {
  const budget = new RequestBudget(chunkBytes);
  const uploads = [2, 2, 0.5].map((chunks) => Object.assign(new Upload(budget), { chunks }));
  for (const upload of uploads) upload.updateReading();
  expect(uploads.map(({ isPaused }) => isPaused)).toEqual([false, true, false]);
});
