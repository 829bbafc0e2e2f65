import { expect, test } from "bun:test";
import { SimRandom } from "../../../../../test/sim/random.ts";
import { JobState } from "../../../../contracts/log/jobs.ts";
import {
  hasResults,
  linkOf,
  sequenceOf,
  shiftAddresses,
} from "../../../../contracts/log/outcome_pages.ts";
import { noId, none } from "./job_options.ts";
import { Outcomes } from "./outcomes.ts";
import { Pages } from "./pages.ts";

const { done, dead, canceled, duplicate, removed, unknown } = JobState;
const digestOf = (id: number) => ({ id: id * 1_000_003, idCheck: id });
const resultOf = (size: number, fill: number) => new Uint8Array(size).fill(fill);

class Store {
  readonly saved = new Map<number, Uint8Array>();
  pages = new Pages([]);
  outcomes = new Outcomes(this.pages, [], Infinity, () => 0);

  save(pages = this.pages.takeChanges(0, 0)): void {
    for (const { id, bytes } of pages)
      if (bytes.length === 0) this.saved.delete(id);
      else this.saved.set(id, bytes);
  }

  load(): Outcomes {
    const stored = Array.from(this.saved, ([id, bytes]) => ({ id, bytes: bytes.slice() }));
    this.pages = new Pages(stored);
    return (this.outcomes = new Outcomes(this.pages, stored, Infinity, () => 0));
  }

  of(id: number) {
    return this.outcomes.ofIds([digestOf(id)]).get(digestOf(id).id);
  }
}

test.each([1, 2, 3])(
  "outcomes: an ID has its latest outcome or none, whatever pages are dropped (seed %d)",
  (seed) => {
    const random = new SimRandom(seed);
    const store = new Store();
    const latest = new Map<number, { offset: number; state: number; size: number }>();
    let foundCount = 0;
    for (let offset = 0; offset < 20_000; offset += 1) {
      const { outcomes } = store;
      const id = random.below(600);
      const state = random.pick([done, done, done, dead, canceled, removed, duplicate]);
      const size = random.pick([0, 8, 9, 2000]);
      const value = state === dead ? "error" : resultOf(size, offset);
      outcomes.resultFlow = random.pick(["moving", "delayed"] as const);
      outcomes.add(offset, digestOf(id), state, 1, value);
      if (state !== duplicate) latest.set(id, { offset, state, size });
      expect(outcomes.at(offset)?.state).toBe(state);
      if (random.chance(50))
        for (const each of outcomes.held.oldest(10_000)) outcomes.held.release(each, 7);
      if (random.chance(2)) outcomes.shrink(random.below(40_000));
      if (random.chance(100)) store.save();
      // The coordinator drops the oldest pages of a ring, some of which the leader saves again.
      if (random.chance(5)) {
        const ring = random.below(4);
        const pages = [...store.saved].filter(([, bytes]) => linkOf(bytes).ring === ring);
        pages.sort(([, a], [, b]) => sequenceOf(a) - sequenceOf(b));
        for (const [page] of pages.slice(0, random.below(9))) store.saved.delete(page);
      }
      if (random.chance(3)) {
        store.save();
        store.load();
      }
      const asked = random.below(600);
      const found = store.of(asked);
      if (found === undefined) continue;
      foundCount += 1;
      const expected = latest.get(asked);
      expect(found).toMatchObject({ offset: expected?.offset, state: expected?.state });
      if (found.state !== done) continue;
      if (found.storedResult !== null) expect(found.storedResult.size).toBe(expected?.size ?? -1);
      else expect(found.result).toEqual(resultOf(expected?.size ?? -1, found.offset));
    }
    expect(foundCount).toBeGreaterThan(5000);
  },
);

