// The tracked selector without a node. selector.test.ts has what it shares with the other selectors.

import { expect, test } from "bun:test";
import { concatBytes, elementAt } from "../../../../base/arrays.ts";
import { ErrorCode } from "../../../../base/error_code.ts";
import { Random } from "../../../../base/random.ts";
import { JobHeader, JobState, PostponeScope } from "../../../../contracts/log/jobs.ts";
import {
  AcknowledgeType,
  type DeliveryState,
  postponeType,
  RecordState,
  truncateState,
} from "../../../../contracts/log/share.ts";
import { textHeader } from "../../../../wire/delayed_records.ts";
import { Backoffs } from "../../store/backoffs.ts";
import type { KeyPage } from "../cached_records.ts";
import { readJobHeaders } from "../job_headers.ts";
import { Delivery } from "../selector.ts";
import { type LockedJob, type TrackedRules, TrackedSelector } from "./tracked_selector.ts";

const { accept, release, reject } = AcknowledgeType;
const defaults: TrackedRules = {
  lockMs: 100,
  deliveryLimit: 25,
  locksMax: 2000,
  backoffMs: 10,
  backoffMsMax: 10,
  deadLetterTopic: "",
  isDeclared: true,
  isOrdered: false,
  isFair: false,
  concurrency: 0,
  concurrencyPerKey: 0,
  rateLimitMax: 0,
  rateLimitPerMs: 1000,
};
/** A check visits all jobs, and some tests scan after each of thousands. */
const checkedJobsMax = 500;
const bytes = new Uint8Array(1);
const idOf = (id: number) => new Uint8Array(Buffer.from(`${id}`));

interface Job {
  readonly key?: number;
  readonly id?: number;
  readonly priority?: number;
}

function headersOf({ id = "", priority = 3 }: Omit<Job, "id"> & { id?: number | "" }): Uint8Array {
  const headers = [textHeader(JobHeader.id, id), textHeader(JobHeader.priority, priority)];
  return concatBytes([
    Uint8Array.of(2 * headers.length),
    ...headers.flatMap(({ key, value }) => [
      Uint8Array.of(2 * key.length),
      Buffer.from(key),
      Uint8Array.of(2 * (value?.length ?? 0)),
      value ?? bytes,
    ]),
  ]);
}

/** A log in which null stands for a record that compaction has removed, and the stored state of its queue. */
class Queue {
  readonly log: (Job | null)[];
  rules: TrackedRules;
  state: TrackedSelector;
  now = 0;
  readonly #pages = new Map<number, Uint8Array>();

  constructor(log: (Job | null)[], rules: Partial<TrackedRules> = {}) {
    this.log = log;
    this.rules = { ...defaults, ...rules };
    this.state = this.load({ startOffset: 0, runs: [], deadCount: 0, deletedCount: 0 });
  }

  load(stored: DeliveryState): TrackedSelector {
    const { now } = this;
    const pages = Array.from(this.#pages, ([id, page]) => ({ id, bytes: page.slice() }));
    const own = pages.filter(({ id }) => id >= 0);
    const backoffs = Backoffs.load(
      own,
      stored.startOffset,
      stored.ordered?.scanOffset ?? 0,
      now,
      now,
    );
    const tracking = { secret: [1, 2, 3, 4], replayOffset: 0, recovery: 0, pages, time: now };
    const { decidedOffset = 0, droppedFrom = 0 } = stored.tracked ?? {};
    return new TrackedSelector(stored, this.rules, now, backoffs, {
      ...tracking,
      decidedOffset,
      droppedFrom,
      skippedFrom: -1,
      order: null,
      isLevel11: () => true,
      onMalformed() {},
      wall: () => this.now,
    });
  }

  /** The next leader has the log up to `end`. */
  failOver(end = this.log.length): void {
    const stored = truncateState(this.state.toStored(), end);
    for (const { id, bytes: page } of this.state.takePages(this.now, this.now))
      if (page.length === 0) this.#pages.delete(id);
      else this.#pages.set(id, page);
    this.log.length = end;
    this.state.checkPlaces();
    this.state = this.load(stored);
    this.state.checkPlaces();
  }

  #pageFrom(from: number): KeyPage {
    const { log } = this;
    const page = {
      from,
      to: log.length,
      offset: from - 1,
      digest: -1,
      size: 1,
      headers: () => headersOf(log[page.offset] ?? {}),
      copy: () => ({ offset: page.offset, baseOffset: 0, header: bytes, bytes, isWhole: false }),
      next(): void {
        do page.offset += 1;
        while (log[page.offset] === null);
        page.digest = log[page.offset]?.key ?? -1;
      },
    };
    page.next();
    return page;
  }

