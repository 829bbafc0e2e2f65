// Delayed records in exact sequences of events.

import { expect, spyOn, test } from "bun:test";
import type { DescribeDelaysResponse } from "../../../proto/kafka/1050_describe_delays.ts";
import type { CancelDelayedResponse } from "../../../proto/kafka/1052_cancel_delayed.ts";
import { noBytes } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { DelayHeader } from "../../../src/contracts/log/delays.ts";
import { Reads } from "../../../src/core/partition/reads/reads.ts";
import { DueWindow } from "../../../src/core/delays/due_window.ts";
import { delayProblems } from "../../../src/core/broker/health/delay_health.ts";
import { lookupWaitMsMax } from "../../../src/limits/limits.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { textHeader, textOf } from "../../../src/wire/delayed_records.ts";
import { buildBatch, readBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { allow } from "../../node/access/probes.ts";
import { ScriptedCluster, type ScriptedNode } from "../scripted.ts";
import { fetchPartition, produceBatch, produceRequest } from "./data_requests.ts";

const name = "__delayed.t";
const bytesOf = (text: string) => new TextEncoder().encode(text);
const cancelRequest = {
  topic: "t",
  token: "AAAAAAAAAAAAAAAAAAAAAQ",
  records: [{ id: bytesOf("a") }],
};

function create(cluster: ScriptedCluster, topic: string, nodes: number[]) {
  const layout = { partitions: -1, replicationFactor: -1, assignments: [{ partition: 0, nodes }] };
  const topics = [{ name: topic, ...layout, configs: [], internal: false }];
  const outcome = cluster.commit({ kind: "create-topics", topics, validateOnly: false });
  cluster.tick(50);
  return outcome;
}

/** Node 1 leads the delay topic, and node 3 its target. */
function start(targetNodes = [3, 2, 1]): ScriptedCluster {
  const cluster = new ScriptedCluster(3);
  create(cluster, "t", targetNodes);
  create(cluster, name, [1, 2, 3]);
  return cluster;
}

function batchWith(header: string, value: number): Uint8Array {
  const headers = [textHeader(header, value)];
  return buildBatch([{ key: bytesOf("a"), value: bytesOf("v"), timestamp: -1, headers }]);
}

function send(cluster: ScriptedCluster, header: string, value: number): void {
  expect(produceBatch(cluster.node(1), batchWith(header, value), { name })?.errorCode).toBe(0);
}

function leaderOf(cluster: ScriptedCluster, topic: string): ScriptedNode {
  const slot = cluster.image.topicByName(topic)?.slotOf(0);
  return cluster.node(slot === undefined ? -1 : cluster.image.leaderOf(slot));
}

/** The due times of the target's records. */
function delivered(cluster: ScriptedCluster): number[] {
  const bytes = fetchPartition(leaderOf(cluster, "t"), 0)?.records ?? new Uint8Array();
  return [...batchesOf(bytes)].flatMap((batch) => {
    const records = readBatch(batch);
    return isRejected(records)
      ? []
      : records.map((each) => Number(textOf(each.headers.at(-1)?.value ?? null)));
  });
}

function failOver(cluster: ScriptedCluster): void {
  cluster.kill(1);
  cluster.fence(1);
  cluster.tick(1000);
}

test("delays: a step is delivered only after it has committed", () => {
  const cluster = start([1, 2, 3]);
  const due = cluster.wall + 100;
  send(cluster, DelayHeader.deliverAt, due);
  for (const id of [2, 3]) cluster.partition(1, id);
  cluster.tick(200);
  const target = cluster.node(1).image.topicByName("t")?.slotOf(0);
  expect(target !== undefined && Number(cluster.node(1).node.broker.partitions.endOf(target))).toBe(
    0,
  );
  failOver(cluster);
  expect(delivered(cluster)).toEqual([due]);
});

test("delays: an outbox record is recognized after an outage of days", () => {
  const cluster = start();
  const due = cluster.wall + 100;
  send(cluster, DelayHeader.deliverAt, due);
  // Only the next tick would write the outbox record's tombstone.
  while (delivered(cluster).length === 0) cluster.tick(1);
  cluster.kill(1);
  cluster.tick(3 * 86_400_000, 86_400_000);
  failOver(cluster);
  expect(delivered(cluster)).toEqual([due]);
});

test("delays: a due time in seconds is rejected", () => {
  const cluster = start();
  const batch = batchWith(DelayHeader.deliverAt, Math.floor(cluster.wall / 1000) + 3600);
  expect(produceBatch(cluster.node(1), batch, { name })).toMatchObject({
    errorCode: ErrorCode.INVALID_RECORD,
    errorMessage: expect.stringContaining("not in seconds"),
  });
});

test("delays: a leader that is cut off confirms no cancel", () => {
  const cluster = start();
  const due = cluster.wall + 500;
  send(cluster, DelayHeader.deliverAt, due);
  for (const id of [2, 3]) cluster.partition(1, id);
  expect(cluster.node(1).request("CancelDelayed", 0, cancelRequest)).toBeUndefined();
  failOver(cluster);
  expect(delivered(cluster)).toEqual([due]);
});

test("delays: a leader that is cut off times its requests out", () => {
  const cluster = start();
  send(cluster, DelayHeader.deliverAt, cluster.wall + 60_000);
  for (const id of [2, 3]) cluster.partition(1, id);
  const node = cluster.node(1);
  const calls = [
    node.send("CancelDelayed", 0, cancelRequest, 1),
    node.send("LookUpDelayed", 0, { topic: "t", id: bytesOf("a") }, 2),
    node.send("ListSchedules", 0, { topic: "t", after: "" }, 3),
  ];
  cluster.runUntilIdle();
  // In a single tick, because metadata still flows here, and the leader would resign first.
  cluster.tick(2 * lookupWaitMsMax, 2 * lookupWaitMsMax);
  for (const call of calls)
    expect(node.responseTo(call)).toMatchObject({ errorCode: ErrorCode.REQUEST_TIMED_OUT });
});

test("delays: a lookup of an unreadable record stops reading when it has timed out", () => {
  const cluster = start();
  send(cluster, DelayHeader.deliverAt, cluster.wall + 60_000);
  using _uncached = spyOn(DueWindow.prototype, "payloadAt").mockReturnValue(undefined);
  using read = spyOn(Reads.prototype, "read").mockImplementation((parts, _bytesMax, done) =>
    done(parts.map((part) => ({ status: "failed", records: noBytes, nextOffset: part.offset }))),
  );
  const node = cluster.node(1);
  const call = node.send("LookUpDelayed", 0, { topic: "t", id: bytesOf("a") }, 1);
  cluster.tick(lookupWaitMsMax + 400, 100);
  expect(node.responseTo(call)).toMatchObject({ errorCode: ErrorCode.REQUEST_TIMED_OUT });
  expect(read).toHaveBeenCalled();
  read.mockClear();
  cluster.tick(2000, 100);
  expect(read).not.toHaveBeenCalled();
});

test("delays: the next leader gives the retry of a cancel the same result", () => {
  const cluster = start();
  send(cluster, DelayHeader.deliverAt, cluster.wall + 500);
  const cancel = (token = cancelRequest.token) =>
    leaderOf(cluster, name).request<CancelDelayedResponse>("CancelDelayed", 0, {
      ...cancelRequest,
      token,
    })?.records;
  expect(cancel()).toEqual([{ wasWaiting: true }]);
  failOver(cluster);
  expect(cancel()).toEqual([{ wasWaiting: true }]);
  expect(cancel("AAAAAAAAAAAAAAAAAAAAAg")).toEqual([{ wasWaiting: false }]);
  expect(delivered(cluster)).toEqual([]);
});

test("delays: the times that a schedule misses fire once, also if it is declared again first", () => {
  const cluster = start();
  const configure = (value: string) => {
    const operations = [{ name: "pyralog.delay.paused", operation: "set", value }] as const;
    cluster.commit({
      kind: "alter-configs",
      validateOnly: false,
      changes: [{ resource: "topic", name: "t", replace: false, operations }],
    });
  };
  const first = cluster.wall + 1000;
  send(cluster, DelayHeader.everyMs, 1000);
  configure("true");
  cluster.tick(5500, 100);
  send(cluster, DelayHeader.everyMs, 1000);
  expect(delivered(cluster)).toEqual([]);
  configure("false");
  cluster.tick(1000);
  expect(delivered(cluster)).toEqual([first, first + 5000]);
});

test("delays: records wait for a target that is offline, and health says so", () => {
  const cluster = start([3]);
  const due = cluster.wall + 100;
  send(cluster, DelayHeader.deliverAt, due);
  cluster.kill(3);
  cluster.fence(3);
  cluster.tick(31_000, 250);
  const counts = cluster
    .node(1)
    .request<DescribeDelaysResponse>("DescribeDelays", 0, { topic: "t" });
  expect(counts).toMatchObject({ count: 1, nextDeliverAt: due, latenessMs: 30_900 });
  expect(delayProblems(cluster.node(1).node.broker)).toMatchObject([
    {
      code: "delays-late",
      message: expect.stringContaining("t/0 does not accept the due records"),
    },
  ]);
  cluster.restart(3);
  cluster.tick(2000);
  expect(delivered(cluster)).toEqual([due]);
  expect(delayProblems(cluster.node(1).node.broker)).toEqual([]);
});

test("delays: only the ACLs of the target count, and Write creates the delay topic", () => {
  const authorization = {
    mode: "on",
    superUsers: ["User:ANONYMOUS"],
    allowsUnprotected: false,
  } as const;
  const cluster = new ScriptedCluster(1, { authorization });
  const node = cluster.node(1);
  create(cluster, "t", [1]);
  const acls = [
    allow("writer", ["Write", "Topic"], "t"),
    allow("reader", ["Read", "Topic"], "t"),
    allow("stranger", ["All", "Topic"], name),
  ];
  cluster.commit({ kind: "create-acls", acls });
  const as = <R>(user: string, ...[api, version, request]: Parameters<ScriptedNode["send"]>) => {
    const call = { ...node.createCall(api, version, request, 1), principal: `User:${user}` };
    node.post({ kind: "request", call });
    for (let i = 0; i < 5; i += 1) cluster.tickControl();
    return node.responseTo<R>(call);
  };
  const metadata = { topics: [{ name, topicId: "A".repeat(22) }], allowAutoTopicCreation: true };
  for (const user of ["stranger", "reader", "writer"]) {
    as(user, "Metadata", 12, metadata);
    expect(cluster.image.topicByName(name) !== undefined).toBe(user === "writer");
  }
  cluster.tick(50);
  type Produced = { topics: { partitions: { errorCode: number }[] }[] };
  const produce = () =>
    produceRequest(batchWith(DelayHeader.deliverAt, cluster.wall + 1e6), { name });
  const codesOf = (user: string) => [
    as<Produced>(user, "Produce", 9, produce())?.topics[0]?.partitions[0]?.errorCode,
    as<{ errorCode: number }>(user, "LookUpDelayed", 0, { topic: "t", id: bytesOf("a") })
      ?.errorCode,
    as<{ errorCode: number }>(user, "CancelDelayed", 0, cancelRequest)?.errorCode,
  ];
  const denied = ErrorCode.TOPIC_AUTHORIZATION_FAILED;
  expect(["writer", "reader", "stranger"].map(codesOf)).toEqual([
    [0, denied, 0],
    [denied, 0, denied],
    [denied, denied, denied],
  ]);
  const cancelByKey = (user: string, token: string) => {
    const headers = [textHeader(DelayHeader.delayMs, 1e6), textHeader(DelayHeader.key, "k")];
    const batch = buildBatch([{ key: bytesOf("a"), value: noBytes, timestamp: -1, headers }]);
    as(user, "Produce", 9, produceRequest(batch, { name }));
    const request = {
      topic: "t",
      token: token.repeat(22),
      key: bytesOf("k"),
      fromOffset: 0,
      otherKeys: [],
    };
    return as(user, "CancelDelayedByKey", 0, request);
  };
  expect([cancelByKey("writer", "Q"), cancelByKey("ANONYMOUS", "g")]).toMatchObject([
    { canceledCount: 1, ids: [] },
    { canceledCount: 1, ids: [bytesOf("a")] },
  ]);
});

test("delays: a delay topic needs its target", () => {
  expect(create(new ScriptedCluster(1), name, [1])).toMatchObject({
    topics: [{ code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION }],
  });
});

test("delays: the delay topic follows a change of its target's replication factor", () => {
  const cluster = start();
  const target = cluster.image.topicByName("t");
  const delays = cluster.image.topicByName(name);
  if (target === undefined) throw new Error("no topic");
  cluster.commit({ kind: "set-replication-factor", topic: target.id, replicationFactor: 2 });
  expect([target.replicationFactor, delays?.replicationFactor]).toEqual([2, 2]);
});

test("delays: lateness and health show a clock that holds delivery back", () => {
  const cluster = start([1, 2, 3]);
  cluster.kill(3);
  cluster.fence(3);
  cluster.node(2).machine.wallSkewMs = -3 * 3_600_000;
  cluster.tick(2500, 100);
  const due = cluster.wall + 1000;
  send(cluster, DelayHeader.deliverAt, due);
  cluster.tick(32_000, 1000);
  expect(cluster.node(1).request("DescribeDelays", 0, { topic: "t" })).toMatchObject({
    latenessMs: 31_000,
    problem: expect.stringContaining("clocks of the online machines differ by 10800 s"),
  });
  expect(delayProblems(cluster.node(1).node.broker)).toMatchObject([{ code: "delays-late" }]);
  cluster.restart(3);
  cluster.tick(100);
  expect(delivered(cluster)).toEqual([due]);
});
