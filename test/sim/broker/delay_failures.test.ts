// Delayed records while their leader is loading, cannot append, or has a target that rejects them.

import { expect, spyOn, test } from "bun:test";
import {
  cancelDelayed,
  describeDelays,
  listDelayed,
  listSchedules,
  lookUpDelayed,
} from "../../../src/admin/admin.ts";
import { viewOf } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { offset } from "../../../src/base/ids.ts";
import { Codec } from "../../../src/contracts/log/batch_summary.ts";
import { DelayHeader, deliverAtMax } from "../../../src/contracts/log/delays.ts";
import { mirrorSourceConfig } from "../../../src/contracts/operations/mirror.ts";
import { admitBatch } from "../../../src/core/delays/admission.ts";
import { DelayLog } from "../../../src/core/delays/delay_log.ts";
import { scheduleOf } from "../../../src/core/delays/schedules.ts";
import { textHeader } from "../../../src/wire/delayed_records.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { createTopic, produceBatch } from "./data_requests.ts";
import { bytesOf, DelayFixture, oneReplica, sendOpen } from "./delay_fixture.ts";

const dayMs = 86_400_000;
const value = "x".repeat(100);
const tiny = { pageBytes: 400, readBytes: 1000, stepBytes: 600, checkpointBytes: 2000 };
const idsOf = (prefix: string, count: number) =>
  Array.from({ length: count }, (_, i) => `${prefix}${i}`);

test("delays: requests wait for the load, which includes a transaction that commits meanwhile", async () => {
  const fixture = new DelayFixture(1, {}, oneReplica);
  const { cluster } = fixture;
  const end = sendOpen(fixture, [{ id: "a", due: cluster.wall }]);
  using read = spyOn(DelayLog.prototype, "read");
  let isHeld = true;
  read.mockImplementationOnce(function* (this: DelayLog, ...args) {
    while (isHeld) yield* this.shared.ticked.wait();
    return yield* this.read(...args);
  });
  cluster.restart(1);
  cluster.tick(200);
  end(true);
  expect(fixture.trySend([{ id: "b", due: cluster.wall }])).toContain("loading");
  await expect(describeDelays(fixture.endpoint, "t")).rejects.toThrow(
    `${ErrorCode.NOT_LEADER_OR_FOLLOWER}`,
  );
  expect(fixture.leaderOf().node.broker.delays.statuses()).toMatchObject([{ isLoaded: false }]);
  isHeld = false;
  cluster.tick(100);
  expect(fixture.delivered()).toEqual(["a"]);
});

test("delays: a lookup reads a record that is not in memory, once the log's end is committed", () => {
  const fixture = new DelayFixture(1, { windowBytes: 500 });
  const { cluster } = fixture;
  fixture.send(idsOf("", 10).map((id) => ({ id, value, due: cluster.wall + dayMs })));
  const node = fixture.leaderOf();
  node.autoSync = false;
  fixture.trySend([{ id: "uncommitted", due: cluster.wall + dayMs }]);
  const call = node.send("LookUpDelayed", 0, { topic: "t", id: bytesOf("9") }, 2);
  cluster.tick(50);
  expect(node.responseTo(call)).toBeUndefined();
  node.autoSync = true;
  cluster.tick(50);
  expect(node.responseTo(call)).toMatchObject({ errorCode: 0, payload: expect.any(Uint8Array) });
});

test("delays: a job's lookup waits for the records that are in flight to the topic", () => {
  const fixture = new DelayFixture(1, {});
  const { cluster } = fixture;
  const node = fixture.leaderOf();
  const lookUp = (awaitsDeliveries: boolean) =>
    node.send(
      "LookUpDelayed",
      0,
      { topic: "t", id: bytesOf("a"), awaitsDeliveries },
      2 + +awaitsDeliveries,
    );
  const blocked = spyOn(node.node.broker.budgets.replication, "isExhausted").mockReturnValue(true);
  fixture.send([{ id: "a", due: cluster.wall + 20 }]);
  cluster.tick(100);
  const plain = lookUp(false);
  const awaiting = lookUp(true);
  cluster.tick(20);
  expect([fixture.delivered(), node.responseTo(awaiting)]).toEqual([[], undefined]);
  expect(node.responseTo(plain)).toMatchObject({ errorCode: 0, payload: null });
  blocked.mockRestore();
  cluster.tick(200);
  expect(fixture.delivered()).toEqual(["a"]);
  expect(node.responseTo(awaiting)).toMatchObject({ errorCode: 0, payload: null });
  const idle = lookUp(true);
  cluster.tick(20);
  expect(node.responseTo(idle)).toMatchObject({ errorCode: 0, payload: null });
});

