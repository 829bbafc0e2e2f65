// Share fetches and acknowledgments at the partition leader.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import {
  AcknowledgeType,
  AcquireMode,
  putBackType,
  ShareSessionEpoch,
} from "../../../src/contracts/log/share.ts";
import { encodeAcl } from "../../../src/wire/acls.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { allow } from "../../node/access/probes.ts";
import { deleteTopic, failOver } from "./coordinator_faults.ts";
import { baseOffsets, batchOf, record } from "./data_requests.ts";
import { idOf } from "./group_requests.ts";
import {
  acquiredIn,
  ask,
  configure,
  earliest,
  enqueue,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { remoteSettings } from "../parameters.ts";
import { begin, leaderOf, slotOf, TestProducer } from "./transaction_requests.ts";

const { accept, release, reject, renew } = AcknowledgeType;
const longPoll = { maxWaitMs: 10_000 };

test("share fetch: members get different records, in whole batches unless they set a limit", () => {
  const cluster = startQueue();
  for (let i = 0; i < 4; i += 1) enqueue(cluster, 5);
  const whole = new Worker(cluster, "a").fetch({
    maxRecords: 7,
    shareAcquireMode: AcquireMode.batchOptimized,
  });
  expect([acquiredIn(whole), baseOffsets(whole.responses[0]?.partitions[0]?.records)]).toEqual([
    "0-9",
    [0, 5],
  ]);
  const exact = new Worker(cluster, "b").fetch({ maxRecords: 3 });
  expect([acquiredIn(exact), baseOffsets(exact.responses[0]?.partitions[0]?.records)]).toEqual([
    "10-12",
    [10],
  ]);
  expect(acquiredIn(new Worker(cluster, "c").fetch({ maxBytes: 1 }))).toBe("13-14");
});

test("share fetch: a fetch acknowledges with one type per offset, all or nothing", () => {
  const cluster = startQueue();
  enqueue(cluster, 6);
  const a = new Worker(cluster, "a");
  const b = new Worker(cluster, "b");
  expect([a.take(4), b.take(1)]).toEqual(["0-3", "4-4"]);
  expect(a.settle(0, 4)).toBe(ErrorCode.INVALID_RECORD_STATE);
  const response = a.fetch({ topics: a.acknowledging(0, 3, accept, release, release, reject) });
  expect([
    response.responses[0]?.partitions[0]?.acknowledgeErrorCode,
    acquiredIn(response),
  ]).toEqual([0, "1-2#2 5-5"]);
  expect([a.settle(0, 0), a.settle(3, 3)]).toEqual([
    ErrorCode.NONE,
    ErrorCode.INVALID_RECORD_STATE,
  ]);
  expect(cluster.node(1).node.broker.shares.acknowledgedCounts).toEqual([0, 2, 2, 1, 0]);
});

test("share fetch: rejects malformed acknowledgments", () => {
  const cluster = startQueue({ ...earliest, "share.renew.acknowledge.enable": "false" });
  enqueue(cluster, 6);
  const worker = new Worker(cluster, "a");
  expect(
    worker.fetch({ shareSessionEpoch: 0, topics: worker.acknowledging(0, 0, accept) }).errorCode,
  ).toBe(ErrorCode.INVALID_REQUEST);
  worker.take();
  const range = (firstOffset: number, lastOffset: number, ...acknowledgeTypes: number[]) => ({
    firstOffset,
    lastOffset,
    acknowledgeTypes,
  });
  const invalid = [
    [range(1, 0, accept)],
    [range(-1, 0, accept)],
    [range(2, 3, accept), range(3, 3, accept)],
    [range(0, 2, accept, accept)],
    [range(0, 0)],
    [range(0, 0, 5)],
    [range(0, 0, renew)],
    [range(0, 6, accept)],
  ];
  for (const batches of invalid)
    expect(
      worker.fetch({ topics: worker.topics(batches) }).responses[0]?.partitions[0]
        ?.acknowledgeErrorCode,
    ).toBe(ErrorCode.INVALID_REQUEST);
  expect(worker.settle(0, 0, "renew")).toBe(ErrorCode.INVALID_RECORD_STATE);
  expect(progressOf(cluster)?.inFlight).toBe(6);
  for (const fields of [{ isRenewAck: true }, { shareAcquireMode: 2 }, { memberId: null }])
    expect(worker.fetch(fields).errorCode).toBe(ErrorCode.INVALID_REQUEST);
});

test("share fetch: a lock expires unless it is renewed, and a record runs out of deliveries", () => {
  const cluster = startQueue({ ...earliest, "share.delivery.count.limit": "2" });
  enqueue(cluster, 2);
  const a = new Worker(cluster, "a");
  const b = new Worker(cluster, "b");
  a.take();
  cluster.tick(25_000, 500);
  expect(a.settle(1, 1, "renew")).toBe(ErrorCode.NONE);
  expect(acquiredIn(b.fetch(longPoll))).toBe("0-0#2");
  expect([a.settle(0, 0), a.settle(1, 1)]).toEqual([
    ErrorCode.INVALID_RECORD_STATE,
    ErrorCode.NONE,
  ]);
  cluster.tick(30_500, 500);
  expect(progressOf(cluster)).toMatchObject({ startOffset: 2, lag: 0, dead: 1 });
});

test("share fetch: a released record waits for the group's backoff", () => {
  const cluster = startQueue({ ...earliest, "pyralog.share.retry.backoff.ms": "2000" });
  enqueue(cluster, 2);
  const worker = new Worker(cluster, "a");
  worker.take(1);
  worker.settle(0, 0, "release");
  expect(worker.take()).toBe("1-1");
  const poll = worker.startFetch(longPoll);
  cluster.tick(1900, 100);
  expect(poll()).toBeUndefined();
  cluster.tick(200, 100);
  expect(acquiredIn(poll())).toBe("0-0#2");
});

test("share fetch: a session follows its epochs, and releases its records when it ends", () => {
  const cluster = startQueue();
  enqueue(cluster, 3);
  const a = new Worker(cluster, "a");
  const b = new Worker(cluster, "b");
  expect(a.fetch({ shareSessionEpoch: 1 }).errorCode).toBe(ErrorCode.SHARE_SESSION_NOT_FOUND);
  expect(
    [1, 0].map((shareSessionEpoch) => a.fetch({ groupId: "", shareSessionEpoch }).errorCode),
  ).toEqual([ErrorCode.SHARE_SESSION_NOT_FOUND, ErrorCode.INVALID_REQUEST]);
  expect(a.start("ShareAcknowledge", { shareSessionEpoch: 0 })()?.errorCode).toBe(
    ErrorCode.INVALID_SHARE_SESSION_EPOCH,
  );
  a.take();
  expect(a.fetch({ shareSessionEpoch: 2 }).errorCode).toBe(ErrorCode.INVALID_SHARE_SESSION_EPOCH);
  // A newer connection takes the session over.
  a.connection += 1000;
  const parked = a.startFetch({ ...longPoll, topics: [] });
  a.node.disconnect(a.connection - 1000);
  expect([b.take(), parked()]).toEqual(["", undefined]);
  a.start("ShareAcknowledge", { shareSessionEpoch: -1, topics: a.acknowledging(0, 0, accept) });
  expect([acquiredIn(parked()), b.take()]).toEqual(["", "1-2#2"]);
  b.node.disconnect(b.connection);
  expect(new Worker(cluster, "c").take()).toBe("1-2#3");
  expect(a.node.node.broker.shares.sessions.size).toBe(1);
});

test("share fetch: partitions take turns, and a forgotten one is left out", () => {
  const cluster = startQueue();
  for (const index of [0, 1, 2]) enqueue(cluster, 10, index);
  const worker = new Worker(cluster, "a");
  const topics = worker.topics([], [0, 1, 2]);
  const next = (fields: object) =>
    worker
      .fetch({ maxRecords: 1, topics: [], ...fields })
      .responses[0]?.partitions.find((each) => each.acquiredRecords.length > 0)?.partitionIndex;
  expect<unknown>([next({ topics }), next({}), next({})].sort()).toEqual([0, 1, 2]);
  const forgottenTopicsData = [{ topicId: topics[0]?.topicId, partitions: [0, 2] }];
  expect<unknown>([next({ forgottenTopicsData }), next({})]).toEqual([1, 1]);
});

test("share fetch: a renewal that forgets partitions ends the session's waiting fetch", () => {
  const worker = new Worker(startQueue(), "a");
  const topics = worker.topics([], [0, 1, 2]);
  worker.fetch({ topics });
  const parked = worker.startFetch({ ...longPoll, topics: [] });
  const renewal = { isRenewAck: true, maxWaitMs: 0, minBytes: 0, maxBytes: 0, maxRecords: 0 };
  expect([worker.fetch({ ...renewal, topics: [] }).errorCode, parked()]).toEqual([0, undefined]);
  const forgottenTopicsData = [{ topicId: topics[0]?.topicId, partitions: [0, 1, 2] }];
  expect(worker.fetch({ ...renewal, topics: [], forgottenTopicsData }).errorCode).toBe(0);
  expect(parked()?.errorCode).toBe(0);
});

test("share fetch: a session's first records are from one partition", () => {
  const cluster = startQueue();
  for (const index of [0, 1, 2]) enqueue(cluster, 10, index);
  const worker = new Worker(cluster, "a");
  const topics = worker.topics([], [0, 1, 2]);
  expect([1, 2].map(() => acquiredIn(worker.fetch({ topics })))).toEqual(["0-9", "0-9 0-9"]);
});

test("share fetch: the session limit delays its error", () => {
  const cluster = startQueue(earliest, 1, { kafka: { "group.share.max.share.sessions": "2" } });
  const a = new Worker(cluster, "a");
  const b = new Worker(cluster, "b");
  const c = new Worker(cluster, "c");
  a.take();
  b.take();
  const poll = c.startFetch({ maxWaitMs: 500, shareSessionEpoch: 0 });
  expect(poll()).toBeUndefined();
  expect(c.await(poll).errorCode).toBe(ErrorCode.SHARE_SESSION_LIMIT_REACHED);
});

test("share fetch: waiting members are served in order, with one read each", () => {
  const cluster = startQueue();
  const polls = Array.from({ length: 20 }, (_, i) =>
    new Worker(cluster, `m${i}`).startFetch({ ...longPoll, maxRecords: 1 }),
  );
  const { local } = cluster.node(1).node.broker.partitions.reads;
  const before = local.lastId;
  enqueue(cluster, 3);
  expect(polls.slice(0, 4).map((poll) => acquiredIn(poll()))).toEqual([
    "0-0",
    "1-1",
    "2-2",
    undefined,
  ]);
  expect(local.lastId - before).toBe(3);
});

test("share fetch: waits for min_bytes until max_wait_ms", () => {
  const cluster = startQueue();
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "a");
  const poll = worker.startFetch({ ...longPoll, minBytes: 200 });
  enqueue(cluster, 1);
  expect(poll()).toBeUndefined();
  enqueue(cluster, 1);
  expect(acquiredIn(poll())).toBe("0-2");
  enqueue(cluster, 1);
  expect(acquiredIn(worker.fetch({ maxWaitMs: 500, minBytes: 200 }))).toBe("3-3");
});

