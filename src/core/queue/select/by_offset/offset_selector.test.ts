import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { ErrorCode } from "../../../../base/error_code.ts";
import { shareBackoffsMax, shareLocksMax } from "../../../../limits/limits.ts";
import {
  AcknowledgeType,
  packRuns,
  RecordState,
  runsOf,
  truncateState,
} from "../../../../contracts/log/share.ts";
import type { DeliveryRules } from "../../attempt.ts";
import { type AcquiredRange, Delivery } from "../selector.ts";
import { OffsetSelector } from "./offset_selector.ts";

const { accept, release, reject, renew } = AcknowledgeType;
const defaults: DeliveryRules = {
  lockMs: 100,
  deliveryLimit: 5,
  locksMax: 2000,
  backoffMs: 0,
  backoffMsMax: 0,
  deadLetterTopic: "",
  isDeclared: false,
};

/** A partition whose log is one batch. */
function start(changes: Partial<DeliveryRules> = {}, end = 1000) {
  const rules = { ...defaults, ...changes };
  const state = new OffsetSelector(
    { startOffset: 0, runs: [], deadCount: 0, deletedCount: 0 },
    rules,
    0,
  );
  return {
    rules,
    state,
    take: (holder: string, count: number, isExact = true, now = 0) => {
      const ranges: AcquiredRange[] = [];
      const from = state.nextOffset(rules, now);
      if (from < end)
        state.acquire(from, end, new Delivery(holder, count, isExact), rules, now, ranges);
      return ranges.map(({ firstOffset, lastOffset, deliveryCount }) => [
        firstOffset,
        lastOffset,
        deliveryCount,
      ]);
    },
    settle: (holder: string, firstOffset: number, lastOffset: number, type: number, now = 0) =>
      state.acknowledge(
        holder,
        [{ firstOffset, lastOffset, acknowledgeTypes: [type] }],
        rules,
        now,
      ),
  };
}

test("offset selector: one slow record does not stall the others or add ranges", () => {
  const { state, take, settle } = start({ locksMax: 100 }, 100_000);
  take("slow", 1);
  for (let first = 1; first < 99_000; first += 99) {
    expect(take("fast", 500)).toEqual([[first, first + 98, 1]]);
    settle("fast", first, first + 98, accept);
  }
  expect([state.startOffset, state.rangeCount]).toEqual([0, 3]);
});

test("offset selector: a batch may exceed the limits of a fetch, but not the hard limit", () => {
  expect(start({ locksMax: 100 }).take("a", 10, false)).toEqual([[0, 999, 1]]);
  const { take } = start({}, 2 ** 31);
  expect(take("a", 10, false)).toEqual([[0, shareLocksMax - 1, 1]]);
  expect(take("b", 10, false)).toEqual([]);
});

for (const deliveryLimit of [3, 5, 10])
  test(`offset selector: a record that crashes its consumer dies alone (limit ${deliveryLimit})`, () => {
    const { state, rules, take, settle } = start({ deliveryLimit, deadLetterTopic: "dlq.t" }, 500);
    for (let ranges = take("a", 500, false); ranges.length > 0; ranges = take("a", 500, false)) {
      if (ranges.some(([first = 0, last = 0]) => first <= 123 && 123 <= last))
        state.releaseAll(new Set("a"), rules, 0);
      else for (const [first = 0, last = 0] of ranges) settle("a", first, last, accept);
    }
    expect(state.archiving(10)).toEqual([
      { offset: 123, count: deliveryLimit, isRejected: false, failure: "" },
    ]);
  });

test("offset selector: the backoff doubles up to its maximum", () => {
  const { state, rules, take, settle } = start({ backoffMs: 10, backoffMsMax: 25 }, 1);
  let now = 0;
  for (const delayMs of [10, 20, 25]) {
    take("a", 1, true, now);
    settle("a", 0, 0, release, now);
    state.expire(rules, now + delayMs - 1);
    expect([take("a", 1), state.nextDeadline]).toEqual([[], now + delayMs]);
    now += delayMs;
    state.expire(rules, now);
  }
  expect(take("a", 1)).toEqual([[0, 0, 4]]);
});

test("offset selector: records in backoff count as locks only beyond their own bound", () => {
  const { state, take, settle } = start({ backoffMs: 10, backoffMsMax: 10, locksMax: 100 }, 1e6);
  for (let first = 0; first <= shareBackoffsMax; first += 100) {
    state.isMemoryShort = true;
    if (first > 0) expect(take("a", 500)).toEqual([]);
    state.isMemoryShort = false;
    expect(take("a", 500)).toEqual([[first, first + 99, 1]]);
    settle("a", first, first + 99, release);
  }
  expect(take("a", 500)).toEqual([]);
});

