import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { ErrorCode } from "../../../../base/error_code.ts";
import { JobState } from "../../../../contracts/log/jobs.ts";
import {
  AcknowledgeType,
  putBackType,
  RecordState,
  truncateState,
} from "../../../../contracts/log/share.ts";
import { Backoffs } from "../../store/backoffs.ts";
import type { KeyPage } from "../cached_records.ts";
import { type LockedRecord, KeySelector } from "./key_selector.ts";
import type { DeliveryRules } from "../../attempt.ts";
import { Delivery } from "../selector.ts";
import { keyOfBackoff } from "./stored_keys.ts";

const { accept, release, reject, renew } = AcknowledgeType;
const rules: DeliveryRules = {
  lockMs: 100,
  deliveryLimit: 4,
  locksMax: 4,
  backoffMs: 30,
  backoffMsMax: 30,
  deadLetterTopic: "",
  isDeclared: true,
};
const bytes = new Uint8Array(10);
const empty = { startOffset: 0, runs: [], deadCount: 0, deletedCount: 0 };

/** A partition, with its log and its coordinator. */
class Model {
  /** The key of each record, by offset. Negative keys stand for none. */
  readonly log = new Map<number, number>();
  readonly pages = new Map<number, Uint8Array>();
  state = new KeySelector(empty, rules, 0, new Backoffs());
  start = 0;
  end = 0;
  now = 0;

  page(from: number, length: number): KeyPage {
    const to = Math.min(this.end, from + length);
    const records = [...this.log].filter(([offset]) => from <= offset && offset < to);
    return {
      from,
      to,
      size: bytes.length,
      get offset() {
        return records[0]?.[0] ?? to;
      },
      get digest() {
        return records[0]?.[1] ?? -1;
      },
      copy() {
        return { offset: this.offset, baseOffset: 0, header: bytes, bytes, isWhole: false };
      },
      next: () => void records.shift(),
    };
  }

  fetch(count: number, pageLength: number, cacheBytesMax: number): LockedRecord[] {
    const { state } = this;
    state.cache.bytesMax = cacheBytesMax;
    state.trim(this.start, rules, this.now);
    state.takeRetries(count, rules, this.now);
    state.isolateNext(rules, this.now);
    const unread = state.rereadOffset(count % 2 === 0 ? "lowest" : "oldest");
    if (unread < Infinity) state.reread(this.page(unread, pageLength));
    state.scan(this.page(state.scanOffset, pageLength), count, rules);
    return state.acquire(new Delivery("w", count, true), Infinity, rules, this.now);
  }

  settle(offset: number, type: number, isRepeatable = false): number {
    const batch = { firstOffset: offset, lastOffset: offset, acknowledgeTypes: [type] };
    return this.state.acknowledge("w", [batch], rules, this.now, isRepeatable);
  }

  advance(ms: number): void {
    this.now += ms;
    this.state.expire(rules, this.now);
  }

  reload(): void {
    const { now, state } = this;
    const stored = state.toStored();
    for (const page of state.backoffs.takeChanges(now, now)) this.pages.set(page.id, page.bytes);
    const pages = Array.from(this.pages, ([id, page]) => ({ id, bytes: page }));
    const backoffs = Backoffs.load(pages, stored.startOffset, state.scanOffset, now, now);
    this.state = new KeySelector(stored, rules, now, backoffs);
  }
}

const kinds = [
  ...(["append", "append", "append", "fetch", "fetch", "fetch", "accept", "accept"] as const),
  ...(["fail", "advance", "reload", "evict", "unlock", "trim", "compact", "clear"] as const),
];
const steps = fc.array(fc.tuple(fc.constantFrom(...kinds), fc.nat(1000)), {
  minLength: 50,
  maxLength: 250,
});