test("share fetch: a request without a session keeps its locks, and can wait without acquiring", () => {
  const cluster = startQueue();
  const shareSessionEpoch = ShareSessionEpoch.sessionless;
  const probes = ["a", "b"].map((id) =>
    new Worker(cluster, id).startFetch({ ...longPoll, shareSessionEpoch, maxRecords: 0 }),
  );
  enqueue(cluster, 1);
  expect(probes.map((poll) => acquiredIn(poll()))).toEqual(["", undefined]);
  cluster.tick(150, 50);
  expect(probes.map((poll) => acquiredIn(poll()))).toEqual(["", ""]);
  const worker = new Worker(cluster, "a");
  expect(acquiredIn(worker.fetch({ shareSessionEpoch }))).toBe("0-0");
  worker.node.disconnect(worker.connection);
  worker.start("ShareAcknowledge", {
    shareSessionEpoch,
    topics: worker.acknowledging(0, 0, accept),
  });
  expect(progressOf(cluster)?.startOffset).toBe(1);
});

test("share fetch: a new group skips nothing after its first fetch, or in a new partition", () => {
  const cluster = startQueue({});
  enqueue(cluster, 5);
  expect(new Worker(cluster, "a").take()).toBe("");
  cluster.restart(1);
  enqueue(cluster, 5);
  expect(new Worker(cluster, "b").take()).toBe("5-9");
  ask(cluster.node(1), "CreatePartitions", {
    topics: [{ name: "t", count: 4, assignments: null }],
  });
  enqueue(cluster, 5, 3);
  expect(new Worker(cluster, "c", 3).take()).toBe("0-4");
});