test("offset selector: a stored state without pages starts its backoffs again", () => {
  const rules = { ...defaults, backoffMs: 10, backoffMsMax: 100 };
  const runs = [{ length: 2, state: RecordState.available, count: 2 }];
  const state = new OffsetSelector(
    { startOffset: 0, runs, deadCount: 0, deletedCount: 0 },
    rules,
    0,
  );
  expect([state.nextOffset(rules, 0), state.nextDeadline]).toEqual([2, 20]);
  state.expire(rules, 20);
  expect(state.nextOffset(rules, 20)).toBe(0);
});

test("offset selector: packed runs keep any length", () => {
  const lengths = [1, 127, 128, 129, 128 ** 2, 2 ** 32, Number.MAX_SAFE_INTEGER];
  const runs = lengths.map((length, i) => ({ length, state: i % 5, count: 25 * (i % 2) }));
  expect(runsOf({ runs: [], packedRuns: [...Int16Array.from(packRuns(runs))] })).toEqual(runs);
});

test("offset selector: offsets that were never acquired are an invalid request", () => {
  const { take, settle } = start();
  expect(settle("a", 0, 0, accept)).toBe(ErrorCode.INVALID_RECORD_STATE);
  take("a", 5);
  expect(settle("a", 0, 5, accept)).toBe(ErrorCode.INVALID_REQUEST);
  expect(settle("a", 0, Number.MAX_SAFE_INTEGER, accept)).toBe(ErrorCode.INVALID_REQUEST);
});

test("offset selector: truncation keeps the state below the end", () => {
  const run = (length: number, state: number) => ({ length, state, count: 0 });
  const state = {
    startOffset: 10,
    runs: [run(2, 0), run(5, 2), run(1, 0)],
    deadCount: 1,
    deletedCount: 0,
  };
  expect(truncateState(state, 14)).toEqual({ ...state, runs: [run(2, 0), run(2, 2)] });
  expect(truncateState(state, 5)).toEqual({ ...state, startOffset: 5, runs: [] });
  expect(truncateState(state, 18)).toEqual(state);
});

const size = 40;
const anyOffset = fc.nat(size - 1);
const anyHolder = fc.constantFrom("a", "b");
const steps = fc.array(
  fc.oneof(
    {
      weight: 4,
      arbitrary: fc.tuple(fc.constant("take" as const), anyHolder, fc.integer({ min: 1, max: 9 })),
    },
    {
      weight: 6,
      arbitrary: fc.tuple(
        fc.constant("settle" as const),
        anyHolder,
        fc.nat(12),
        fc.array(fc.constantFrom(0, accept, release, release, reject, renew), {
          minLength: 1,
          maxLength: 4,
        }),
      ),
    },
    fc.tuple(fc.constant("skip" as const), anyOffset, fc.nat(3)),
    fc.tuple(fc.constant("close" as const), anyHolder),
    fc.tuple(fc.constantFrom("wait" as const, "archive" as const, "reload" as const)),
  ),
  { maxLength: 120, size: "max" },
);

