// The state that partition leaders store at the group coordinator, and dead letters, under faults.

import { randomBytes } from "node:crypto";
import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { type Effects, internalCaller } from "../../../src/contracts/host/node_contract.ts";
import { decodedHeadersMax, shareBackoffsMax } from "../../../src/limits/limits.ts";
import { AcknowledgeType, ShareSessionEpoch } from "../../../src/contracts/log/share.ts";
import { clientStreamsMax } from "../../../src/core/broker/client_proposals.ts";
import { decompressRecords } from "../../../src/server/validation/compression.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { buildBatch, readRecords, type StoredRecord } from "../../../src/wire/records.ts";
import { planForMetadata } from "../../harness/metadata_limit.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { deleteTopic, failOver } from "./coordinator_faults.ts";
import { batchOf, createTopic, fetchRequest } from "./data_requests.ts";
import {
  ask,
  configure,
  coordinatorOf,
  earliest,
  enqueue,
  holdMessages,
  otherPartition,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { begin, leaderOf, slotOf, TestProducer } from "./transaction_requests.ts";

/** Three nodes, and a worker that holds ten records of a partition that the coordinator does not lead. */
function startApart(configs: Record<string, string> = {}) {
  const cluster = startQueue({ ...earliest, ...configs }, 3);
  const index = otherPartition(cluster);
  enqueue(cluster, 10, index);
  const worker = new Worker(cluster, "a", index);
  expect(worker.take()).toBe("0-9");
  return { cluster, index, worker };
}

test("share state: acknowledgments wait for their save, and share the next one", () => {
  const { cluster, index, worker } = startApart();
  const messages = holdMessages(worker.node);
  const polls = [0, 1, 2, 3].map((offset) => worker.startSettle(offset, offset, "accept"));
  expect([messages.held.length, ...polls.map((poll) => poll())]).toEqual([
    1,
    undefined,
    undefined,
    undefined,
    undefined,
  ]);
  messages.deliver();
  expect([messages.held.length, ...polls.map((poll) => poll())]).toEqual([
    2,
    0,
    undefined,
    undefined,
    undefined,
  ]);
  messages.deliver();
  expect(polls.map((poll) => poll())).toEqual([0, 0, 0, 0]);
  messages.stop();
  expect(progressOf(cluster, index)?.startOffset).toBe(4);
});

test("share state: locks and acknowledgments survive a failover of the coordinator", () => {
  const { cluster, index, worker } = startApart();
  const { nodeId } = coordinatorOf(cluster).settings;
  cluster.kill(nodeId);
  const poll = worker.startSettle(0, 4, "accept");
  cluster.fence(nodeId);
  expect([worker.await(poll), new Worker(cluster, "b", index).take(), worker.settle(5, 9)]).toEqual(
    [0, "", 0],
  );
});

test("share state: late loads and saves do not undo a confirmed accept", () => {
  const { cluster, index, worker } = startApart();
  const messages = holdMessages(worker.node);
  expect(worker.settle(0, 0)).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  expect(worker.fetch().responses[0]?.partitions[0]?.errorCode).toBe(
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
  );
  messages.stop();
  expect([worker.take(), worker.settle(0, 8)]).toEqual(["0-9", 0]);
  messages.deliver();
  expect([progressOf(cluster, index)?.startOffset, worker.settle(9, 9)]).toEqual([9, 0]);
});

test("share state: a fetch without a session does not wait on after its state has failed to load", () => {
  const { cluster, index, worker } = startApart();
  holdMessages(worker.node);
  const request = {
    shareSessionEpoch: ShareSessionEpoch.sessionless,
    maxRecords: 0,
    maxWaitMs: 60_000,
  };
  const poll = new Worker(cluster, "b", index).startFetch(request);
  cluster.tick(12_000, 100);
  expect(poll()?.responses[0]?.partitions[0]?.errorCode).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
});

test("share state: a save of the previous leader is rejected", () => {
  const { cluster, index, worker } = startApart();
  const messages = holdMessages(worker.node);
  const poll = worker.startSettle(0, 0, "accept");
  const { nodeId } = worker.node.settings;
  cluster.fence(nodeId);
  expect(worker.await(poll)).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  const next = new Worker(cluster, "b", index);
  expect([next.take(), next.settle(0, 9)]).toEqual(["0-9", 0]);
  messages.deliver();
  expect(progressOf(cluster, index)?.startOffset).toBe(10);
});

test("share state: an epoch bump that keeps the leader keeps the locks", () => {
  const { cluster, index, worker } = startApart();
  const at = slotOf(cluster, "t", index);
  const epoch = cluster.image.epochOf(at);
  worker.node.node.broker.begin(worker.node);
  worker.node.node.broker.partitions.makeTransactional(at);
  worker.node.node.broker.end();
  worker.await(() => (cluster.image.epochOf(at) > epoch ? true : undefined));
  expect(worker.settle(0, 9)).toBe(0);
});

test("share state: offsets that the log lost and reused are delivered", () => {
  const cluster = startQueue(earliest, 3, { replicationFactor: 1, writeQuorum: 1 });
  const index = otherPartition(cluster);
  configure(cluster, { "pyralog.durability": "os" }, 2, "t");
  enqueue(cluster, 2, index);
  const worker = new Worker(cluster, "a", index);
  worker.node.autoSync = false;
  enqueue(cluster, 4, index);
  expect([worker.take(), worker.settle(0, 5)]).toEqual(["0-5", 0]);
  worker.node.autoSync = true;
  worker.node.powerCut();
  enqueue(cluster, 10, index);
  expect(new Worker(cluster, "b", index).take()).toBe("2-11");
});

test("share state: scattered backoffs do not block a new record, or enlarge its save, up to their bound", () => {
  const cluster = startQueue({ ...earliest, "pyralog.share.retry.backoff.ms": "600000" }, 3);
  const index = otherPartition(cluster);
  const worker = new Worker(cluster, "a", index);
  const types = Array.from(
    { length: 2000 },
    (_, i) => AcknowledgeType[i % 2 ? "accept" : "release"],
  );
  const end = 2 * shareBackoffsMax;
  for (let first = 0; first < end; first += 2000) {
    enqueue(cluster, 2000, index);
    expect(worker.take(2000)).toBe(`${first}-${first + 1999}`);
    const topics = worker.acknowledging(first, first + 1999, ...types);
    worker.await(worker.start("ShareAcknowledge", { topics }));
  }
  enqueue(cluster, 2, index);
  expect(worker.take(1)).toBe(`${end}-${end}`);
  const saves = holdMessages(worker.node);
  const accepted = worker.startSettle(end, end, "accept");
  expect(saves.held[0]?.[1][0]?.length).toBeLessThan(300);
  saves.stop();
  saves.deliver();
  expect(worker.await(accepted)).toBe(ErrorCode.NONE);
  failOver(worker.node);
  expect(new Worker(cluster, "b", index).take()).toBe(`${end + 1}-${end + 1}`);
  expect(progressOf(cluster, index)?.retried).toBe(shareBackoffsMax);
  const next = new Worker(cluster, "c", index);
  const problems = () => [
    progressOf(cluster, index)?.isFull,
    [...next.node.node.broker.health.reasons()].some(({ code }) => code === "queue-full"),
  ];
  enqueue(cluster, 2000, index);
  expect([next.take(2000), ...problems()]).toEqual([`${end + 2}-${end + 2000}`, false, false]);
  next.settle(end + 2, end + 2000, "release");
  expect([next.take(), ...problems()]).toEqual(["", true, true]);
  const { count } = ask(coordinatorOf(cluster), "RetryShareRecords", { groupId: "g", topic: null });
  expect([count, next.take(2)]).toEqual([shareBackoffsMax + 1999, "0-0#2 2-2#2"]);
}, 60_000);

test("share state: counts the unfinished records that the log deleted, with or without workers", () => {
  const cluster = startQueue();
  enqueue(cluster, 10);
  const worker = new Worker(cluster, "a");
  worker.take(3);
  worker.settle(0, 0, "release");
  worker.settle(1, 2);
  const topics = [{ name: "t", partitions: [{ offset: 6 }] }];
  ask(worker.node, "DeleteRecords", { topics, timeoutMs: 1000 });
  expect(progressOf(cluster)).toMatchObject({ deleted: 4, lag: 4 });
  expect(worker.take()).toBe("6-9");
  worker.settle(6, 9);
  cluster.restart(1);
  new Worker(cluster, "b").take();
  expect(progressOf(cluster)).toMatchObject({ deleted: 4, lag: 0 });
});

test("share state: lag is unknown while the leader does not respond", () => {
  const { cluster, index, worker } = startApart();
  holdMessages(worker.node);
  expect(progressOf(cluster, index)).toMatchObject({ startOffset: 0, lag: -1 });
});

const deadLetters = {
  "errors.deadletterqueue.topic.name": "dlq.t",
  "share.delivery.count.limit": "2",
};
const copies = { ...earliest, ...deadLetters, "errors.deadletterqueue.copy.record.enable": "true" };
const enabled = { name: "errors.deadletterqueue.group.enable", value: "true" };

function lettersOf(cluster: ScriptedCluster) {
  const { responses } = begin(
    leaderOf(cluster, "dlq.t"),
    "Fetch",
    12,
    fetchRequest(0, { name: "dlq.t" }),
  )();
  const text = (bytes: Uint8Array | null) => bytes && new TextDecoder().decode(bytes);
  return [...batchesOf(responses[0]?.partitions[0]?.records ?? new Uint8Array(0))]
    .flatMap(
      (batch) => readRecords(batch, decompressRecords(batch, 1e8) as never) as StoredRecord[],
    )
    .map(({ key, value, headers }) => ({
      key: text(key),
      value: text(value),
      ...Object.fromEntries(
        headers.map((each) => [each.key.replace("__dlq.errors.", ""), text(each.value)]),
      ),
    }));
}

test("dead letters: name the record, and copy it if the group asks for that", () => {
  const { cluster, index, worker } = startApart(deadLetters);
  createTopic(cluster.node(1), "dlq.t", 1, [enabled]);
  worker.settle(3, 3, "reject");
  configure(cluster, copies);
  worker.settle(5, 5, "release");
  worker.take();
  worker.settle(5, 5, "release");
  const source = { topic: "t", partition: `${index}`, group: "g" };
  expect(lettersOf(cluster)).toMatchObject([
    { ...source, offset: "3", "delivery.count": "1", key: null, value: null },
    { ...source, offset: "5", "delivery.count": "2", key: "k", value: "job 5" },
  ]);
  expect(progressOf(cluster, index)).toMatchObject({ dead: 2, archiving: 0, lag: 8 });
});

test("dead letters: wait until the topic is usable, across a failover without workers, and show in health", () => {
  const { cluster, index, worker } = startApart(copies);
  worker.settle(0, 9, "reject");
  const problem = () => {
    cluster.tick(8000, 250);
    const reasons = [...leaderOf(cluster, "t", index).node.broker.health.reasons()];
    return reasons.find(({ code }) => code === "dead-letters-failing")?.message;
  };
  expect(problem()).toContain("topic dlq.t does not exist");
  expect(progressOf(cluster, index)?.deadLetterFailure).toContain("topic dlq.t does not exist");
  createTopic(cluster.node(1), "dlq.t", 1);
  expect(problem()).toContain("needs errors.deadletterqueue.group.enable=true");
  configure(cluster, { [enabled.name]: "true", "cleanup.policy": "compact" }, 2, "dlq.t");
  expect(problem()).toContain("must not be compacted");
  failOver(worker.node);
  expect(problem()).toContain("must not be compacted");
  expect(progressOf(cluster, index)).toMatchObject({ startOffset: 0, archiving: 10, dead: 0 });
  configure(cluster, { "cleanup.policy": "delete" }, 2, "dlq.t");
  expect(problem()).toBeUndefined();
  expect(lettersOf(cluster).map(({ value }) => value)).toEqual(
    Array.from({ length: 10 }, (_, i) => `job ${i}`),
  );
  expect(progressOf(cluster, index)).toMatchObject({ startOffset: 10, archiving: 0, dead: 10 });
});

test("dead letters: a late reminder does not bring a deleted group back", () => {
  const { cluster, worker } = startApart(copies);
  worker.settle(0, 9, "reject");
  const messages = holdMessages(coordinatorOf(cluster));
  cluster.tick(7000, 250);
  messages.stop();
  expect([...worker.node.node.broker.shares.loaded.all()]).toEqual([]);
  ask(coordinatorOf(cluster), "DeleteGroups", { groupsNames: ["g"] });
  messages.deliver();
  cluster.tick(1000, 250);
  expect(ask(coordinatorOf(cluster), "ListGroups", {}).groups).toEqual([]);
});

test("dead letters: a deleted topic gets no reminder while its state waits to be removed", () => {
  const { cluster, worker } = startApart(copies);
  worker.settle(0, 9, "reject");
  const { groups, work } = coordinatorOf(cluster).node.broker;
  const [shard] = groups.loadedShards;
  if (shard === undefined) throw new Error("the shard is not loaded");
  // The scan for deleted topics never runs.
  spyOn(work, "runJob").mockReturnValue();
  // A reminder names the owner of its group.
  const reminders = spyOn(shard, "ownerOf");
  cluster.tick(1500, 250);
  expect(reminders).toHaveBeenCalled();
  deleteTopic(cluster);
  reminders.mockClear();
  cluster.tick(1500, 250);
  expect(shard.shares.hasArchiving).toBe(true);
  expect(reminders).not.toHaveBeenCalled();
});

test("dead letters: writes wait for their client's allowance of memory", () => {
  const cluster = startQueue(copies);
  const node = cluster.node(1);
  const createCall = node.createCall.bind(node);
  enqueue(cluster, 1);
  const groups = [...Array.from({ length: 20 }, (_, i) => `large-${i}`), "small"];
  const workers = groups.map((group) => {
    configure(cluster, copies, 32, group);
    const principal = `User:${group.slice(0, 5)}`;
    node.createCall = (...args) => ({ ...createCall(...args), principal });
    const worker = new Worker(cluster, "a", 0, group);
    worker.take();
    return worker;
  });
  createTopic(node, "dlq.t", 1, [enabled]);
  const readPage = node.readPage.bind(node);
  const pages = spyOn(node as Effects, "readPage").mockImplementation(() => {});
  const { background, state } = node.node.broker.budgets;
  [background.capacity, state.capacity] = [34_000_000, 1_000_000];
  for (const worker of workers) worker.settle(0, 0, "reject");
  expect(pages.mock.calls.map((call) => call[3]).slice(7)).toEqual(["User:large", "User:small"]);
  for (let i = 0; i < groups.length; i += 1) {
    const [request, batch, bounds] = pages.mock.calls[i] ?? [];
    if (request !== undefined && batch && bounds) readPage(request, batch, bounds);
    cluster.tick(10, 10);
  }
  expect(lettersOf(cluster)).toHaveLength(groups.length);
});

test("dead letters: writes for an offline leader do not delay other clients", () => {
  const cluster = startQueue(copies, 3);
  const node = leaderOf(cluster, "t", 0);
  const { nodeId } = node.node.broker.settings;
  const offline = (nodeId % 3) + 1;
  const topics = Object.entries({ "dlq.t": nodeId, "dlq.single": offline }).map(([name, id]) => {
    const assignments = [{ partitionIndex: 0, brokerIds: [id] }];
    return { name, numPartitions: -1, replicationFactor: -1, assignments, configs: [enabled] };
  });
  ask(node, "CreateTopics", { topics });
  enqueue(cluster, 1);
  const groups = [...Array.from({ length: 12 }, (_, i) => `${i % 2}-${i}`), "g"];
  const single = { ...copies, "errors.deadletterqueue.topic.name": "dlq.single" };
  for (const group of groups.slice(0, -1)) configure(cluster, single, 32, group);
  cluster.kill(offline);
  cluster.fence(offline);
  const createCall = node.createCall.bind(node);
  const workers = groups.map((group) => {
    node.createCall = (...args) => ({ ...createCall(...args), principal: `User:${group[0]}` });
    const worker = new Worker(cluster, "a", 0, group);
    expect(worker.take()).toBe("0-0");
    return worker;
  });
  for (const worker of workers) worker.settle(0, 0, "reject");
  const { deadLetters: letters } = node.node.broker.shares;
  expect(letters.writtenCount).toBe(1);
  const [failure] = letters.failures.values();
  expect(failure?.reason).toStartWith("the leader of dlq.single/0 is offline");
  cluster.restart(offline);
  cluster.tick(3000, 250);
  expect(letters.writtenCount).toBe(groups.length);
});

test("dead letters: writes for a recovering partition do not delay other clients", () => {
  const cluster = startQueue(copies, 5);
  const node = leaderOf(cluster, "t", 0);
  const { nodeId } = node.node.broker.settings;
  const coordinator = coordinatorOf(cluster).settings.nodeId;
  const spare = [1, 2, 3, 4, 5].filter((id) => id !== nodeId && id !== coordinator);
  const [first = 0, second = 0] = spare;
  const replicas = { "dlq.t": [nodeId], "dlq.stuck": [first, second, nodeId] };
  const topics = Object.entries(replicas).map(([name, brokerIds]) => {
    const assignments = [{ partitionIndex: 0, brokerIds }];
    return { name, numPartitions: -1, replicationFactor: -1, assignments, configs: [enabled] };
  });
  ask(node, "CreateTopics", { topics });
  enqueue(cluster, 1);
  const groups = [...Array.from({ length: 12 }, (_, i) => `${i % 2}-${i}`), "g"];
  const stuck = { ...copies, "errors.deadletterqueue.topic.name": "dlq.stuck" };
  for (const group of groups.slice(0, -1)) configure(cluster, stuck, 32, group);
  const createCall = node.createCall.bind(node);
  const workers = groups.map((group) => {
    node.createCall = (...args) => ({ ...createCall(...args), principal: `User:${group[0]}` });
    const worker = new Worker(cluster, "a", 0, group);
    expect(worker.take()).toBe("0-0");
    return worker;
  });
  // Only the dead-letter partition loses its quorum.
  const recovering = slotOf(cluster, "dlq.stuck", 0);
  for (const id of [first, second]) cluster.partition(id, nodeId);
  cluster.partition(first, second);
  const partition = { topic: cluster.image.topicByName("dlq.stuck")?.id as never, partition: 0 };
  cluster.commit({ kind: "transfer", partitions: [{ ...partition, leader: nodeId }] as never });
  cluster.runUntilIdle();
  expect(cluster.image.epochStateOf(recovering)).toBe("recovering");
  for (const worker of workers) worker.settle(0, 0, "reject");
  const { deadLetters: letters } = node.node.broker.shares;
  expect(letters.writtenCount).toBe(1);
  cluster.heal();
  cluster.tick(3000, 250);
  expect(letters.writtenCount).toBe(groups.length);
});

test("dead letters: a node limits the warnings of failing partitions", () => {
  const cluster = startQueue();
  const node = cluster.node(1);
  const groupCount = 20;
  enqueue(cluster, 1);
  const log = spyOn(node as Effects, "log");
  const startedAt = cluster.wall;
  for (let i = 0; i < groupCount; i += 1) {
    // The controller plans a limited number of changes per tick.
    if (i % 50 === 0) node.tick(10);
    configure(cluster, copies, 32, `g${i}`);
    const worker = new Worker(cluster, "a", 0, `g${i}`);
    worker.take();
    worker.settle(0, 0, "reject");
  }
  cluster.tick(2000, 100);
  const failures = spyOn(node.node.broker.shares.deadLetters.failures, "set");
  cluster.tick(4000, 100);
  expect(failures.mock.calls.length).toBeGreaterThan(groupCount);
  const warnings = log.mock.calls.filter(([, event]) => event === "dead-letters-failing");
  expect(warnings.length).toBeWithin(5, (cluster.wall - startedAt) / 1000 + 1);
  createTopic(node, "dlq.t", 1, [enabled]);
  cluster.tick(3000, 100);
  expect(node.node.broker.shares.deadLetters.writtenCount).toBe(groupCount);
});

test("dead letters: copy a record's headers, unless they name a source or are too many", () => {
  const cluster = startQueue(copies);
  const recordWith = (...pairs: [string, string][]) => {
    const headers = pairs.map(([key, value]) => ({ key, value: Buffer.from(value) }));
    return { key: null, value: Buffer.from("v"), headers, timestamp: 1 };
  };
  const records = [
    recordWith(["trace", "1"], ["__dlq.errors.offset", "99"], ["__dlq.errors.uncommitted", "x"]),
    recordWith(...Array(decodedHeadersMax + 1).fill(["large", ""])),
  ];
  enqueue(cluster, buildBatch(records));
  const worker = new Worker(cluster, "a");
  createTopic(worker.node, "dlq.t", 1, [enabled]);
  worker.take();
  worker.settle(0, 1, "reject");
  cluster.tick(1500, 250);
  const letters = lettersOf(cluster);
  expect(letters).toMatchObject([
    { value: "v", trace: "1", offset: "0" },
    { value: "v", "headers.dropped": "true" },
  ]);
  expect(JSON.stringify(letters)).not.toMatch(/uncommitted|large/);
});

test("dead letters: have the worker's error from the last delivery, up to a bound", () => {
  const cluster = startQueue(copies);
  enqueue(cluster, 4);
  const worker = new Worker(cluster, "a");
  createTopic(worker.node, "dlq.t", 1, [enabled]);
  const release = (...failures: string[]) => {
    worker.take();
    const acknowledgeTypes = [AcknowledgeType.release];
    const batches = failures.map((failure, at) => {
      return { firstOffset: at, lastOffset: at, acknowledgeTypes, failure };
    });
    worker.await(worker.start("ShareAcknowledge", { topics: worker.topics(batches) }));
  };
  release("old", "old", "old", "old");
  release("first", "second", "x".repeat(30_000), "");
  cluster.tick(1500, 250);
  expect(lettersOf(cluster)).toMatchObject([
    { message: "first" },
    { message: "second" },
    { message: expect.stringMatching(/^x{400,500} \[...\] x{400,500}$/) },
    { message: "The record reached share.delivery.count.limit." },
  ]);
});

test("share state: a fetch can ask which records their last holder abandoned", () => {
  const cluster = startQueue(earliest);
  enqueue(cluster, 2);
  const worker = new Worker(cluster, "a");
  const flagsOf = (includeAbandoned: boolean) =>
    worker
      .fetch({ includeAbandoned })
      .responses[0]?.partitions[0]?.acquiredRecords.map(({ wasAbandoned }) => wasAbandoned);
  const putBack = () =>
    worker.await(worker.start("ShareAcknowledge", { topics: worker.acknowledging(0, 1, -1) }));
  worker.take();
  worker.settle(0, 0, "release");
  cluster.tick(31_000, 250);
  expect(flagsOf(false)).toEqual([false, false]);
  putBack();
  expect(flagsOf(true)).toEqual([false, true]);
});

test("dead letters: lack only a deleted job, and a job that does not fit stays unfinished", () => {
  const cluster = startQueue(copies);
  const random = randomBytes(2000).toString("base64");
  enqueue(cluster, batchOf(["deleted", "x".repeat(20_000), "y".repeat(400), random]));
  const worker = new Worker(cluster, "a");
  worker.take();
  worker.settle(0, 3, "reject");
  ask(worker.node, "DeleteRecords", {
    topics: [{ name: "t", partitions: [{ offset: 1 }] }],
    timeoutMs: 1000,
  });
  createTopic(worker.node, "dlq.t", 1, [enabled, { name: "max.message.bytes", value: "1000" }]);
  const lengths = () => {
    cluster.tick(1500, 250);
    return lettersOf(cluster).map(({ value }) => value?.length);
  };
  expect(lengths()).toEqual([undefined, 20_000, 400]);
  expect(progressOf(cluster)).toMatchObject({
    startOffset: 3,
    deadLetterFailure: expect.stringContaining("raise max.message.bytes of topic dlq.t"),
  });
  configure(cluster, { "max.message.bytes": "10000" }, 2, "dlq.t");
  expect(lengths()).toEqual([undefined, 20_000, 400, random.length]);
});

test("dead letters: without copies, are written even if the topic allows no bytes", () => {
  const cluster = startQueue({ ...copies, "errors.deadletterqueue.copy.record.enable": "false" });
  enqueue(cluster, 2);
  const worker = new Worker(cluster, "a");
  createTopic(worker.node, "dlq.t", 1, [enabled, { name: "max.message.bytes", value: "0" }]);
  worker.take();
  worker.settle(0, 1, "reject");
  cluster.tick(1500, 250);
  expect(lettersOf(cluster).map(({ value }) => value)).toEqual([null, null]);
});

test("dead letters: the topic needs its prefix, and can be created automatically", () => {
  const cluster = startQueue({ ...copies, "errors.deadletterqueue.topic.name": "other" });
  configure(cluster, { "errors.deadletterqueue.auto.create.topics.enable": "true" }, 4, "");
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "a");
  worker.take();
  worker.settle(0, 0, "reject");
  cluster.tick(1500, 250);
  expect(cluster.image.topicByName("other")).toBeUndefined();
  const effects: Effects = worker.node;
  const audit = spyOn(effects, "recordAudit");
  configure(cluster, copies);
  cluster.tick(1500, 250);
  expect(lettersOf(cluster)).toHaveLength(1);
  expect(audit.mock.calls).toMatchObject([
    ["admin-change", internalCaller, { group: "g", createdTopic: "dlq.t" }],
  ]);
});