test("share fetch: by_duration starts at the first record that is recent enough", () => {
  const cluster = startQueue({ "share.auto.offset.reset": "by_duration:P1DT1H" });
  const aged = (hours: number) => record("v", cluster.wall - hours * 3_600_000);
  enqueue(cluster, buildBatch([aged(30), aged(26), aged(24), aged(0)]));
  enqueue(cluster, buildBatch([aged(30)]), 1);
  expect([0, 1].map((index) => new Worker(cluster, `m${index}`, index).take())).toEqual([
    "2-3",
    "",
  ]);
});

test("share fetch: read_committed skips aborted records and waits for open transactions", () => {
  const cluster = startQueue({ ...earliest, "share.isolation.level": "read_committed" });
  configure(cluster, earliest, 32, "all");
  const producer = new TestProducer(cluster, 2);
  for (const outcome of ["abort", "commit"] as const) {
    producer.produce();
    producer.end(outcome);
  }
  producer.produce();
  const worker = new Worker(cluster, "a");
  expect([worker.take(), new Worker(cluster, "a", 0, "all").take()]).toEqual([
    "2-2",
    "0-0 2-2 4-4",
  ]);
  const poll = worker.startFetch({ ...longPoll, topics: worker.acknowledging(2, 2, accept) });
  expect(poll()).toBeUndefined();
  producer.end("commit");
  expect(acquiredIn(poll())).toBe("4-4");
});

