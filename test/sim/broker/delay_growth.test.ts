// What delayed records cost as they become many, counted in bytes read, and what happens at their limits.

import { expect, spyOn, test } from "bun:test";
import {
  cancelDelayed,
  cancelDelayedByKey,
  type DelayedQuery,
  describeDelays,
  listDelayed,
  listSchedules,
  lookUpDelayed,
  scanDelayed,
} from "../../../src/admin/admin.ts";
import type { MetadataResponse } from "../../../proto/kafka/03_metadata.ts";
import { DelayPartition } from "../../../src/core/delays/delay_partition.ts";
import { planMemory } from "../../../src/limits/memory_plan.ts";
import { SimRandom } from "../random.ts";
import { batchOf, produceBatch } from "./data_requests.ts";
import { bytesOf, DelayFixture, oneReplica, type Send, sendOpen } from "./delay_fixture.ts";

/** A thirtieth of the real sizes. */
const small = { pageBytes: 1000, readBytes: 32_000, runBytes: 256_000, checkpointBytes: 128_000 };
const dayMs = 86_400_000;
const value = "x".repeat(100);
const withState = (state: number) => ({ memory: planMemory(2 ** 32, { state }) });

/** Records that are due in random order from `first` on, about two in each millisecond. */
function shuffled(count: number, first: number) {
  const random = new SimRandom(count);
  return Array.from({ length: count }, (_, i) => ({
    id: `id-${i}`,
    value,
    due: first + random.below(count / 2),
  }));
}

const idsByDue = (sends: readonly Send[]) =>
  sends.toSorted((a, b) => (a.due ?? 0) - (b.due ?? 0)).map(({ id }) => id);

/** Delivers a backlog, and returns the bytes that were read and the ticks that passed for each record. */
async function drain(fixture: DelayFixture, count: number) {
  fixture.configure("pyralog.delay.paused", "true");
  const sends = shuffled(count, fixture.cluster.wall - dayMs);
  fixture.send(sends);
  fixture.configure("pyralog.delay.paused", "false");
  while ((await describeDelays(fixture.endpoint, "t")).count > 0) fixture.cluster.tick(10);
  const bytes = fixture.readBytes / count;
  expect(fixture.delivered()).toEqual(idsByDue(sends));
  return bytes;
}

test("delays: ten times the backlog in random order costs about as many reads for each delivery", async () => {
  const costOf = (count: number) =>
    drain(new DelayFixture(1, { ...small, windowBytes: 100_000 }), count);
  expect(await costOf(10_000)).toBeLessThan(1.5 * (await costOf(1000)));
});

test("delays: idle topics leave the window to a busy one", async () => {
  const costOf = (idleCount: number) => {
    const fixture = new DelayFixture(1, small, withState(16e6));
    // A nearly full disk stops the moves, which would hide the cost of a small window.
    const { disk } = fixture.cluster.node(1).node.broker.partitions;
    spyOn(disk, "isNearlyFull").mockReturnValue(true);
    for (let i = 0; i < idleCount; i += 1) {
      fixture.create(`idle${i}`);
      fixture.send([{ id: "a", due: fixture.cluster.wall + dayMs }], `idle${i}`);
    }
    return drain(fixture, 3000);
  };
  expect(await costOf(30)).toBeLessThan(3 * (await costOf(0)));
});

test("delays: an idle delay topic gets no ticks, and wakes up for its record", () => {
  const fixture = new DelayFixture(1, {});
  const { cluster } = fixture;
  fixture.send([{ id: "a", due: cluster.wall + 20_000 }]);
  cluster.tick(2000, 100);
  using tick = spyOn(DelayPartition.prototype, "tick");
  cluster.tick(12_000, 100);
  expect(tick).not.toHaveBeenCalled();
  cluster.tick(5900, 100);
  expect(fixture.delivered()).toEqual([]);
  cluster.tick(100, 100);
  expect(fixture.delivered()).toEqual(["a"]);
});

test("delays: a new leader loads what is waiting, and not what has been delivered", async () => {
  const limits = { ...small, checkpointBytes: 16_000 };
  const fixture = new DelayFixture(3, limits);
  const { cluster } = fixture;
  const due = cluster.wall + dayMs;
  fixture.send(["first", "second", "canceled"].map((id) => ({ id, due })));
  const token = "AAAAAAAAAAAAAAAAAAAAAQ";
  const cancel = () => cancelDelayed(fixture.endpoint, "t", ["canceled"], token);
  expect(await cancel()).toEqual([true]);
  for (let i = 0; i < 10; i += 1) {
    fixture.send(shuffled(200, cluster.wall - dayMs));
    cluster.tick(1000, 250);
  }
  cluster.tick(3000, 500);
  fixture.readBytes = 0;
  fixture.failOver();
  // The log has 800 KB.
  expect(fixture.readBytes).toBeLessThan(80_000);
  const { records } = await listDelayed(fixture.endpoint, "t");
  expect(records.map(({ id, headers }) => [id, headers])).toEqual([
    ["first", []],
    ["second", []],
  ]);
  expect(await cancel()).toEqual([true]);
});