test("outcomes: a load drops the pages before a missing one", () => {
  const store = new Store();
  for (let offset = 0; offset < 300; offset += 1)
    store.outcomes.add(offset, digestOf(offset % 150 === 0 ? 0 : offset), done, 1);
  store.save();
  store.saved.delete(-2);
  store.load();
  expect([store.of(0), store.of(1), store.of(299)?.offset]).toEqual([undefined, undefined, 299]);
});

test("outcomes: a queue keeps 200,000 outcomes with addresses, and a million removals displace none", () => {
  const { outcomes } = new Store();
  outcomes.resultFlow = "moving";
  const result = resultOf(10_000, 1);
  for (let offset = 0; offset < 200_000; offset += 1) {
    outcomes.add(offset, digestOf(offset), done, 1, result);
    for (const each of outcomes.held.oldest(1)) outcomes.held.release(each, offset);
  }
  expect(outcomes.stateOf(digestOf(0))).toBe(done);
  expect(outcomes.bytes / 200_000).toBeLessThan(56);
  for (let offset = 200_000; offset < 1_200_000; offset += 1)
    outcomes.add(offset, noId, removed, 0);
  expect(outcomes.at(0)?.storedResult).toMatchObject({ offset: 0, size: 10_000 });
  expect([outcomes.at(200_000), outcomes.at(1_199_999)?.state]).toEqual([undefined, removed]);
  expect(outcomes.completeFrom).toBeGreaterThan(1_100_000);
});

test("outcomes: without a results topic, the oldest results go, and their outcomes stay", () => {
  const store = new Store();
  for (let id = 0; id < 1000; id += 1)
    store.outcomes.add(id, digestOf(id), done, 1, resultOf(10_000, id));
  store.save();
  expect(store.load().completeFrom).toBeLessThan(2);
  expect(store.of(0)).toMatchObject({ state: done, result: null, droppedResultBytes: 10_000 });
  expect(store.of(999)?.result).toEqual(resultOf(10_000, 999));
});

test("outcomes: a save that waits for addresses gets no later outcome", () => {
  const store = new Store();
  const { outcomes } = store;
  outcomes.resultFlow = "moving";
  outcomes.add(0, digestOf(0), done, 1, resultOf(5000, 1));
  const pages = store.pages.takeChanges(0, 0);
  const awaited = outcomes.held.awaitLarge();
  outcomes.add(1, digestOf(1), done, 1, resultOf(5000, 2));
  expect(awaited.isStored()).toBe(false);
  for (const each of outcomes.held.oldest(1)) outcomes.held.release(each, 40);
  expect(awaited.isStored()).toBe(true);
  store.save(awaited.withAddresses(pages));
  expect([...store.saved.values()].some(hasResults)).toBe(false);
  for (const [id, bytes] of store.saved) store.saved.set(id, shiftAddresses(bytes, 40, 2));
  store.load();
  expect([store.of(0)?.storedResult?.offset, store.of(1)]).toEqual([42, undefined]);
});

test("outcomes: after a reset, an offset has the outcome of its latest run", () => {
  const store = new Store();
  for (const state of [done, dead, canceled, removed, done]) {
    store.outcomes.add(5, noId, state, 1);
    store.save();
    expect(store.load().at(5)?.state).toBe(state);
  }
  expect(store.outcomes.list(done, 0, 10)).toEqual([5]);
});

test("outcomes: a mark outlasts its dead job, and a duplicate is no outcome of its ID", () => {
  const { outcomes } = new Store();
  const job = { ...digestOf(1), isChecked: true };
  outcomes.add(3, job, dead, 1, "x".repeat(3000));
  outcomes.add(4, digestOf(1), duplicate, 0);
  expect(outcomes.latestOf(job)).toEqual({ offset: 3, state: dead, isChecked: true });
  outcomes.shrink(2500);
  expect(outcomes.latestOf(job)).toEqual({ offset: 3, state: unknown, isChecked: true });
  outcomes.add(none, job, removed, 0);
  expect(outcomes.stateOf(job)).toBe(removed);
});