test("share fetch: does not wait for min_bytes at the end of a scan for aborted transactions", () => {
  const cluster = startQueue({ ...earliest, "share.isolation.level": "read_committed" });
  const { scans } = leaderOf(cluster, "t").node.broker.partitions.transactions;
  scans.limits = { aborted: 2, scans: 1, readBytes: 1e6 };
  const producer = new TestProducer(cluster, 2);
  for (let i = 0; i < 7; i += 1) {
    producer.produce();
    producer.end(i === 0 ? "commit" : "abort");
  }
  const poll = new Worker(cluster, "a").startFetch({ ...longPoll, minBytes: 600 });
  cluster.tick(200, 50);
  expect(acquiredIn(poll())).toBe("0-0");
});

test("share fetch: the start offset follows a log start inside a batch, but keeps held records", () => {
  const cluster = startQueue();
  enqueue(cluster, 10);
  const worker = new Worker(cluster, "a");
  worker.take(3);
  worker.settle(1, 1, "release");
  ask(cluster.node(1), "DeleteRecords", {
    topics: [{ name: "t", partitions: [{ offset: 6 }] }],
    timeoutMs: 1000,
  });
  expect(worker.take()).toBe("6-9");
  expect([worker.settle(0, 0), worker.settle(2, 2, "release"), worker.take()]).toEqual([0, 0, ""]);
  expect(progressOf(cluster)).toMatchObject({ startOffset: 6, lag: 4 });
});