async function idsOf(fixture: DelayFixture, list: typeof listDelayed, query: DelayedQuery) {
  const ids: string[] = [];
  for (let after: string | undefined; ;) {
    const { records, next } = await list(fixture.endpoint, "t", { ...query, after });
    expect(records.length).toBeLessThanOrEqual(query.limit ?? 100);
    ids.push(...records.map(({ id }) => id));
    if (next === null) return ids;
    after = next;
  }
}

test("delays: waiting records are listed by due time and by key, and canceled by key", async () => {
  const fixture = new DelayFixture(1, { ...small, readBytes: 4000, windowBytes: 30_000 });
  const { endpoint } = fixture;
  const sends = shuffled(1000, fixture.cluster.wall + dayMs).map((send, i) => ({
    ...send,
    ...(i % 3 > 0 && { key: `k${i % 3}` }),
  }));
  for (let i = 0; i < sends.length; i += 20) fixture.send(sends.slice(i, i + 20));
  await listDelayed(endpoint, "t", { limit: 20 });
  expect(fixture.readBytes).toBe(0);
  expect(await idsOf(fixture, listDelayed, { limit: 170 })).toEqual(idsByDue(sends));
  fixture.readBytes = 0;
  expect(await idsOf(fixture, scanDelayed, { limit: 170 })).toEqual(sends.map(({ id }) => id));
  expect(fixture.readBytes).toBeLessThan(sends.length * 200);
  const key = bytesOf("k1");
  const { true: keyed = [], false: others = [] } = Object.groupBy(
    sends,
    (each) => `${each.key === "k1"}`,
  );
  expect(await idsOf(fixture, listDelayed, { key })).toEqual(idsByDue(keyed));
  expect(await cancelDelayedByKey(endpoint, "t", key)).toBe(keyed.length);
  expect(await idsOf(fixture, listDelayed, { limit: 1000 })).toEqual(idsByDue(others));
  await expect(listDelayed(endpoint, "t", { after: "7" })).rejects.toThrow("the cursor");
  await expect(scanDelayed(endpoint, "t", { limit: 0 })).rejects.toThrow("limit must be");
});

test("delays: a cancel of many keys reads the waiting records once", async () => {
  const fixture = new DelayFixture(1, { ...small, readBytes: 4000, windowBytes: 30_000 });
  const sends = shuffled(1000, fixture.cluster.wall + dayMs).map((send, i) => ({
    ...send,
    ...(i % 10 > 0 && { key: `k${i}` }),
  }));
  for (let i = 0; i < sends.length; i += 20) fixture.send(sends.slice(i, i + 20));
  const keys = Array.from({ length: 1000 }, (_, i) => bytesOf(`k${2 * i + 1}`));
  const cancel = (otherKeys: Uint8Array[]) =>
    cancelDelayedByKey(fixture.endpoint, "t", bytesOf("k2"), { otherKeys });
  await expect(cancel(keys)).rejects.toThrow("at most 1000 keys");
  fixture.readBytes = 0;
  expect(await cancel(keys.slice(0, 999))).toBe(501);
  expect(fixture.readBytes).toBeLessThan(sends.length * 400);
  const kept = sends.filter((_, i) => i % 2 === 0 && i !== 2);
  expect(await idsOf(fixture, listDelayed, { limit: 1000 })).toEqual(idsByDue(kept));
});

test("delays: a retried cancel by key gets the same count, and listings take turns", () => {
  const fixture = new DelayFixture(1, {});
  const { cluster } = fixture;
  fixture.send(["a", "b"].map((id) => ({ id, key: "k", due: cluster.wall + dayMs })));
  const node = fixture.leaderOf();
  const request = {
    topic: "t",
    token: "A".repeat(21) + "Q",
    key: bytesOf("k"),
    fromOffset: 0,
    otherKeys: [],
  };
  node.heldReads = [];
  const calls = [1, 2, 3, 4, 5, 6].map((i) => node.send("CancelDelayedByKey", 0, request, i));
  cluster.tick(20);
  expect(node.node.broker.delays.listings.waitingCount).toBe(2);
  node.releaseReads();
  cluster.tick(50);
  for (const call of calls)
    expect(node.responseTo(call)).toMatchObject({ errorCode: 0, canceledCount: 2 });
});

