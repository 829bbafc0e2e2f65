// What every selector does alike. Each job has a key of its own, so no job waits for another.

import { describe, expect, test } from "bun:test";
import { ErrorCode } from "../../../base/error_code.ts";
import { JobState } from "../../../contracts/log/jobs.ts";
import {
  AcknowledgeType,
  type DeliveryState,
  postponeType,
  putBackType,
} from "../../../contracts/log/share.ts";
import { type DeliveryRules, isLastSuspect } from "../attempt.ts";
import type { StoredPage } from "../store/backoff_page.ts";
import { Backoffs } from "../store/backoffs.ts";
import { KeySelector } from "./by_key/key_selector.ts";
import { OffsetSelector } from "./by_offset/offset_selector.ts";
import type { KeyPage } from "./cached_records.ts";
import {
  type AcquiredRange,
  addAcquired,
  Delivery,
  type Selector,
  type SelectorKind,
} from "./selector.ts";
import { TrackedSelector } from "./tracked/tracked_selector.ts";

const { accept, release, reject, renew } = AcknowledgeType;
const { NONE, INVALID_RECORD_STATE, INVALID_REQUEST } = ErrorCode;
const defaults: DeliveryRules = {
  lockMs: 100,
  deliveryLimit: 5,
  locksMax: 2000,
  backoffMs: 0,
  backoffMsMax: 1000,
  deadLetterTopic: "dlq.t",
  isDeclared: true,
};
const jobCount = 8;
const bytes = new Uint8Array(1);

function pageFrom(from: number): KeyPage {
  const page = {
    from,
    to: jobCount,
    offset: from,
    digest: from,
    size: 1,
    copy: () => ({ offset: page.offset, baseOffset: 0, header: bytes, bytes, isWhole: false }),
    next: () => void (page.digest = page.offset += 1),
  };
  return page;
}

interface Opened {
  readonly state: Selector;
  /** Does what the selector's supplier does for a fetch. */
  acquire(delivery: Delivery, now: number, ranges: AcquiredRange[]): void;
}

type Open = (
  stored: DeliveryState,
  rules: DeliveryRules,
  now: number,
  backoffs: Backoffs,
  pages: readonly StoredPage[],
) => Opened;

const kinds: Record<SelectorKind, Open> = {
  "by-offset"(stored, rules, loadedAt, backoffs) {
    const state = new OffsetSelector(stored, rules, loadedAt, backoffs);
    const acquire: Opened["acquire"] = (delivery, now, ranges) => {
      const from = state.nextOffset(rules, now);
      if (from < jobCount) state.acquire(from, jobCount, delivery, rules, now, ranges, 0);
    };
    return { state, acquire };
  },
  "by-key"(stored, rules, loadedAt, backoffs) {
    const state = new KeySelector(stored, rules, loadedAt, backoffs);
    const acquire: Opened["acquire"] = (delivery, now, ranges) => {
      state.takeRetries(delivery.room, rules, now);
      if (state.rereadOffset("lowest") < Infinity) state.reread(pageFrom(0));
      state.scan(pageFrom(state.scanOffset), delivery.room, rules);
      const locked = state.acquire(delivery, Infinity, rules, now);
      expect(state.send(locked, rules, now)).toBe(true);
      for (const { record, lock } of locked)
        addAcquired(ranges, record.offset, record.offset + 1, lock);
    };
    return { state, acquire };
  },
  tracked(stored, given, loadedAt, backoffs, pages) {
    const rules = {
      ...given,
      isOrdered: false,
      isFair: false,
      concurrency: 0,
      concurrencyPerKey: 0,
      rateLimitMax: 0,
      rateLimitPerMs: 1000,
    };
    const tracking = { secret: [1, 2, 3, 4], replayOffset: 0, recovery: 0, pages };
    const state = new TrackedSelector(stored, rules, loadedAt, backoffs, {
      ...tracking,
      decidedOffset: 0,
      droppedFrom: 0,
      skippedFrom: -1,
      order: null,
      isLevel11: () => true,
      onMalformed() {},
      time: loadedAt,
      wall: () => 0,
    });
    const acquire: Opened["acquire"] = (delivery, now, ranges) => {
      state.prepare(rules, now);
      state.scan(pageFrom(state.readOffset), rules);
      state.reread(pageFrom(0));
      const locked = state.acquire(delivery, Infinity, rules, now);
      expect(state.send(locked, rules, now)).toBe(true);
      for (const { record, lock } of locked)
        addAcquired(ranges, record.offset, record.offset + 1, lock);
    };
    return { state, acquire };
  },
};