test("key selector: each key's records finish in order, whatever is cached, stored or deleted", async () => {
  const property = fc.property(steps, fc.boolean(), (history, isLossy) => {
    const model = new Model();
    /** By key: the lock that the worker holds, and the last offset that was delivered. */
    const held = new Map<number, LockedRecord>();
    const last = new Map<number, number>();
    const keys = [] as number[];
    const accepted = new Set<number>();
    const delivered = new Set<number>();
    const cleared = new Set<number>();
    const keyAt = (offset: number) => ((keys[offset] ?? 0) < 0 ? -1 - offset : (keys[offset] ?? 0));
    const fetch = (n: number): LockedRecord[] => {
      const locks = model.fetch(1 + (n % 3), 1 + (n % 7), [0, 800, Infinity][n % 5] ?? 3000);
      for (const { record } of locks) {
        const key = keyAt(record.offset);
        expect(held.get(key)?.lock.until ?? 0).toBeLessThanOrEqual(model.now);
        expect(record.offset).toBeGreaterThanOrEqual(Math.max(last.get(key) ?? 0, model.start));
        expect(accepted.has(record.offset) || cleared.has(record.offset)).toBe(false);
        last.set(key, record.offset);
        delivered.add(record.offset);
      }
      return locks;
    };
    const settle = (key: number, { record: { offset } }: LockedRecord, type: number): void => {
      const isStored = model.settle(offset, type) === ErrorCode.NONE;
      if (isStored && type === accept) accepted.add(offset);
      if (type !== renew) held.delete(key);
    };
    const hold = (locks: readonly LockedRecord[]): void => {
      expect(model.state.send(locks, rules, model.now)).toBe(true);
      for (const lock of locks) held.set(keyAt(lock.record.offset), lock);
    };
    const clear = (): void => {
      const { state } = model;
      state.trim(model.start, rules, model.now);
      const queued = [...model.log].filter(([offset, key]) => {
        const job = state.describe(offset, key, rules);
        return job !== undefined && job.state !== JobState.running;
      });
      const { count } = state.clear(model.end, rules, model.now);
      if (!isLossy) expect(count).toBe(queued.length);
      for (const [offset] of queued) cleared.add(offset);
    };
    for (const [kind, n] of history) {
      const lock = [...held][n % Math.max(1, held.size)];
      // Offsets without a record put gaps between those of a key.
      if (kind === "append" && isLossy && n % 5 === 0) model.end += 20;
      if (kind === "append") model.log.set(model.end, (keys[model.end++] = (n % 6) - 1));
      else if (kind === "fetch") hold(fetch(n));
      else if (kind === "unlock") model.state.unlock(fetch(n), rules, model.now);
      else if (kind === "accept" && lock) settle(...lock, accept);
      else if (kind === "fail" && lock)
        settle(...lock, [release, release, reject, renew, putBackType][n % 5] ?? release);
      else if (kind === "advance") model.advance(n % 70);
      else if (kind === "reload") model.reload();
      else if (kind === "clear" && n % 2 === 0) clear();
      else if (kind === "evict") model.state.dropCache();
      else if (kind === "compact" && isLossy) model.log.delete(n % (model.end + 1));
      else if (kind === "trim" && isLossy && n % 3 === 0)
        model.start = Math.max(model.start, n % (model.end + 1));
      const { ordered, deadCount } = model.state.toStored();
      if (!isLossy)
        expect((ordered?.unfinished ?? 0) + accepted.size + cleared.size + deadCount).toBe(
          model.state.scanOffset,
        );
    }
    for (let i = 0; !model.state.canSwitch || model.state.scanOffset < model.end; i += 1) {
      expect(i).toBeLessThan(5000);
      model.advance(20);
      hold(fetch(i));
      for (const lock of held) settle(...lock, accept);
    }
    const retained = [...model.log.keys()].filter(
      (offset) => offset >= model.start && !cleared.has(offset),
    );
    expect(retained.filter((offset) => !delivered.has(offset))).toEqual([]);
    const unaccepted = retained.filter((offset) => !accepted.has(offset));
    expect(unaccepted.length).toBeLessThanOrEqual(model.state.toStored().deadCount);
    expect([
      model.state.cache.bytes,
      model.state.cache.gapCount,
      model.state.inFlightCount,
    ]).toEqual([0, 0, 0]);
  });
  await fc.assert(property, { seed: 1, numRuns: 300 });
});