test("share fetch: an available record that compaction removed is skipped and counted", () => {
  const cluster = startQueue(earliest, 1, { kafka: { "log.cleaner.backoff.ms": "100" } });
  for (let i = 0; i < 4; i += 1) enqueue(cluster, batchOf(["v"]));
  const worker = new Worker(cluster, "a");
  worker.take(2);
  worker.settle(0, 1, "release");
  configure(
    cluster,
    { "cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0" },
    2,
    "t",
  );
  worker.await(() => (cluster.image.tailStartOf(slotOf(cluster, "t")) === 4 ? true : undefined));
  expect(worker.take()).toBe("3-3");
  expect(progressOf(cluster)).toMatchObject({ startOffset: 3, deleted: 3 });
  // A worker reports the offsets that are missing inside a batch.
  worker.settle(3, 3, "gap");
  expect(progressOf(cluster)?.deleted).toBe(4);
});

test("share fetch: reads records that are only in the bucket", () => {
  const cluster = startQueue(earliest, 1, { remote: remoteSettings });
  configure(cluster, { "remote.storage.enable": "true", "local.retention.ms": "0" }, 2, "t");
  enqueue(cluster, 5);
  const worker = new Worker(cluster, "a");
  worker.await(() => (cluster.image.localStartOf(slotOf(cluster, "t")) === 5 ? true : undefined));
  expect(acquiredIn(worker.fetch(longPoll))).toBe("0-4");
});

for (const strategy of copysetStrategies)
  test(`share fetch: a new leader keeps what was confirmed, and forgets the locks (${strategy})`, () => {
    const cluster = startQueue(earliest, 5, { strategy });
    for (let i = 0; i < 10; i += 1) enqueue(cluster, 1);
    const worker = new Worker(cluster, "a");
    while (worker.take() !== "");
    expect([worker.settle(0, 1), worker.settle(3, 4), worker.settle(5, 5, "release")]).toEqual([
      0, 0, 0,
    ]);
    failOver(worker.node);
    const next = new Worker(cluster, "a");
    const taken = Array.from({ length: 8 }, () => next.take(1));
    expect(taken).toEqual(["2-2", "5-5#2", "6-6", "7-7", "8-8", "9-9", "", ""]);
  });

test("share fetch: reports the leader, and unknown or deleted partitions", () => {
  const cluster = startQueue(earliest, 3);
  const worker = new Worker(cluster, "a");
  const other = [1, 2].find((index) => leaderOf(cluster, "t", index) !== worker.node) ?? 0;
  const leaderId = leaderOf(cluster, "t", other).settings.nodeId;
  expect(
    worker.startFetch({ ...longPoll, topics: worker.topics([], [0, other, 7]) })(),
  ).toMatchObject({
    responses: [
      {
        partitions: [
          { errorCode: ErrorCode.NOT_LEADER_OR_FOLLOWER, currentLeader: { leaderId } },
          { errorCode: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION },
          { errorCode: ErrorCode.NONE },
        ],
      },
    ],
    nodeEndpoints: [{ nodeId: leaderId }],
  });
  const poll = new Worker(cluster, "b").startFetch(longPoll);
  deleteTopic(cluster);
  expect(poll()?.responses[0]?.partitions[0]?.errorCode).toBe(ErrorCode.UNKNOWN_TOPIC_ID);
  expect([...worker.node.node.broker.shares.loaded.all()]).toEqual([]);
});

test("share fetch: needs Read on the topic, also for a fetch that is already waiting", () => {
  const cluster = startQueue(earliest, 1, {
    authorization: { mode: "on", superUsers: [], allowsUnprotected: true },
  });
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "a");
  worker.take();
  const poll = worker.startFetch(longPoll);
  const acls = [
    allow("other", ["Read", "Topic"], "t"),
    allow("ANONYMOUS", ["Write", "Topic"], "t"),
  ];
  ask(worker.node, "CreateAcls", { creations: acls.map(encodeAcl) });
  enqueue(cluster, 1);
  expect(poll()?.responses[0]?.partitions[0]).toMatchObject({
    errorCode: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    acquiredRecords: [],
  });
  expect(worker.settle(0, 0)).toBe(ErrorCode.TOPIC_AUTHORIZATION_FAILED);
  const topics = [{ topicName: "t", partitions: [{ partitionIndex: 0 }] }];
  const { responses } = ask(worker.node, "AlterShareGroupOffsets", { groupId: "g", topics });
  expect(responses[0]?.partitions[0]?.errorCode).toBe(ErrorCode.TOPIC_AUTHORIZATION_FAILED);
});