test("delays: schedules are listed in order while they change", async () => {
  const fixture = new DelayFixture(1, {});
  const declare = (ids: readonly string[]) =>
    fixture.send(ids.map((id) => ({ id, everyMs: dayMs })));
  const ids = Array.from({ length: 1100 }, (_, i) => `s${(i * 7) % 1100}`);
  declare(ids);
  const first = await listSchedules(fixture.endpoint, "t");
  declare(["a", "z"]);
  fixture.send([{ id: "s999", value: null }]);
  const second = await listSchedules(fixture.endpoint, "t", first.next ?? "");
  expect([...first.schedules, ...second.schedules].map(({ id }) => id)).toEqual(
    [...ids.filter((id) => id !== "s999"), "z"].sort(),
  );
});

test("delays: a topic's schedules fire only a limited number of times in one tick", () => {
  const fixture = new DelayFixture(1, {});
  fixture.send(Array.from({ length: 500 }, (_, i) => ({ id: `s${i}`, everyMs: 1000 })));
  fixture.cluster.tick(1000, 1000);
  expect(fixture.delivered().length).toBe(200);
  fixture.cluster.tick(20);
  expect(fixture.delivered().length).toBe(500);
});

test("delays: at the size limit, a replacement succeeds unless it adds bytes", () => {
  const fixture = new DelayFixture(1, {});
  const due = fixture.cluster.wall + dayMs;
  const sends = [
    { id: "a", value, due },
    { id: "s", value, everyMs: dayMs },
  ];
  fixture.send(sends);
  fixture.configure("pyralog.delay.max.bytes", "100");
  expect(fixture.trySend([...sends, { id: "none", value: null }])).toBeNull();
  expect(fixture.trySend([{ id: "a", value: value + value, due }])).toContain("its limit is 100");
  const smaller = { id: "a", value: "", due };
  expect(fixture.trySend([smaller, smaller, smaller, { id: "b", value, due }])).not.toBeNull();
});

test("delays: a node that takes over too much refuses only new delayed records", () => {
  const fixture = new DelayFixture(3, {}, withState(1e6));
  const { cluster } = fixture;
  const schedules = (first: number) =>
    Array.from({ length: 50 }, (_, i) => ({ id: `s${first + i}`, everyMs: dayMs }));
  fixture.create("u", 2);
  fixture.create("v", 3);
  for (const topic of ["t", "u", "v"])
    for (let i = 0; fixture.trySend(schedules(i), topic) === null; i += 50);
  const memoryOf = () => cluster.node(1).node.broker.delays.memory.usedBytes;
  expect(memoryOf()).toBeWithin(400_000, 480_000);
  for (const id of [2, 3]) cluster.fence(id);
  for (const id of [2, 3]) cluster.unfence(id);
  cluster.tick(1000, 50);
  expect(memoryOf()).toBeGreaterThan(1e6);
  const batch = batchOf(["v"], { producerId: 7, producerEpoch: 0, baseSequence: 0 });
  expect(produceBatch(cluster.node(1), batch)?.errorCode).toBe(0);
  expect(fixture.trySend(schedules(0))).toBeNull();
  expect(fixture.trySend(schedules(9000))).toContain("has no memory for more");
});

test("delays: the due records that an open transaction holds do not hold up others", () => {
  const fixture = new DelayFixture(1, { ...small, windowBytes: 5000 }, oneReplica);
  const due = fixture.cluster.wall + 2000;
  const held = Array.from({ length: 60 }, (_, i) => ({ id: `held-${i}`, value, due }));
  fixture.send([...held, { id: "other", due: due + 1 }]);
  const end = sendOpen(
    fixture,
    held.map(({ id }) => ({ id, value: null })),
  );
  fixture.cluster.tick(2500, 100);
  expect(fixture.delivered()).toEqual(["other"]);
  end(false);
  expect(fixture.delivered()).toEqual(["other", ...held.map(({ id }) => id)]);
});

test("delays: a cancel reports the record of an open transaction, which it ends", async () => {
  const fixture = new DelayFixture(1, {}, oneReplica);
  const due = fixture.cluster.wall + dayMs;
  const end = sendOpen(fixture, [
    { id: "a", due },
    { id: "b", value: null },
  ]);
  expect(await cancelDelayed(fixture.endpoint, "t", ["a", "b"])).toEqual([true, false]);
  end(true);
  expect(await lookUpDelayed(fixture.endpoint, "t", "a")).toBeNull();
});

test("delays: a list of all topics has the delay topics only for Pyralog's own tools", () => {
  const node = new DelayFixture(1, {}).leaderOf();
  const namesFor = (clientId: string) => {
    const request = { topics: null, allowAutoTopicCreation: false };
    const call = { ...node.createCall("Metadata", 12, request, 1), clientId };
    node.post({ kind: "request", call });
    node.runUntilIdle();
    return node.responseTo<MetadataResponse>(call)?.topics.map(({ name }) => name);
  };
  expect(namesFor("rdkafka")).toEqual(["t"]);
  // The mirror of every release has this ID.
  expect(namesFor("pyralog-mirror")).toEqual(["t", "__delayed.t"]);
});
