// Share fetches that get less than they were offered: for their size, a permission or a closed session.

import { expect, spyOn, test } from "bun:test";
import { QueueConfig, ShareSessionEpoch } from "../../../src/contracts/log/share.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { allow } from "../../node/access/probes.ts";
import { record } from "./data_requests.ts";
import { useUpTick } from "./queue_fault_fixture.ts";
import {
  acquiredIn,
  ask,
  declareWith,
  earliest,
  enqueue,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { TestProducer } from "./transaction_requests.ts";

const longPoll = { maxWaitMs: 20_000 };
const sessionless = { shareSessionEpoch: ShareSessionEpoch.sessionless };

test.each(["none", "key"])(
  "share fetch: a partition whose records exceed the room that is left keeps them (order %s)",
  (order) => {
    const cluster = startQueue({});
    declareWith(cluster, { [QueueConfig.order]: order });
    for (const index of [0, 1])
      enqueue(cluster, buildBatch([record("x".repeat(600), undefined, null)]), index);
    const worker = new Worker(cluster, "a");
    const fetch = (fields: object) =>
      acquiredIn(worker.fetch({ ...sessionless, topics: worker.topics([], [0, 1]), ...fields }));
    // An ordered queue then has both records in its caches.
    fetch({ maxRecords: 0 });
    // Each read from another replica or from the bucket returns at least one batch.
    const { disk } = worker.node;
    const read = disk.read.bind(disk);
    using _whole = spyOn(disk, "read").mockImplementation((id, parts) => read(id, parts, Infinity));
    expect([1, 2, 3].map(() => fetch({ maxBytes: 1000 }))).toEqual(["0-0", "0-0", ""]);
  },
);

test("share fetch: a read with only a marker finishes that offset", () => {
  const cluster = startQueue();
  const producer = new TestProducer(cluster, 2);
  producer.produce();
  const worker = new Worker(cluster, "a");
  expect([worker.take(), worker.settle(0, 0), producer.end("commit")]).toEqual(["0-0", 0, 0]);
  cluster.tick(100, 50);
  expect(worker.take()).toBe("");
  expect(progressOf(cluster)).toMatchObject({ startOffset: 2, lag: 0 });
});

test("share fetch: one that loses its permission during its read acquires nothing", () => {
  const superUsers = ["User:ANONYMOUS"];
  const authorization = { mode: "on", superUsers, allowsUnprotected: false } as const;
  const cluster = startQueue(earliest, 1, { authorization });
  const reads = allow("tenant", ["Read", "Group"], "g");
  cluster.commit({ kind: "create-acls", acls: [reads, allow("tenant", ["Read", "Topic"], "t")] });
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "a");
  const { node } = worker;
  worker.fetch({ ...sessionless, maxRecords: 0 });
  const createCall = node.createCall.bind(node);
  const calls = spyOn(node, "createCall");
  calls.mockImplementationOnce((...args) => ({ ...createCall(...args), principal: "User:tenant" }));
  node.heldReads = [];
  const poll = worker.startFetch(longPoll);
  expect(node.heldReads).toHaveLength(1);
  cluster.commit({ kind: "create-acls", acls: [{ ...reads, permission: "Deny" }] });
  node.releaseReads();
  expect([acquiredIn(poll()), new Worker(cluster, "b").take()]).toEqual(["", "0-0"]);
});

test("share fetch: one whose session closes while it waits for the thread acquires nothing", () => {
  const cluster = startQueue();
  const count = 20;
  const growth = [{ name: "t", count, assignments: null }];
  ask(cluster.node(1), "CreatePartitions", { topics: growth, timeoutMs: 1000 });
  const worker = new Worker(cluster, "a");
  const topics = worker.topics([], [...Array(count).keys()]);
  const poll = worker.startFetch({ ...longPoll, topics });
  cluster.tick(200, 50);
  useUpTick(worker.node);
  enqueue(cluster, 1);
  expect([poll(), worker.node.node.broker.work.isBusy]).toEqual([undefined, true]);
  worker.start("ShareAcknowledge", { shareSessionEpoch: ShareSessionEpoch.close });
  cluster.tick(100, 50);
  expect([acquiredIn(poll()), new Worker(cluster, "b").take()]).toEqual(["", "0-0"]);
});