test("share fetch: state is dropped when it is idle, and releases its memory", () => {
  const cluster = startQueue();
  enqueue(cluster, 400);
  const worker = new Worker(cluster, "a");
  const { budgets, groups, shares } = worker.node.node.broker;
  worker.take();
  const types = Array.from({ length: 400 }, (_, i) => (i % 2 === 0 ? release : accept));
  const response = worker.await(
    worker.start("ShareAcknowledge", { topics: worker.acknowledging(0, 399, ...types) }),
  );
  expect(response.responses[0]?.partitions[0]?.errorCode).toBe(ErrorCode.NONE);
  worker.node.disconnect(worker.connection);
  cluster.tick(301_000, 1000);
  expect([[...shares.loaded.all()], budgets.state.used]).toEqual([[], groups.bytes]);
});

test("share fetch: a fetch without a session cannot acknowledge, and a renewal needs its lock", () => {
  const cluster = startQueue();
  enqueue(cluster, 3);
  const worker = new Worker(cluster, "a");
  const shareSessionEpoch = ShareSessionEpoch.sessionless;
  const settle = (offset: number, type: number) => {
    const topics = worker.acknowledging(offset, offset, type);
    const poll = worker.start("ShareAcknowledge", { shareSessionEpoch, isRenewAck: true, topics });
    return worker.await(poll).responses[0]?.partitions[0]?.errorCode;
  };
  worker.fetch({ shareSessionEpoch });
  const topics = worker.acknowledging(0, 0, accept);
  expect(worker.fetch({ shareSessionEpoch, topics }).errorCode).toBe(ErrorCode.INVALID_REQUEST);
  for (const offset of [0, 2])
    expect([accept, accept, renew].map((type) => settle(offset, type))).toEqual([
      ErrorCode.NONE,
      ErrorCode.NONE,
      ErrorCode.INVALID_RECORD_STATE,
    ]);
});

test("share fetch: a record that is put back keeps its deliveries, and has no backoff", () => {
  const cluster = startQueue({ ...earliest, "pyralog.share.retry.backoff.ms": "60000" });
  enqueue(cluster, 3);
  const worker = new Worker(cluster, "a");
  worker.take();
  const topics = worker.acknowledging(0, 2, release, putBackType, putBackType);
  expect(acquiredIn(worker.fetch({ topics }))).toBe("1-2");
});

test("share fetch: a request cannot add too many partitions by forgetting them again", () => {
  const worker = new Worker(startQueue(), "a");
  const partitions = Array.from({ length: 2000 }, (_, i) => i);
  const topics = worker.topics([], partitions);
  const forgottenTopicsData = topics.map(({ topicId }) => ({ topicId, partitions }));
  expect(worker.fetch({ topics, forgottenTopicsData } as never).errorCode).toBe(
    ErrorCode.SHARE_SESSION_LIMIT_REACHED,
  );
});

test("share fetch: a session ends if it outgrows the cluster or its client's memory", () => {
  const cluster = startQueue();
  const a = new Worker(cluster, "a");
  const b = new Worker(cluster, "b");
  const { budgets, shares } = a.node.node.broker;
  const add = (worker: Worker, from: number) => {
    const indexes = Array.from({ length: 600 }, (_, i) => from + i);
    return worker.fetch({ topics: worker.topics([], indexes) }).errorCode;
  };
  expect([add(a, 0), add(a, 600)]).toEqual([0, ErrorCode.SHARE_SESSION_LIMIT_REACHED]);
  budgets.state.capacity = 180_000;
  expect([add(b, 0), shares.sessions.size]).toEqual([ErrorCode.SHARE_SESSION_LIMIT_REACHED, 0]);
});