test.each([
  ["_schemas", "belongs to the schema registry"],
  ["x".repeat(32_767), "is not a valid topic name"],
])("dead letters: a reserved or invalid topic name is not used (%#)", (name, reason) => {
  const cluster = startQueue({ ...copies, "errors.deadletterqueue.topic.name": name });
  const anyName = {
    "errors.deadletterqueue.auto.create.topics.enable": "true",
    "errors.deadletterqueue.topic.name.prefix": "",
  };
  configure(cluster, anyName, 4, "");
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "a");
  worker.take();
  worker.settle(0, 0, "reject");
  cluster.tick(1500, 250);
  expect(cluster.image.topicByName(name)).toBeUndefined();
  const [failure] = worker.node.node.broker.shares.deadLetters.failures.values();
  expect(failure?.reason).toEndWith(reason);
});

test("dead letters: a failed creation of the topic is reported with its reason", () => {
  const cluster = startQueue(copies);
  configure(cluster, { "errors.deadletterqueue.auto.create.topics.enable": "true" }, 4, "");
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "a");
  worker.take();
  Object.assign(worker.node.node.broker.image.settings, { memory: planForMetadata(40_000) });
  worker.settle(0, 0, "reject");
  cluster.tick(1500, 250);
  const [failure] = worker.node.node.broker.shares.deadLetters.failures.values();
  expect(failure?.reason).toMatch(/^topic dlq.t cannot be created: .*server.memory_limit/);
});