test("delays: a topic without a delay topic has no waiting records, and an unknown one is an error", async () => {
  const fixture = new DelayFixture(1, {});
  createTopic(fixture.leaderOf(), "plain", 1);
  expect(await listDelayed(fixture.endpoint, "plain")).toEqual({ records: [], next: null });
  await expect(listDelayed(fixture.endpoint, "none")).rejects.toThrow(
    `${ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}`,
  );
});

test("delays: a record is checked against its target when it is sent, and placed when it is due", () => {
  const fixture = new DelayFixture(1, {});
  const due = fixture.cluster.wall;
  fixture.send([
    { id: "chosen", due, partition: 0 },
    { id: "keyed", due, key: "k" },
  ]);
  fixture.cluster.tick(20);
  expect(fixture.delivered()).toEqual(["chosen", "keyed"]);
  expect(fixture.trySend([{ id: "a", due, partition: 1 }])).toContain("partitions 0 to 0");
  fixture.configure("max.message.bytes", "1000");
  expect(fixture.trySend([{ id: "a", due, value: "x".repeat(800) }])).toContain(
    "500 bytes smaller",
  );
  fixture.configure("cleanup.policy", "compact");
  expect(fixture.trySend([{ id: "a", due }])).toContain("needs a key");
  const keyed = [{ name: "pyralog.key.partitioner", value: "murmur2" }];
  createTopic(fixture.leaderOf(), "keyed", 2, keyed);
  createTopic(fixture.leaderOf(), "__delayed.keyed", 1);
  fixture.cluster.tick(20);
  const partition = 1 - partitionOfKey(bytesOf("k"), 2);
  expect(fixture.trySend([{ id: "a", due, key: "k", partition }], "keyed")).toContain(
    "keeps this key",
  );
});

test("delays: a full batch is accepted although its due times make it larger", () => {
  const fixture = new DelayFixture(1, {});
  const { cluster } = fixture;
  const ids = idsOf("", 100);
  const headers = [textHeader(DelayHeader.delayMs, 5000)];
  const batch = buildBatch(
    ids.map((id) => ({ key: bytesOf(id), value: bytesOf(value), timestamp: -1, headers })),
  );
  for (const topic of ["t", "__delayed.t"])
    fixture.configure("max.message.bytes", String(batch.length), topic);
  const send = () => produceBatch(fixture.leaderOf(), batch.slice(), { name: "__delayed.t" });
  expect(send()).toMatchObject({ errorCode: 0 });
  const { configs } = fixture.leaderOf().node.broker.image;
  Object.defineProperty(configs, "storableBatchBytes", { value: batch.length });
  expect(send()?.errorMessage).toContain("send smaller batches");
  cluster.restart(1);
  cluster.tick(6000, 100);
  expect(fixture.delivered()).toEqual(ids);
});

test("delays: a due record reaches a target that was closed when it first arrived", () => {
  const fixture = new DelayFixture(1, {});
  const { cluster } = fixture;
  const { partitions, image } = fixture.leaderOf().node.broker;
  const target = image.topicByName("t")?.slotOf(0);
  fixture.send([{ id: "a", due: cluster.wall + 100 }]);
  {
    const isOpen = partitions.isOpen.bind(partitions);
    using _ready = spyOn(partitions.producers, "whenReady").mockImplementation((_slot, _, done) =>
      done(ErrorCode.NONE),
    );
    using _closed = spyOn(partitions, "isOpen").mockImplementation(
      (slot) => slot !== target && isOpen(slot),
    );
    cluster.tick(2500, 100);
    const [status] = fixture.leaderOf().node.broker.delays.statuses();
    expect(status?.problem).toContain("NOT_LEADER_OR_FOLLOWER");
  }
  cluster.tick(300, 100);
  expect(fixture.delivered()).toEqual(["a"]);
});