describe.each(Object.entries(kinds))("selector %s:", (kind, open) => {
  function start(changes: Partial<DeliveryRules> = {}) {
    const rules = { ...defaults, ...changes };
    const pages = new Map<number, Uint8Array>();
    let now = 0;
    let opened = open(
      { startOffset: 0, runs: [], deadCount: 0, deletedCount: 0 },
      rules,
      now,
      new Backoffs(),
      [],
    );
    return {
      rules,
      state: () => opened.state,
      /** Such as "0-3 5-5#2?", where the second delivery of offset 5 is provisional. */
      take: (count = jobCount, holder = "a", confirmsStarts = false): string => {
        const ranges: AcquiredRange[] = [];
        opened.acquire(new Delivery(holder, count, true, confirmsStarts), now, ranges);
        const names = ranges.map(({ firstOffset, lastOffset, deliveryCount, isProvisional }) => {
          const marks = (deliveryCount > 1 ? `#${deliveryCount}` : "") + (isProvisional ? "?" : "");
          return `${firstOffset}-${lastOffset}${marks}`;
        });
        return names.join(" ");
      },
      settle: (
        firstOffset: number,
        lastOffset: number,
        type: number,
        { holder = "a", isRepeatable = false, failure = "", delayMs = -1 } = {},
      ) => {
        const batch = { firstOffset, lastOffset, acknowledgeTypes: [type], failure, delayMs };
        const code = opened.state.acknowledge(holder, [batch], rules, now, isRepeatable);
        opened.state.tracked?.checkPlaces();
        return code;
      },
      wait: (ms: number): number => opened.state.expire(rules, (now += ms)),
      isolate: (): void => opened.state.isolateNext(rules, now),
      /** A leader steps down, and the next one loads its last save. */
      handOver: (): void => {
        const { state } = opened;
        const summary = { count: state.backoffs.size, end: state.backoffs.endOffset };
        const stored = { ...state.toStored(), locks: state.locksOf(() => true), backoffs: summary };
        for (const page of state.takePages(now, now)) pages.set(page.id, page.bytes);
        const all = Array.from(pages, ([id, page]) => ({ id, bytes: page }));
        const backoffs = Backoffs.load(
          all.filter(({ id }) => id >= 0),
          0,
          jobCount,
          now,
          now,
          (each) => isLastSuspect(each, rules),
        );
        opened = open(stored, rules, now, backoffs, all);
        opened.state.tracked?.checkPlaces();
      },
    };
  }

  test("only the holder settles a job, and all of a request or none", () => {
    const { take, settle, state } = start();
    expect([take(2), take(2, "b"), state().inFlightCount]).toEqual(["0-1", "2-3", 4]);
    expect([settle(1, 2, accept), settle(0, 20, accept)]).toEqual([
      INVALID_RECORD_STATE,
      INVALID_REQUEST,
    ]);
    expect([state().inFlightCount, state().canSwitch]).toEqual([4, false]);
    expect([settle(0, 1, accept), settle(2, 3, accept, { holder: "b" })]).toEqual([NONE, NONE]);
    // A tracked queue has scanned the other jobs, and must finish them first.
    expect([state().toStored().startOffset, state().canSwitch]).toEqual([4, kind !== "tracked"]);
    expect([take(), settle(4, 7, accept), state().canSwitch]).toEqual(["4-7", NONE, true]);
  });

  test("a clear removes the waiting and retrying jobs, and leaves the running and dead ones", () => {
    const { take, settle, wait, handOver, state, rules } = start({ backoffMs: 50 });
    expect([take(4), settle(0, 0, release), settle(2, 2, reject)]).toEqual(["0-3", NONE, NONE]);
    expect(state().clear(jobCount, rules, 0, 100)).toEqual({ count: 5, isDone: true });
    state().tracked?.checkPlaces();
    handOver();
    expect([wait(60), take(), state().archivingCount]).toEqual([0, "", 1]);
    expect([settle(1, 1, accept), settle(3, 3, release)]).toEqual([NONE, NONE]);
    state().archive(2, rules, 60);
    expect([wait(60), take(), settle(3, 3, accept)]).toEqual([0, "3-3#2", NONE]);
    expect(state().toStored()).toMatchObject({ startOffset: jobCount, deletedCount: 0 });
    expect([take(), state().canSwitch]).toEqual(["", true]);
  });

  test("with one attempt, a release makes a dead letter, but a crash does not", () => {
    const { take, settle, wait, state } = start({ deliveryLimit: 3, isSingleAttempt: true });
    expect([take(2), settle(0, 0, release), wait(100), take(1)]).toEqual(["0-1", NONE, 1, "1-1#2"]);
    expect(state().archiving(8)).toMatchObject([{ offset: 0, count: 1 }]);
  });

  test("a postponed job waits without using an attempt, also at the next leader", () => {
    const { take, settle, wait, handOver, state, rules } = start({ deliveryLimit: 2 });
    expect([take(), settle(1, 7, accept)]).toEqual(["0-7", NONE]);
    for (let i = 0; i < 3; i += 1) {
      expect(settle(0, 0, postponeType, { delayMs: 50, failure: "429" })).toBe(NONE);
      handOver();
      const job = { state: JobState.retrying, attempt: 0, error: "429", postponeScope: 0 };
      expect(state().describe(0, null, rules)).toMatchObject(job);
      expect([wait(49), take(), wait(1), take()]).toEqual([0, "", 0, "0-0"]);
    }
  });

  test("an operator retries or rejects one job, whose error the next leader knows", () => {
    const { take, settle, handOver, state, rules } = start({ backoffMs: 50 });
    expect([take(), settle(0, 2, release, { failure: "dówn" })]).toEqual(["0-7", NONE]);
    handOver();
    expect(state().startedOffsets(JobState.retrying, 1, null, 8)).toEqual([1, 2]);
    expect(state().describe(2, null, rules)).toMatchObject({
      attempt: 1,
      error: "dówn",
      dueAt: 50,
    });
    state().retry(1, 0);
    state().reject(2, "hopeless", rules, 0);
    expect(state().archiving(8)).toMatchObject([
      { offset: 2, isRejected: true, failure: "hopeless" },
    ]);
    state().archive(2, rules, 0);
    expect([take(), state().describe(2, 2, rules)]).toEqual(["1-1#2", undefined]);
  });

  test("a release counts and waits, for the group's backoff or the worker's delay, and a put back does neither", () => {
    const { take, settle, wait, state } = start({ backoffMs: 10 });
    take(3);
    settle(0, 0, release);
    settle(1, 1, release, { delayMs: 50 });
    settle(2, 2, putBackType);
    expect([take(1), wait(9), take()]).toEqual(["2-2", 0, "3-7"]);
    expect([wait(1), take(), settle(0, 0, release), wait(19), take()]).toEqual([
      0,
      "0-0#2",
      NONE,
      0,
      "",
    ]);
    expect([state().retryNow(29), take()]).toEqual([2, "0-0#3 1-1#2"]);
  });

  test("a lock ends when it expires or its session closes, and a renewal extends it", () => {
    const { take, settle, wait, state, rules } = start();
    expect([take(4), take(4, "b"), wait(60), settle(0, 1, renew)]).toEqual(["0-3", "4-7", 0, NONE]);
    state().releaseAll(new Set("b"), rules, 60);
    expect([take(8, "c"), wait(40), take(8, "c"), settle(2, 2, accept)]).toEqual([
      "4-7#2",
      2,
      "2-3#2",
      INVALID_RECORD_STATE,
    ]);
  });

  test("jobs that only fail have their last attempt together, and become dead letters with their errors", () => {
    const { take, settle, state, rules } = start();
    for (const marks of ["", "#2", "#3", "#4", "#5"])
      expect([take(), settle(0, 7, release, { failure: "down" })]).toEqual([`0-7${marks}`, NONE]);
    expect(state().archiving(1)).toMatchObject([
      { offset: 0, count: 5, isRejected: false, failure: "down" },
    ]);
    for (const { offset } of state().archiving(10)) state().archive(offset, rules, 0);
    expect([state().archivingCount, state().failureChars]).toEqual([0, 0]);
    expect(state().toStored()).toMatchObject({ startOffset: 8, deadCount: 8 });
  });

  test("an acknowledgment can be repeated, except for a renewal and the accept of a dead job", () => {
    const { take, settle } = start({ deadLetterTopic: "" });
    expect([take(), settle(1, 1, accept), settle(2, 2, reject)]).toEqual(["0-7", NONE, NONE]);
    const repeat = (at: number, type: number) =>
      settle(at, at, type, { isRepeatable: true }) === NONE;
    expect([repeat(1, accept), repeat(2, reject), repeat(1, renew), repeat(2, accept)]).toEqual([
      true,
      true,
      false,
      false,
    ]);
  });

  test("last suspects wait for the turn and run singly, and only then does a crash make a dead letter", () => {
    const { take, settle, wait, isolate, handOver, state } = start({ deliveryLimit: 2 });
    expect([take(), settle(0, 7, release), take(), wait(100)]).toEqual(["0-7", NONE, "0-7#2", 8]);
    handOver();
    expect([state().archivingCount, state().needsTurn, take()]).toEqual([0, true, ""]);
    isolate();
    expect([take(), settle(0, 0, putBackType), isolate(), take()]).toEqual([
      "0-0#2",
      NONE,
      undefined,
      "0-0#2",
    ]);
    expect([wait(100), state().archiving(8).length]).toEqual([1, 1]);
    for (let at = 1; at < jobCount; at += 1) {
      isolate();
      expect([take(), settle(at, at, accept)]).toEqual([`${at}-${at}#2`, NONE]);
    }
    expect(state().needsTurn).toBe(false);
  });

  test("a provisional delivery counts only once it is renewed, also at the next leader", () => {
    const { take, settle, wait, handOver } = start({ deliveryLimit: 10 });
    const crash = (before = (): unknown => null) => [take(1, "a", true), before(), wait(100)][0];
    const confirm = () => settle(0, 0, renew);
    expect([crash(), crash(), crash(), crash(handOver), crash(confirm), crash()]).toEqual([
      ...["0-0", "0-0#2", "0-0#3?", "0-0#3?", "0-0#3?", "0-0#4?"],
    ]);
  });

  test("the next leader has the locks, backoffs and dead letters", () => {
    const { take, settle, wait, handOver, state } = start({ backoffMs: 50 });
    expect([take(), settle(0, 0, release), settle(1, 1, reject), wait(40)]).toEqual([
      "0-7",
      NONE,
      NONE,
      0,
    ]);
    handOver();
    expect(state().archiving(8)).toMatchObject([{ offset: 1, isRejected: true }]);
    expect([take(8, "b"), wait(10), take(8, "b"), settle(2, 7, accept)]).toEqual([
      "",
      0,
      "0-0#2",
      NONE,
    ]);
  });

  test("a trim deletes the waiting jobs, and leaves the running ones to their workers", () => {
    const { take, settle, state, rules } = start({ backoffMs: 50 });
    expect([take(2), settle(0, 0, release)]).toEqual(["0-1", NONE]);
    state().trim(5, rules, 0);
    expect([take(), settle(1, 1, accept)]).toEqual(["5-7", NONE]);
    expect(state().toStored()).toMatchObject({ startOffset: 5, deletedCount: 4 });
  });
});