test("share fetch: a closed connection releases all of its sessions in one scan", () => {
  const cluster = startQueue();
  enqueue(cluster, 10);
  const workers = ["a", "b", "c"].map((id) => new Worker(cluster, id));
  for (const worker of workers) Object.assign(worker, { connection: 7 }).take(2);
  // The records of a session that is replaced, and of a partition that is forgotten, count too.
  workers[0]?.fetch({ shareSessionEpoch: 0, topics: [] });
  const [loaded] = cluster.node(1).node.broker.shares.loaded.all();
  const scans = loaded?.state && spyOn(loaded.state, "releaseAll");
  cluster.node(1).disconnect(7);
  expect([scans?.mock.calls.length, new Worker(cluster, "d").take(6)]).toEqual([1, "0-5#2"]);
});

test("share fetch: partitions that fail to load take linear time", () => {
  const cluster = startQueue();
  cluster.createTopic("wide", 300);
  const worker = new Worker(cluster, "a", 0, "consumers");
  const offsets = [{ name: "t", partitions: [{ committedOffset: 0 }] }];
  begin(worker.node, "OffsetCommit", 8, {
    groupId: "consumers",
    generationIdOrMemberEpoch: -1,
    topics: offsets,
  })();
  const { image } = worker.node.node.broker;
  const partitions = Array.from({ length: 300 }, (_, partitionIndex) => ({ partitionIndex }));
  const topics = [{ topicId: image.topicByName("wide")?.id ?? "", partitions }];
  const lookups = spyOn(image, "topicById");
  const [topic] = worker.fetch({ topics, maxWaitMs: 200 }).responses;
  expect(topic?.partitions.filter(({ errorCode }) => errorCode !== 0)).toHaveLength(300);
  expect(lookups.mock.calls.length).toBeLessThan(20 * 300);
});

/** A worker on the 300 partitions of "wide", and a function that writes a batch to each in one step. */
function startWide() {
  const cluster = startQueue();
  cluster.createTopic("wide", 300);
  const worker = new Worker(cluster, "a");
  const { broker } = worker.node.node;
  const indexes = Array.from({ length: 300 }, (_, i) => i);
  const partitions = indexes.map((partitionIndex) => ({ partitionIndex }));
  const topics = [{ topicId: broker.image.topicByName("wide")?.id ?? "", partitions }];
  worker.fetch({ topics });
  const fill = () => {
    const batches = indexes.map((index) => ({ index, records: batchOf(["v"]) }));
    const request = { acks: -1, timeoutMs: 1000, topics: [{ name: "wide", partitions: batches }] };
    begin(worker.node, "Produce", 9, request)();
  };
  return { cluster, worker, broker, topics, fill };
}

test("share fetch: partitions that get records together take linear time", () => {
  const { cluster, broker, topics, fill } = startWide();
  const poll = new Worker(cluster, "b").startFetch({ ...longPoll, topics, maxRecords: 1 });
  const lookups = spyOn(broker.image, "topicById");
  fill();
  expect(acquiredIn(poll())).toBe("0-0");
  expect(lookups.mock.calls.length).toBeLessThan(20 * 300);
});

test("share fetch: the first loads of a wide fetch are spread over ticks", () => {
  const cluster = startQueue();
  const count = 2050;
  cluster.createTopic("many", count);
  const node = cluster.node(1);
  const partitions = Array.from({ length: count }, (_, partitionIndex) => ({ partitionIndex }));
  const loads = spyOn(node.node.broker.groups, "onShareRequest").mockReturnValue();
  new Worker(cluster, "a").startFetch({ topics: [{ topicId: idOf(node, "many"), partitions }] });
  expect(loads.mock.calls.length).toBeWithin(1, count);
  cluster.tick(20, 10);
  expect(loads).toHaveBeenCalledTimes(count);
});