test("key selector: a repeated acknowledgment succeeds only if it is true", () => {
  const model = new Model();
  for (const key of [1, 2, 3]) model.log.set(model.end++, key);
  model.fetch(3, 3, Infinity);
  expect([model.settle(0, accept), model.settle(1, reject)]).toEqual([0, 0]);
  const repeat = (offset: number, type: number) => model.settle(offset, type, true) === 0;
  expect([repeat(0, accept), repeat(0, renew), repeat(1, accept), repeat(1, reject)]).toEqual([
    ...[true, false, false, true],
  ]);
  // The inherited lock of offset 2 runs out, so its job will run again.
  model.reload();
  model.advance(rules.lockMs);
  model.reload();
  expect([repeat(2, accept), repeat(3, accept)]).toEqual([false, false]);
});

test("key selector: the stored form of its keys does not change", () => {
  const model = new Model();
  for (const key of [2 ** 52 + 1, -1, 2 ** 52 + 1, 7, 7]) model.log.set(model.end++, key);
  model.fetch(4, 5, Infinity);
  model.settle(3, release);
  const { ordered } = model.state.toStored();
  const [page] = model.state.backoffs.takeChanges(0, 1);
  expect(
    [ordered?.keys, page?.bytes].map((each) => Buffer.from(each ?? []).toString("hex")),
  ).toEqual([
    "91" + "4330000000000001" + "0001020200" + "89" + "010100",
    "01" + "03021e" + "03080104",
  ]);
});

test("key selector: a record that keeps crashing its worker is delivered alone", () => {
  const model = new Model();
  for (const key of [1, 2]) model.log.set(model.end++, key);
  const counts = [0, 1, 2].map(() => {
    const locks = model.fetch(2, 2, Infinity);
    model.state.send(locks, rules, model.now);
    for (const ms of [rules.lockMs, rules.backoffMs]) model.advance(ms);
    return locks.length;
  });
  expect(counts).toEqual([2, 2, 1]);
});

test("key selector: a new leader keeps only the records of a waiting key that the log still has", () => {
  const model = new Model();
  for (const key of [1, 1, 1]) model.log.set(model.end++, key);
  model.fetch(2, 3, Infinity);
  model.settle(0, release);
  const pages = model.state.backoffs.takeChanges(0, 0);
  const stored = truncateState(model.state.toStored(), 2);
  const state = new KeySelector(stored, rules, 0, Backoffs.load(pages, 0, 2, 0, 0));
  expect(state.toStored().ordered).toMatchObject({ scanOffset: 2, unfinished: 2 });
  expect(Array.from(state.backoffs, keyOfBackoff)).toMatchObject([{ last: 1, count: 2 }]);
});

test("key selector: jobs that finished before the order began are neither delivered nor counted as deleted", () => {
  const model = new Model();
  for (const key of [1, 2, 3, 4, 5]) model.log.set(model.end++, key);
  const { available, finished } = RecordState;
  const runs = [available, finished, finished, available].map((state) => ({
    length: 1,
    state,
    count: 0,
  }));
  model.state = new KeySelector({ ...empty, runs }, rules, 0, new Backoffs());
  model.start = 2;
  expect(model.fetch(4, 5, Infinity).map(({ record }) => record.offset)).toEqual([3, 4]);
  expect(model.state.toStored().deletedCount).toBe(1);
});

test("key selector: the scan stops at twice as many active keys as there can be locks", () => {
  const model = new Model();
  for (let key = 0; key < 20; key += 1) model.log.set(model.end++, key);
  model.state.scan(model.page(0, 20), 2, rules);
  model.state.scan(model.page(0, 20), 20, rules);
  expect(model.state.scanOffset).toBe(2 * rules.locksMax);
});