test("delays: a mirror stores any record, and neither delivers nor cancels it", async () => {
  const fixture = new DelayFixture(1, {});
  const { cluster } = fixture;
  fixture.create("m", 1, [{ name: mirrorSourceConfig, value: "cluster/m" }]);
  const { broker } = fixture.leaderOf().node;
  const topic = cluster.image.topicByName("__delayed.m");
  const slot = broker.image.topicByName("__delayed.m")?.slotOf(0);
  if (topic === undefined || slot === undefined) throw new Error("no topic");
  const batch = fixture.batchOf([{ id: "", due: 1 }]);
  expect(broker.delays.checkAppend({ slot, topic, batch, owner: "", extras: null })).toBe(batch);
  await expect(cancelDelayed(fixture.endpoint, "m", ["a"])).rejects.toThrow(
    `${ErrorCode.POLICY_VIOLATION}`,
  );
});

test("delays: a target that is a mirror takes no new record, and none from the outbox", async () => {
  const fixture = new DelayFixture(1, {});
  const { cluster, endpoint } = fixture;
  const { budgets, image } = fixture.leaderOf().node.broker;
  fixture.send([{ id: "a", due: cluster.wall + 100 }]);
  {
    using _exhausted = spyOn(budgets.replication, "isExhausted").mockReturnValue(true);
    cluster.tick(200);
  }
  Object.defineProperty(image.topicByName("t"), "isMirrored", { value: true });
  expect(fixture.trySend([{ id: "b", due: cluster.wall }])).toContain("read-only mirror");
  cluster.tick(2000, 100);
  expect((await describeDelays(endpoint, "t")).problem).toContain("POLICY_VIOLATION");
});

test("delays: records in the order of sending are read once, and not moved", () => {
  const fixture = new DelayFixture(1, { pageBytes: 1000, readBytes: 1000, windowBytes: 20_000 });
  const { cluster } = fixture;
  const ids = idsOf("", 300);
  for (const id of ids) fixture.send([{ id, value, due: cluster.wall + 100 }]);
  cluster.tick(300);
  expect(fixture.delivered()).toEqual(ids);
  expect(fixture.readBytes).toBeLessThan(ids.length * 210);
});

test("delays: due records wait while their leader cannot append, and a cancel fails", async () => {
  const fixture = new DelayFixture(1, {});
  const { cluster, endpoint } = fixture;
  const { partitions, budgets } = fixture.leaderOf().node.broker;
  fixture.send([{ id: "a", due: cluster.wall + 100 }]);
  {
    using _full = spyOn(partitions.disk, "canStage").mockReturnValue(false);
    cluster.tick(200);
    expect((await describeDelays(endpoint, "t")).problem).toContain("no disk space");
    await expect(cancelDelayed(endpoint, "t", ["a"])).rejects.toThrow(
      `${ErrorCode.KAFKA_STORAGE_ERROR}`,
    );
  }
  {
    using _exhausted = spyOn(budgets.replication, "isExhausted").mockReturnValue(true);
    await expect(cancelDelayed(endpoint, "t", ["a"])).rejects.toThrow(
      `${ErrorCode.NOT_ENOUGH_REPLICAS}`,
    );
    cluster.tick(100);
    expect((await describeDelays(endpoint, "t")).problem).toBeNull();
    cluster.tick(2000, 100);
    expect((await describeDelays(endpoint, "t")).problem).toContain("NOT_ENOUGH_REPLICAS");
  }
  cluster.tick(200);
  expect(fixture.delivered()).toEqual(["a"]);
});