test("offset selector: agrees with a model that keeps one state per offset", async () => {
  const { available, acquired, finished, rejected, exhausted } = RecordState;
  const property = fc.property(steps, fc.boolean(), (all, hasTopic) => {
    const rules = {
      ...defaults,
      deliveryLimit: 3,
      locksMax: 12,
      deadLetterTopic: hasTopic ? "dlq.t" : "",
    };
    let state = new OffsetSelector(
      { startOffset: 0, runs: [], deadCount: 0, deletedCount: 0 },
      rules,
      0,
    );
    const model = Array.from({ length: size + 20 }, () => ({
      state: available as number,
      count: 0,
      holder: "",
      until: 0,
    }));
    type Entry = (typeof model)[number];
    let now = 0;
    let dead = 0;
    const set = (each: Entry, next: number) => Object.assign(each, { state: next, holder: "" });
    const giveUp = (each: Entry, next: number) => {
      if (!hasTopic) dead += 1;
      set(each, hasTopic ? next : finished);
    };
    const free = (each: Entry) => (each.count < 3 ? set(each, available) : giveUp(each, exhausted));
    const startOf = () => model.findIndex((each) => each.state !== finished);
    for (const step of all) {
      if (step[0] === "take") {
        const ranges: AcquiredRange[] = [];
        const from = state.nextOffset(rules, now);
        if (from < size)
          state.acquire(from, size, new Delivery(step[1], step[2], true), rules, now, ranges);
        const taken = ranges.flatMap(({ firstOffset, lastOffset, deliveryCount }) =>
          model.slice(firstOffset, lastOffset + 1).map((each) => ({ each, deliveryCount })),
        );
        const locks = model.filter((each) => each.count > 0 && each.state !== finished).length;
        const hasAny = model
          .slice(0, size)
          .some((each) => each.state === available && (each.count > 0 || locks < 12));
        expect(taken.length > 0).toBe(hasAny);
        expect(taken.length).toBeLessThanOrEqual(step[2]);
        for (const { each, deliveryCount } of taken) {
          expect([each.state, each.count + 1]).toEqual([available, deliveryCount]);
          if (deliveryCount === 3) expect(taken).toHaveLength(1);
          Object.assign(each, {
            state: acquired,
            count: deliveryCount,
            holder: step[1],
            until: now + 100,
          });
        }
      } else if (step[0] === "settle") {
        const [, holder, shift, acknowledgeTypes] = step;
        const first = startOf();
        const firstOffset = Math.max(0, first + shift - 2);
        const lastOffset = firstOffset + acknowledgeTypes.length - 1;
        const targets = acknowledgeTypes.flatMap((type, i) =>
          firstOffset + i < first ? [] : { type, each: model[firstOffset + i] as Entry },
        );
        // The next test covers the accept of a finished record.
        if (dead > 0 && firstOffset < first && acknowledgeTypes.includes(accept)) continue;
        const isValid = targets.every(({ each }) => each.holder === holder);
        const code = state.acknowledge(
          holder,
          [{ firstOffset, lastOffset, acknowledgeTypes }],
          rules,
          now,
        );
        expect(code === ErrorCode.NONE).toBe(isValid);
        for (const { type, each } of isValid ? targets : []) {
          if (type === renew) each.until = now + 100;
          else if (type === release) free(each);
          else if (type === reject) giveUp(each, rejected);
          else set(each, finished);
        }
      } else if (step[0] === "skip") {
        state.skip(step[1], step[1] + step[2]);
        for (const each of model.slice(step[1], step[1] + step[2]))
          if (each.state === available) set(each, finished);
      } else if (step[0] === "close") {
        state.releaseAll(new Set([step[1]]), rules, now);
        for (const each of model) if (each.holder === step[1]) free(each);
      } else if (step[0] === "wait") {
        now += 60;
        if (state.nextDeadline <= now) state.expire(rules, now);
        for (const each of model) if (each.state === acquired && each.until <= now) free(each);
      } else if (step[0] === "archive") {
        for (const { offset } of state.archiving(2)) state.archive(offset, rules, now);
        for (const each of model.filter((one) => one.state >= rejected).slice(0, 2)) {
          set(each, finished);
          dead += 1;
        }
      } else {
        state = new OffsetSelector(state.toStored(), rules, now);
        for (const each of model) if (each.state === acquired) set(each, available).count -= 1;
      }
      const { startOffset, runs, deadCount } = state.toStored();
      const stored = runs.flatMap((run) =>
        Array.from({ length: run.length }, () => `${run.state}/${run.count}`),
      );
      const expected = model.slice(startOffset).map((each) => {
        if (each.state === acquired) return `${available}/${each.count - 1}`;
        return `${each.state}/${each.state === finished ? 0 : each.count}`;
      });
      expect([
        startOffset,
        deadCount,
        state.inFlightCount,
        expected.map((_, i) => stored[i] ?? "0/0").join(),
      ]).toEqual([
        startOf(),
        dead,
        model.filter((each) => each.state === acquired).length,
        expected.join(),
      ]);
    }
  });
  await fc.assert(property, { seed: 39, numRuns: 150 });
});

test("offset selector: an accept can be repeated, but never succeeds for a dead record", () => {
  const { state, rules, take, settle } = start();
  take("a", 100);
  for (let at = 0; at < 100; at += 1) if (at !== 10) settle("a", at, at, at % 2 ? reject : accept);
  const accepts = (target: OffsetSelector, at: number, isRepeatable = true) =>
    target.acknowledge(
      "a",
      [{ firstOffset: at, lastOffset: at, acknowledgeTypes: [accept] }],
      rules,
      0,
      isRepeatable,
    ) === ErrorCode.NONE;
  const reloaded = new OffsetSelector(state.toStored(), rules, 0);
  for (let at = 1; at < 100; at += 2)
    expect([accepts(state, at), accepts(state, at, false), accepts(reloaded, at)]).not.toContain(
      true,
    );
  expect([accepts(state, 10), accepts(state, 98)]).toEqual([true, true]);
});