  scan(): void {
    const { state, rules } = this;
    state.limitRows(() => true);
    state.prepare(rules, this.now);
    state.scan(this.#pageFrom(state.readOffset), rules);
    if (this.log.length <= checkedJobsMax) state.checkPlaces();
  }

  lock(count: number): LockedJob[] {
    const { state, rules } = this;
    this.scan();
    for (
      let at = state.nextOffset(rules);
      at < Infinity && !state.cache.get(at);
      at = state.nextOffset(rules)
    )
      state.reread(this.#pageFrom(at));
    return state.acquire(new Delivery("a", count, true), Infinity, rules, this.now);
  }

  take(count = 1): number[] {
    const locked = this.lock(count);
    expect(this.state.send(locked, this.rules, this.now)).toBe(true);
    return locked.map(({ job }) => job.offset);
  }

  settle(offset: number, type: number, delayMs = -1): void {
    const batch = { firstOffset: offset, lastOffset: offset, acknowledgeTypes: [type], delayMs };
    expect(this.state.acknowledge("a", [batch], this.rules, this.now)).toBe(0);
  }
}

const jobs = (count: number, jobOf: (i: number) => Job = () => ({})) =>
  Array.from({ length: count }, (_, i) => jobOf(i));

test.each([1, 2, 3, 4, 5, 6])(
  "tracked selector: it starts a job whenever a simple model can, and of the best rank (seed %d)",
  (seed) => {
    const random = new Random([seed, 2, 3, 4], 0);
    const queue = new Queue([], { lockMs: 1e9, isOrdered: seed > 4 });
    const model = new Map<
      number,
      Required<Job> & { phase: "waiting" | "running" | "retrying"; dueAt: number }
    >();
    const best = (): number[] => {
      const { isOrdered, isFair, concurrencyPerKey } = queue.rules;
      const all = [...model];
      const ofKey = (key: number) => all.filter(([, job]) => job.key === key);
      const runningOf = (key: number) =>
        ofKey(key).filter(([, job]) => job.phase === "running").length;
      const ranked = all
        .filter(
          ([at, job]) =>
            job.phase !== "running" &&
            job.dueAt <= queue.now &&
            all.find(([, other]) => other.id === job.id)?.[0] === at &&
            runningOf(job.key) < (concurrencyPerKey || Infinity) &&
            (!isOrdered || ofKey(job.key)[0]?.[0] === at),
        )
        .map(([at, job]) => ({
          at,
          rank: (isOrdered ? 0 : 1000 * job.priority) + (isFair ? runningOf(job.key) : 0),
        }));
      const min = Math.min(...ranked.map(({ rank }) => rank));
      return ranked.filter(({ rank }) => rank === min).map(({ at }) => at);
    };
    for (let step = 0; step < 800; step += 1) {
      const [at = -1, job] = [...model][random.below(model.size + 1)] ?? [];
      const choice = random.below(100);
      if (choice < 22) {
        const sent = {
          key: random.below(9) * 2 ** 40,
          id: random.below(60),
          priority: 1 + random.below(5),
        };
        model.set(queue.log.push(sent) - 1, { ...sent, phase: "waiting", dueAt: 0 });
        queue.scan();
      } else if (choice < 55) {
        const expected = best();
        const [taken] = queue.take();
        expect(taken === undefined ? expected.length === 0 : expected.includes(taken)).toBe(true);
        Object.assign(model.get(taken ?? -1) ?? {}, { phase: "running" });
      } else if (choice < 92 && job?.phase === "running") {
        const delayMs = random.below(8) - 5;
        queue.settle(at, delayMs < 0 ? accept : release, delayMs);
        if (delayMs < 0) model.delete(at);
        else Object.assign(job, { phase: "retrying", dueAt: queue.now + delayMs });
      } else if (choice >= 92 && choice < 96 && job !== undefined) {
        expect(queue.state.cancel(at)).toBe(job.phase !== "running");
        if (job.phase !== "running") model.delete(at);
      } else if (choice === 98) queue.failOver();
      else if (choice === 99)
        queue.rules = {
          ...queue.rules,
          isFair: random.below(2) === 0,
          concurrencyPerKey: random.below(3),
        };
      queue.now += Number(random.below(10) === 0);
      queue.state.checkPlaces();
      expect(queue.state.toStored().ordered?.unfinished).toBe(model.size);
    }
  },
);

test("tracked selector: a job with an ID and a key of its own takes about 100 bytes, which a drain frees", () => {
  const count = 30_000;
  const queue = new Queue(
    jobs(count, (i) => ({ id: i, key: i })),
    { isFair: true },
  );
  queue.state.cache.bytesMax = 0;
  queue.scan();
  expect((128 * queue.state.rangeCount) / count).toBeWithin(90, 105);
  for (let at = 1; at < count; at += 1) queue.state.cancel(at);
  expect(queue.take()).toEqual([0]);
  // Until then, each canceled job has a bit.
  queue.state.trim(count);
  expect(128 * queue.state.rangeCount).toBeLessThan(5000);
  expect(queue.state.outcomes.list(JobState.canceled, 10, 3)).toEqual([10, 11, 12]);
});

test("tracked selector: a load forgets the jobs and outcomes that the log has lost", () => {
  const queue = new Queue(jobs(8, (id) => ({ id, priority: id > 2 ? 1 : 3 })));
  expect(queue.take(4)).toEqual([3, 4, 5, 6]);
  for (const [at, type] of [
    [3, reject],
    [4, reject],
    [5, release],
  ] as const)
    queue.settle(at, type);
  queue.failOver(4);
  queue.failOver();
  const found = queue.state.lookUp([3, 4, 5, 6].map(idOf), queue.rules);
  expect(found.map((job) => job?.state)).toEqual([JobState.dead, undefined, undefined, undefined]);
  queue.log.push({}, {});
  expect(queue.take(9)).toEqual([0, 1, 2, 4, 5]);
});

test("tracked selector: an outcome expires after a day, and its page with it", () => {
  const queue = new Queue(jobs(1, (id) => ({ id })));
  queue.settle(queue.take()[0] ?? -1, accept);
  const stateOf = () => queue.state.lookUp([idOf(0)], queue.rules)[0]?.state;
  queue.now = 86_400_000 - 1;
  expect(stateOf()).toBe(JobState.done);
  queue.now += 1;
  expect(stateOf()).toBeUndefined();
  queue.failOver();
  expect(queue.state.outcomes.bytes).toBe(0);
});

test("tracked selector: a job that the log no longer has counts as deleted, before and after a load", () => {
  const queue = new Queue(jobs(4));
  queue.scan();
  queue.log[2] = null;
  queue.failOver();
  queue.state.isCompacted = true;
  queue.scan();
  queue.log[0] = null;
  queue.state.cache.clear();
  expect([queue.take(9), queue.state.toStored().deletedCount]).toEqual([[1, 3], 2]);
  queue.state.trim(10);
  expect(queue.state.toStored()).toMatchObject({ deletedCount: 8, ordered: { scanOffset: 10 } });
});

test("tracked selector: a lock that is never sent uses neither an attempt nor the rate", () => {
  const queue = new Queue(jobs(3), { rateLimitMax: 2 });
  const { state, rules } = queue;
  const locked = queue.lock(9);
  expect([locked.length, state.send(locked, rules, 90)]).toEqual([2, false]);
  state.unlock(locked, rules, 0);
  expect([state.toStored().ordered?.retried, state.describe(0, null, rules)?.state]).toEqual([
    0,
    JobState.waiting,
  ]);
  expect(queue.lock(9).map(({ lock }) => lock.count)).toEqual([1, 1]);
});

test("tracked selector: with too many backoffs only retries start, also if a waiting job has a higher priority", () => {
  const queue = new Queue(jobs(2), { locksMax: 2 });
  for (const at of queue.take(2)) queue.settle(at, release);
  queue.log.push({ priority: 1 });
  queue.state.isMemoryShort = true;
  expect([queue.take(), queue.state.isFull(queue.rules)]).toEqual([[], true]);
  queue.now = 10;
  expect([queue.take(), queue.take()]).toEqual([[0], [2]]);
});

test("tracked selector: in a fair queue, a key with 1,000 jobs in backoff starts no new one", () => {
  const queue = new Queue(
    jobs(1002, (i) => ({ key: Number(i === 1001) })),
    { isFair: true },
  );
  for (let i = 0; i < 1001; i += 1) queue.settle(queue.take()[0] ?? -1, release, 1000);
  expect(queue.take()).toEqual([]);
});

test("tracked selector: a key stays postponed when a limit changes", () => {
  const queue = new Queue([{ key: 1 }, { key: 1 }, { key: 2 }]);
  expect(queue.take()).toEqual([0]);
  const postponement = {
    firstOffset: 0,
    lastOffset: 0,
    acknowledgeTypes: [postponeType],
    delayMs: 50,
    postponeScope: PostponeScope.key,
  };
  expect(queue.state.acknowledge("a", [postponement], queue.rules, queue.now)).toBe(0);
  queue.rules = { ...queue.rules, concurrencyPerKey: 5 };
  expect([queue.take(), queue.take()]).toEqual([[2], []]);
  queue.now = 50;
  expect([queue.take(), queue.take()]).toEqual([[0], [1]]);
});

test("tracked selector: a suspect that has the turn survives a load, and can be canceled or trimmed", () => {
  const queue = new Queue(jobs(2), { deliveryLimit: 2, backoffMs: 0 });
  expect([queue.take(2), queue.state.expire(queue.rules, (queue.now = 100))]).toEqual([[0, 1], 2]);
  queue.state.isolateNext(queue.rules, 100);
  queue.failOver();
  expect([queue.take(), queue.state.needsTurn]).toEqual([[], true]);
  queue.state.isolateNext(queue.rules, 100);
  const first = queue.state.nextOffset(queue.rules);
  expect([queue.state.cancel(first), queue.state.isolatedCount]).toEqual([true, 0]);
  queue.state.isolateNext(queue.rules, 100);
  queue.state.trim(2);
  expect([queue.state.canSwitch, queue.state.needsTurn]).toEqual([true, false]);
});

test("tracked selector: the cache evicts its oldest records, and a delivery ends at its size", () => {
  const queue = new Queue(jobs(20));
  queue.scan();
  const { state, rules } = queue;
  const { cache } = state;
  const record = elementAt(queue.lock(1), 0).record;
  cache.bytesMax = cache.bytes;
  cache.add(record);
  expect([1, 4, 5].map((at) => cache.get(at)?.offset)).toEqual([undefined, undefined, 5]);
  cache.bytesMax = Infinity;
  queue.lock(0);
  expect(state.acquire(new Delivery("a", 9, true), 4, rules, 0)).toHaveLength(2);
});

test.each([
  [50, 55],
  [60_000, 60_250],
])(
  "tracked selector: with a period of %d ms, a job counts from its lock until %d ms after it was sent",
  (rateLimitPerMs, waitMs) => {
    const queue = new Queue(jobs(4), { rateLimitMax: 2, rateLimitPerMs, lockMs: 1e6 });
    const { state, rules } = queue;
    const locked = queue.lock(9);
    const sentAt = 2 * rateLimitPerMs;
    expect([state.lockRoom(rules, sentAt), state.send(locked, rules, sentAt)]).toEqual([0, true]);
    expect(state.nextDeadline).toBe(sentAt + waitMs);
    expect([waitMs - 1, waitMs].map((ms) => state.lockRoom(rules, sentAt + ms))).toEqual([0, 2]);
  },
);

test("tracked selector: jobs that are sent close together count until a period after the last one", () => {
  const queue = new Queue(jobs(4), { rateLimitMax: 2, rateLimitPerMs: 1000, lockMs: 1e6 });
  const { state, rules } = queue;
  for (const sentAt of [0, 20]) expect(state.send(queue.lock(1), rules, sentAt)).toBe(true);
  expect([1119, 1120].map((now) => state.lockRoom(rules, now))).toEqual([0, 2]);
});

test("tracked selector: a lock that has ended is not taken back", () => {
  const queue = new Queue(jobs(1), { rateLimitMax: 2, rateLimitPerMs: 50 });
  const { state, rules } = queue;
  const locked = queue.lock(1);
  state.expire(rules, (queue.now = 100));
  expect(queue.take()).toEqual([0]);
  state.unlock(locked, rules, 100);
  expect([state.inFlightCount, state.lockRoom(rules, 100)]).toEqual([1, 1]);
  const beyond = { firstOffset: 1, lastOffset: 1, acknowledgeTypes: [accept] };
  expect(state.acknowledge("a", [beyond], rules, 100, true)).toBe(ErrorCode.INVALID_RECORD_STATE);
});

test("tracked selector: a stale notice that a job is due does not end its backoff", () => {
  const queue = new Queue(jobs(1));
  queue.settle(queue.take()[0] ?? -1, release, 1000);
  queue.state.backoffs.onDue?.(0);
  expect(queue.take()).toEqual([]);
});

test("tracked selector: a load orders the pages of waiting jobs, and drops those that the log has lost", () => {
  const queue = new Queue(jobs(9000, (i) => ({ key: Number(i === 4200) })));
  queue.scan();
  queue.failOver(5000);
  queue.scan();
  expect([queue.state.toStored().ordered?.unfinished, queue.state.nextWaiting(0, 1)]).toEqual([
    5000, 4200,
  ]);
});

test("tracked selector: an inherited attempt does not let a job pass an earlier one of its ID", () => {
  const queue = new Queue(jobs(2, () => ({ id: 7 })));
  const runs = [0, 1].map((count) => ({ length: 1, state: RecordState.available, count }));
  queue.state = queue.load({ startOffset: 0, runs, deadCount: 0, deletedCount: 0 });
  expect(queue.take(2)).toEqual([0]);
  queue.settle(0, accept);
  expect(queue.take(2)).toEqual([1]);
});

test("tracked selector: headers that are cut off are ignored", () => {
  const whole = headersOf({ id: 7, priority: 1 });
  expect(readJobHeaders(whole)).toMatchObject({ id: idOf(7), priority: 1 });
  for (let length = 0; length < whole.length; length += 1)
    expect(readJobHeaders(whole.subarray(0, length)).priority).toBe(3);
});