test("dead letters: the limits on a client's new partitions apply to the creation of the topic", () => {
  const cluster = startQueue(copies);
  configure(cluster, { "errors.deadletterqueue.auto.create.topics.enable": "true" }, 4, "");
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "a");
  worker.take();
  worker.node.step({ kind: "deleted-streams", count: clientStreamsMax });
  worker.settle(0, 0, "reject");
  cluster.tick(1500, 250);
  expect(cluster.image.topicByName("dlq.t")).toBeUndefined();
  worker.node.step({ kind: "deleted-streams", count: 0 });
  cluster.tick(1500, 250);
  expect(lettersOf(cluster)).toHaveLength(1);
});

test("dead letters: the creation of the topic is audited even if the partition is dropped meanwhile", () => {
  const cluster = startQueue(copies);
  configure(cluster, { "errors.deadletterqueue.auto.create.topics.enable": "true" }, 4, "");
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "a");
  worker.take();
  const { broker } = worker.node.node;
  const effects: Effects = worker.node;
  const audit = spyOn(effects, "recordAudit");
  const propose = broker.propose.bind(broker);
  broker.propose = (command, done) => {
    propose(command, done);
    if (command.kind !== "create-topics") return;
    for (const each of [...broker.shares.loaded.all()]) each.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  };
  worker.settle(0, 0, "reject");
  cluster.tick(1500, 250);
  expect(audit.mock.calls).toMatchObject([
    ["admin-change", internalCaller, { group: "g", createdTopic: "dlq.t" }],
  ]);
});

test("dead letters: a copy from a transaction is marked if the group reads uncommitted records", () => {
  const cluster = startQueue(copies);
  configure(cluster, { "errors.deadletterqueue.auto.create.topics.enable": "true" }, 4, "");
  enqueue(cluster, 1);
  new TestProducer(cluster, 2).produce(0);
  const worker = new Worker(cluster, "a");
  expect(worker.take()).toBe("0-1");
  worker.settle(0, 1, "reject");
  cluster.tick(1500, 250);
  expect(
    lettersOf(cluster).map((letter) => JSON.stringify(letter).includes("uncommitted")),
  ).toEqual([false, true]);
});
