// When a queue is reported as standing still, and when it must not be (ADR 450).

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { QueueConfig, ShareSessionEpoch } from "../../../src/contracts/log/share.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { buildRedrivenBatch, redriveHeadersOf } from "../../../src/wire/redriven_jobs.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { record } from "./data_requests.ts";
import {
  ask,
  configure,
  coordinatorOf,
  declareWith,
  enqueue,
  holdMessages,
  otherPartition,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { leaderOf, TestProducer } from "./transaction_requests.ts";

const unattendedMs = 10_000;

function start(nodes = 1, configs: Record<string, string> = {}): ScriptedCluster {
  const cluster = startQueue({}, nodes);
  declareWith(cluster, configs);
  configure(cluster, { [QueueConfig.unattendedMs]: `${unattendedMs}` });
  return cluster;
}

function send(cluster: ScriptedCluster, count: number, ageMs = 0, index = 0): void {
  const timestamp = Math.floor(coordinatorOf(cluster).node.broker.wall) - ageMs;
  const records = Array.from({ length: count }, () => ({ ...record("job"), timestamp }));
  enqueue(cluster, buildBatch(records), index);
}

function pass(cluster: ScriptedCluster, ms = unattendedMs + 2000): void {
  cluster.tick(ms, 250);
}

function problems(cluster: ScriptedCluster): string[] {
  const { reasons } = ask(coordinatorOf(cluster), "DescribeHealth", {});
  return reasons.map(({ code }) => code).filter((code) => code.startsWith("queue-"));
}

function listed(cluster: ScriptedCluster) {
  const request = { name: "g", includeAges: true };
  return ask(coordinatorOf(cluster), "ListQueues", request).groups[0]?.topics[0];
}

function heartbeat(cluster: ScriptedCluster, memberEpoch: number, topic = "t"): void {
  const member = { groupId: "g", memberId: "m", memberEpoch, subscribedTopicNames: [topic] };
  expect(ask(coordinatorOf(cluster), "ShareGroupHeartbeat", member).errorCode).toBe(ErrorCode.NONE);
}

test("standstill: old jobs without a worker are reported, but not in a new or paused queue", () => {
  const cluster = start(3);
  send(cluster, 2, 3_600_000, otherPartition(cluster));
  expect(problems(cluster)).toEqual([]);
  pass(cluster);
  expect(problems(cluster)).toEqual(["queue-no-worker"]);
  expect(listed(cluster)).toMatchObject({ standstill: "no-worker", hasHttpWorker: false });
  expect(listed(cluster)?.oldestJobAgeMs).toBeWithin(3_610_000, 3_620_000);
  expect(coordinatorOf(cluster).node.broker.health.notReadyReasons()).toEqual([]);
  configure(cluster, { [QueueConfig.paused]: "true" });
  expect(problems(cluster)).toEqual([]);
  configure(cluster, { [QueueConfig.paused]: "false", [QueueConfig.unattendedMs]: "-1" });
  expect(problems(cluster)).toEqual([]);
});

test("standstill: the jobs that another queue has sent back need no worker, and hide no job", () => {
  const cluster = start();
  const redrive = (group: string): void => {
    const timestamp = Math.floor(coordinatorOf(cluster).node.broker.wall);
    const copy = { ...record("job"), timestamp, headers: redriveHeadersOf(group, null) };
    enqueue(cluster, buildRedrivenBatch(copy, {}));
  };
  for (let i = 0; i < 20; i += 1) redrive("other");
  pass(cluster);
  expect([problems(cluster), listed(cluster)?.oldestJobAgeMs]).toEqual([[], -1]);
  redrive("g");
  pass(cluster);
  expect(problems(cluster)).toEqual(["queue-no-worker"]);
});

test("standstill: an empty queue needs no worker, and a new job gives one time to start", () => {
  const cluster = start();
  pass(cluster);
  expect([problems(cluster), listed(cluster)?.oldestJobAgeMs]).toEqual([[], -1]);
  send(cluster, 1);
  pass(cluster, 2000);
  expect(problems(cluster)).toEqual([]);
  pass(cluster);
  expect(problems(cluster)).toEqual(["queue-no-worker"]);
});

test("standstill: a member ends the report, and a short gap after it has left starts none", () => {
  const cluster = start();
  send(cluster, 1);
  heartbeat(cluster, 0, "another");
  pass(cluster);
  expect(problems(cluster)).toEqual(["queue-no-worker"]);
  heartbeat(cluster, -1);
  heartbeat(cluster, 0);
  pass(cluster);
  expect(listed(cluster)).toMatchObject({ standstill: "", memberCount: 1, workerIdleMs: 0 });
  heartbeat(cluster, -1);
  pass(cluster, unattendedMs / 2);
  expect(problems(cluster)).toEqual([]);
  pass(cluster);
  expect(problems(cluster)).toEqual(["queue-no-worker"]);
});

test("standstill: an HTTP worker counts for as long as it polls", () => {
  const cluster = start();
  send(cluster, 1);
  const worker = new Worker(cluster, "w", 1);
  for (let i = 0; i < 4; i += 1) {
    worker.fetch({ shareSessionEpoch: ShareSessionEpoch.sessionless });
    pass(cluster, unattendedMs / 2);
  }
  expect(listed(cluster)).toMatchObject({ standstill: "", hasHttpWorker: true });
  pass(cluster);
  expect(problems(cluster)).toEqual(["queue-no-worker"]);
});

test("standstill: a group that only Kafka's clients have used is not reported", () => {
  const cluster = startQueue();
  configure(cluster, { [QueueConfig.unattendedMs]: `${unattendedMs}` });
  send(cluster, 10);
  const worker = new Worker(cluster, "w");
  expect([worker.take(6), worker.settle(0, 5, "reject")]).toEqual(["0-5", ErrorCode.NONE]);
  pass(cluster);
  expect(problems(cluster)).toEqual([]);
});

test("standstill: five deaths in a row are reported until a success, and four are not", () => {
  const cluster = start();
  send(cluster, 7);
  const worker = new Worker(cluster, "w");
  expect(worker.take()).toBe("0-6");
  const settle = (first: number, last: number, type: "accept" | "reject") => {
    worker.settle(first, last, type);
    pass(cluster, 500);
    return problems(cluster);
  };
  expect(settle(0, 0, "accept")).toEqual([]);
  expect(settle(1, 4, "reject")).toEqual([]);
  expect(settle(5, 5, "reject")).toEqual(["queue-failing"]);
  expect(listed(cluster)).toMatchObject({ standstill: "failing", deathCount: 5 });
  expect(settle(6, 6, "accept")).toEqual([]);
});

test("standstill: the bad jobs of a batch die last, and are no reason for a report", () => {
  const cluster = start(1, { [QueueConfig.attempts]: "2" });
  send(cluster, 8);
  send(cluster, 1, 0, 1);
  const bad = new Worker(cluster, "bad");
  const good = new Worker(cluster, "good", 1);
  expect([bad.take(), bad.settle(0, 7, "release")]).toEqual(["0-7", ErrorCode.NONE]);
  expect([good.take(), good.settle(0, 0)]).toEqual(["0-0", ErrorCode.NONE]);
  pass(cluster, 2000);
  expect([bad.take(), bad.settle(0, 7, "release")]).toEqual(["0-7#2", ErrorCode.NONE]);
  pass(cluster, 500);
  const { groups } = ask(coordinatorOf(cluster), "ListQueues", { name: "g" });
  expect([groups[0]?.partitions[0]?.dead, problems(cluster)]).toEqual([8, []]);
});

test("standstill: the oldest job is looked up once, and a slow lookup delays no count", () => {
  const cluster = start();
  send(cluster, 1, 5000);
  using finds = spyOn(leaderOf(cluster, "t").node.broker.partitions.timeLookups, "find");
  for (let i = 0; i < 2; i += 1)
    expect(listed(cluster)?.oldestJobAgeMs).toBeGreaterThanOrEqual(5000);
  expect(finds).toHaveBeenCalledTimes(1);
  finds.mockImplementation(() => {});
  send(cluster, 1, 60_000, 1);
  const { groups } = ask(coordinatorOf(cluster), "ListQueues", { name: "g", includeAges: true });
  expect(groups[0]?.partitions.map(({ lag }) => lag)).toEqual([1, 1, 0]);
  expect(groups[0]?.topics[0]?.oldestJobAgeMs).toBeLessThan(60_000);
});

test("standstill: health does not wait for a leader that does not respond", () => {
  const cluster = start(3);
  const index = otherPartition(cluster);
  send(cluster, 1, 0, index);
  pass(cluster);
  holdMessages(leaderOf(cluster, "t", index));
  const { broker } = coordinatorOf(cluster).node;
  const startedAt = broker.now;
  expect(problems(cluster)).toEqual([]);
  expect(broker.now - startedAt).toBeLessThan(1000);
});

test("standstill: aborted records and their marker are no jobs", () => {
  const cluster = start();
  const producer = new TestProducer(cluster, 2);
  expect([producer.produce(), producer.end("abort")]).toEqual([ErrorCode.NONE, ErrorCode.NONE]);
  pass(cluster);
  expect([problems(cluster), listed(cluster)?.oldestJobAgeMs]).toEqual([[], -1]);
});