test.each(["ACL", "login"])(
  "share fetch: a waiting fetch acquires nothing once it has lost its %s",
  (lost) => {
    const cluster = startQueue(earliest, 1, {
      authorization: { mode: "on", superUsers: [], allowsUnprotected: true },
    });
    const worker = new Worker(cluster, "a");
    const createCall = worker.node.createCall.bind(worker.node);
    const identity = { isValid: () => true };
    worker.node.createCall = (...args) => ({ ...createCall(...args), identity });
    const poll = worker.startFetch(longPoll);
    const creations = [encodeAcl(allow("other", ["Read", "Group"], "g"))];
    if (lost === "ACL") ask(worker.node, "CreateAcls", { creations });
    else identity.isValid = () => false;
    enqueue(cluster, 1);
    expect(acquiredIn(poll())).toBe("");
  },
);

test("share fetch: a forwarded fetch acquires nothing once its user is deleted", () => {
  const cluster = startQueue(earliest, 1);
  const worker = new Worker(cluster, "a");
  const createCall = worker.node.createCall.bind(worker.node);
  worker.node.createCall = (...args) => ({ ...createCall(...args), principal: "User:tenant" });
  const key = new Uint8Array(32);
  const credential = { mechanism: 1, iterations: 4096, salt: key, storedKey: key, serverKey: key };
  worker.node.image.users.set({ name: "tenant", credentials: [credential] });
  const poll = worker.startFetch(longPoll);
  worker.node.image.users.set({ name: "tenant", credentials: [] });
  enqueue(cluster, 1);
  expect(acquiredIn(poll())).toBe("");
});

test("share fetch: a read acquires nothing if the ACL on its topic is lost meanwhile", () => {
  const cluster = startQueue(earliest, 1, {
    authorization: { mode: "on", superUsers: [], allowsUnprotected: true },
  });
  const worker = new Worker(cluster, "a");
  enqueue(cluster, 1);
  const { disk } = worker.node;
  const held = spyOn(disk, "read").mockImplementation(() => {});
  const poll = worker.startFetch(longPoll);
  const calls = [...held.mock.calls];
  held.mockRestore();
  ask(worker.node, "CreateAcls", {
    creations: [encodeAcl(allow("other", ["Read", "Topic"], "t"))],
  });
  for (const call of calls) disk.read(...call);
  expect([calls.length, acquiredIn(worker.await(poll))]).toEqual([1, ""]);
});

test("share fetch: 50 fetches without a session share the work on 300 partitions", () => {
  const cluster = startQueue();
  cluster.createTopic("wide", 300);
  const node = cluster.node(1);
  const indexes = Array.from({ length: 300 }, (_, index) => index);
  const batches = indexes.map((index) => ({ index, records: batchOf(["a", "b"]) }));
  const wide = [{ name: "wide", partitions: batches }];
  begin(node, "Produce", 9, { acks: -1, timeoutMs: 30_000, topics: wide })();
  const { image, groups } = node.node.broker;
  const partitions = indexes.map((partitionIndex) => ({ partitionIndex }));
  const topics = [{ topicId: image.topicByName("wide")?.id ?? "", partitions }];
  const request = { topics, maxRecords: 2, shareSessionEpoch: ShareSessionEpoch.sessionless };
  const workers = Array.from({ length: 50 }, (_, i) => new Worker(cluster, `w${i}`));
  const lookups = spyOn(image, "topicById");
  node.autoSync = false;
  const polls = workers.map((worker) => [worker, worker.startFetch(request)] as const);
  node.autoSync = true;
  for (const [worker, poll] of polls) expect(acquiredIn(worker.await(poll))).toBe("0-1");
  expect(lookups.mock.calls.length).toBeLessThan(10 * 50 * 300);

  const roundTrips = spyOn(groups, "onShareRequest");
  for (const worker of workers) expect(acquiredIn(worker.fetch(request))).toBe("0-1");
  expect(roundTrips.mock.calls.length).toBeLessThanOrEqual(2 * 50);
});