test("delays: the outbox waits for a target whose disk is full, and ends with a deleted target", async () => {
  const fixture = new DelayFixture(2, {});
  const { cluster, endpoint } = fixture;
  const target = fixture.leaderOf("t").node.broker.image.topicByName("t");
  const { partitions } = fixture.leaderOf("t").node.broker;
  if (target === undefined) throw new Error("no topic");
  const checkAppend = partitions.checkAppend.bind(partitions);
  using full = spyOn(partitions, "checkAppend").mockImplementation((slot, bytes) =>
    slot === target.slotOf(0) ? ErrorCode.KAFKA_STORAGE_ERROR : checkAppend(slot, bytes),
  );
  fixture.send([{ id: "a", due: cluster.wall }]);
  cluster.tick(2200, 100);
  expect((await describeDelays(endpoint, "t")).problem).toContain("t/0 does not accept");
  Object.defineProperty(target, "isHeld", { value: true });
  using _nearlyFull = spyOn(partitions.disk, "isNearlyFull").mockReturnValue(true);
  full.mockRestore();
  cluster.tick(300, 100);
  expect(fixture.delivered()).toEqual([]);
  const { delays } = fixture.leaderOf().node.broker;
  cluster.commit({ kind: "delete-topics", topics: [target.id] });
  cluster.tick(1000, 100);
  expect([delays.led.size, delays.memory.usedBytes]).toEqual([0, 0]);
});

test("delays: a checkpoint stays before what cannot be moved, and a failed move loses nothing", async () => {
  const fixture = new DelayFixture(1, tiny, oneReplica);
  const { cluster, endpoint } = fixture;
  const due = cluster.wall + dayMs;
  const waiting = idsOf("w", 12);
  await cancelDelayed(endpoint, "t", ["none"]);
  for (const id of waiting) fixture.send([{ id, value, due }]);
  const end = sendOpen(fixture, [{ id: "w3", value: "replaced", due }]);
  const churn = (): void => {
    fixture.send(idsOf("c", 100).map((id) => ({ id, value, due: cluster.wall })));
    cluster.tick(4000, 250);
  };
  const { partitions } = fixture.leaderOf().node.broker;
  const checkAppend = partitions.checkAppend.bind(partitions);
  {
    // Steps and sends are larger than a page.
    using _full = spyOn(partitions, "checkAppend").mockImplementation((slot, bytes, canWait) =>
      bytes < 500 ? ErrorCode.KAFKA_STORAGE_ERROR : checkAppend(slot, bytes, canWait),
    );
    churn();
  }
  churn();
  end(true);
  churn();
  fixture.readBytes = 0;
  cluster.restart(1);
  cluster.tick(100);
  expect(fixture.readBytes).toBeLessThan(40_000);
  const { records } = await listDelayed(endpoint, "t");
  expect(records.map(({ id }) => id)).toEqual([...waiting.filter((id) => id !== "w3"), "w3"]);
  expect((await lookUpDelayed(endpoint, "t", "w3"))?.value).toEqual(bytesOf("replaced"));
});

test("delays: a released record is delivered before the later ones of its page", () => {
  const fixture = new DelayFixture(1, {}, oneReplica);
  const { cluster } = fixture;
  const due = cluster.wall + 1000;
  fixture.send([
    { id: "held", due },
    { id: "later", due: due + 1000 },
  ]);
  const end = sendOpen(fixture, [{ id: "held", value: null }]);
  cluster.tick(1000, 100);
  end(false);
  cluster.tick(1000, 100);
  expect(fixture.delivered()).toEqual(["held", "later"]);
});

test("delays: schedules are listed in order after many new ones, and are all corrected", async () => {
  const fixture = new DelayFixture(1, { pageBytes: 1000 });
  const { cluster, endpoint } = fixture;
  await listSchedules(endpoint, "t");
  const { machine } = cluster.node(1);
  machine.wallSkewMs = dayMs;
  cluster.tick(10);
  const ids = idsOf("s", 1100);
  fixture.send(ids.map((id) => ({ id, everyMs: 30_000 })));
  machine.wallSkewMs = 0;
  cluster.tick(1500, 100);
  const { schedules } = await listSchedules(endpoint, "t");
  expect(schedules.map(({ id }) => id)).toEqual(ids.toSorted().slice(0, 1000));
  const { records } = await listDelayed(endpoint, "t", { limit: 1000 });
  expect(records.at(-1)?.deliverAt).toBeLessThan(cluster.wall + 30_000);
});

