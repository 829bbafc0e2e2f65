import { expect, test } from "bun:test";
import { Budget } from "../../../limits/budget.ts";
import { offset, slot } from "../../../base/ids.ts";
import { waitFor } from "../../../base/steps.ts";
import type { ReadOutcome, ReadPart } from "../../../contracts/host/node_contract.ts";
import type { Environment } from "../environment.ts";
import { BucketFetches, readsMax, searchBytes } from "./bucket_fetches.ts";

const partitionCount = 1000;

/** A consumer of many partitions, whose every read returns one tiny batch. */
function startConsumer(batchBytes = 69) {
  const cacheBytes = 48 * 1024 * 1024;
  const log = { chunks: [{ end: 1e9, bytes: 1000 }] };
  const env = {
    now: 0,
    settings: { remote: { cacheBytes } },
    budgets: {
      remoteCache: new Budget(cacheBytes),
      responses: new Budget(cacheBytes),
      background: new Budget(32 * searchBytes),
    },
    image: { configs: { brokerNumber: () => 500 }, remoteLogOf: () => log, slotTopic: () => {} },
  };
  const pending: (() => void)[] = [];
  const read = (part: ReadPart) =>
    waitFor<ReadOutcome>((done) => {
      const outcome = {
        status: "ok",
        records: new Uint8Array(batchBytes),
        nextOffset: part.offset + 1,
      };
      pending.push(() => done(outcome as ReadOutcome));
    });
  const fetches = new BucketFetches(env as unknown as Environment, read, () => {});
  /** Returns the partitions that had records. */
  const fetch = (indexes: readonly number[], from: number, isSlow = false): number[] => {
    const limits = { offset: offset(from), limit: offset(1e9), bytesMax: 1, canDefer: true };
    let served: number[] = [];
    fetches.start({
      parts: indexes.map((index) => ({ slot: slot(index), ...limits })),
      bytesMax: 5e7,
      connection: 1,
      owner: "a",
      done: (outcomes) => (served = indexes.filter((_, i) => outcomes[i] !== undefined)),
    });
    env.now += 500;
    if (isSlow) fetches.tick();
    while (pending.length > 0) pending.shift()?.();
    fetches.tick();
    return served;
  };
  const all = Array.from({ length: partitionCount }, (_, index) => index);
  return { all, fetch, fetches, pending, isUsing: (index: number) => fetches.isUsing(slot(index)) };
}

test("bucket fetches: tiny results that no fetch takes count toward the number of reads", () => {
  const { all, fetch, isUsing } = startConsumer();
  for (let at = 0; at < partitionCount; at += 200) fetch(all.slice(at, at + 200), 0, true);
  expect(all.filter(isUsing).length).toBeWithin(1, readsMax + 1);
});

test("bucket fetches: one result fills at most the response memory for each owner that shares it", () => {
  const { fetches, pending } = startConsumer(20e6);
  const part = { slot: slot(0), offset: offset(0), limit: offset(1), bytesMax: 1, canDefer: true };
  const served: string[] = [];
  for (const owner of [...Array<string>(100).fill("a"), "b"]) {
    const done = (outcomes: readonly unknown[]) => outcomes.length > 0 && served.push(owner);
    fetches.start({ parts: [part], bytesMax: 1, connection: 1, owner, done });
  }
  pending.pop()?.();
  expect([served, pending, fetches.isUsing(slot(0))]).toEqual([["a", "a", "b"], [], false]);
});

test("bucket fetches: an owner searches only within its allowance of the background pool", () => {
  const { fetches, pending } = startConsumer(0);
  /** Ends the brief read without a batch. Returns whether a search follows. */
  const isSearched = (index: number, owner: string): boolean => {
    const part = { slot: slot(index), offset: offset(0), limit: offset(1), bytesMax: 1 };
    const { length } = pending;
    fetches.start({
      parts: [{ ...part, canDefer: true }],
      bytesMax: 1,
      connection: 1,
      owner,
      done() {},
    });
    expect(pending).toHaveLength(length + 1);
    pending.pop()?.();
    return pending.length > length;
  };
  for (let i = 0; i < 24; i += 1) expect(isSearched(i, "a")).toBe(true);
  expect([isSearched(100, "a"), isSearched(101, "b")]).toEqual([false, true]);
  for (const finish of pending.splice(0, 2)) finish();
  expect([isSearched(100, "a"), isSearched(102, "a")]).toEqual([true, false]);
});

test.each([false, true])(
  "bucket fetches: a replay reaches every partition (slow: %p)",
  (isSlow) => {
    const { all, fetch } = startConsumer();
    let unread = all;
    for (let i = 0; i < 8 && unread.length > 0; i += 1) {
      const served = fetch(unread, 0, isSlow);
      unread = unread.filter((index) => !served.includes(index));
    }
    expect(unread).toEqual([]);
  },
);

test("bucket fetches: an owner whose slow reads fill the memory leaves half of it to the others", () => {
  const { fetches, pending } = startConsumer();
  let index = 0;
  /** Returns how many of the fetches start a read. */
  const start = (owner: string, count: number): number => {
    const { length } = pending;
    for (let i = 0; i < count; i += 1) {
      const part = { slot: slot(index++), offset: offset(0), limit: offset(1), bytesMax: 1 };
      fetches.start({ parts: [part], bytesMax: 1, connection: 1, owner, done() {} });
    }
    return pending.length - length;
  };
  expect(start("a", readsMax + 1)).toBe(readsMax);
  expect([start("b", 1), start("c", readsMax), start("d", 1)]).toEqual([1, readsMax / 2 - 1, 0]);
});