test("delays: a node without a second opinion on the time says so", () => {
  const fixture = new DelayFixture(3, {});
  for (const id of [2, 3]) fixture.cluster.fence(id);
  fixture.cluster.tick(10);
  expect(fixture.cluster.node(1).node.broker.delays.statuses()).toMatchObject([
    { problem: "no other machine has reported its time" },
  ]);
});

test("delays: a request fails with a retriable error if its node may no longer be the leader", async () => {
  const fixture = new DelayFixture(3, { windowBytes: 500 });
  const { cluster } = fixture;
  const node = fixture.leaderOf();
  const errorCode = ErrorCode.NOT_LEADER_OR_FOLLOWER;
  {
    using _stale = spyOn(node.node.broker.metadataBarrier, "wait").mockImplementation((then) =>
      then(false),
    );
    await expect(describeDelays(fixture.endpoint, "new")).rejects.toThrow(`${errorCode}`);
  }
  fixture.send(idsOf("", 10).map((id) => ({ id, value, due: cluster.wall + dayMs })));
  node.heldReads = [];
  const call = node.send("LookUpDelayed", 0, { topic: "t", id: bytesOf("9") }, 2);
  cluster.tick(10);
  cluster.fence(1);
  node.releaseReads();
  expect(node.responseTo(call)).toMatchObject({ errorCode });
});

test("delays: a leader outlasts a target that is deleted first, and records below the log start", async () => {
  const fixture = new DelayFixture(1, { windowBytes: 500 });
  const { cluster, endpoint } = fixture;
  const { budgets, image, partitions, delays } = fixture.leaderOf().node.broker;
  fixture.send(idsOf("", 10).map((id) => ({ id, value, due: cluster.wall + dayMs })));
  {
    using _trimmed = spyOn(partitions, "logStartOf").mockReturnValue(offset(10));
    expect(await lookUpDelayed(endpoint, "t", "9")).toBeNull();
  }
  {
    using _exhausted = spyOn(budgets.replication, "isExhausted").mockReturnValue(true);
    fixture.send([{ id: "a", due: cluster.wall + 20 }]);
    cluster.tick(100);
  }
  // The partitions of deleted topics close one at a time.
  const target = image.topicByName("t")?.slotOf(0);
  const slotTopic = image.slotTopic.bind(image);
  using _slot = spyOn(image, "slotTopic").mockImplementation((slot) =>
    slot === target ? undefined : slotTopic(slot),
  );
  cluster.tick(200);
  using _topic = spyOn(image, "topicById").mockReturnValue(undefined);
  cluster.tick(600);
  for (const { log } of delays.led.values()) Object.defineProperty(log, "target", {});
  expect(fixture.trySend([{ id: "b", due: cluster.wall }])).toContain("does not exist");
  expect(delays.statuses()).toMatchObject([{ count: 11 }]);
});

test("delays: a compressed batch, and a schedule that starts after its last time, are rejected", () => {
  const fixture = new DelayFixture(1, {});
  const compressed = fixture.batchOf([{ id: "a" }]);
  viewOf(compressed).setInt16(21, Codec.gzip);
  expect(admitBatch({} as never, compressed)).toMatchObject({ code: ErrorCode.INVALID_RECORD });
  const headers = [
    textHeader(DelayHeader.cron, "0 9 * * *"),
    textHeader(DelayHeader.startAt, deliverAtMax),
  ];
  const record = { key: bytesOf("a"), value: bytesOf("v"), timestamp: -1, headers };
  expect(scheduleOf(record)).toBeNull();
  const result = produceBatch(fixture.leaderOf(), buildBatch([record]), { name: "__delayed.t" });
  expect(result?.errorMessage).toContain("matches no date");
});
