// What a partition's leader does for a clear (ADR 440).

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { QueueConfig } from "../../../src/contracts/log/share.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { alterJobs, lookUp, lowerLevel, send, startTracked, statesOf } from "./job_requests.ts";
import { ask, declareWith, enqueue, startQueue, Worker } from "./share_requests.ts";
import { leaderOf } from "./transaction_requests.ts";

const { NONE } = ErrorCode;
const clear = (cluster: ScriptedCluster, fromOffset = 0) =>
  alterJobs(cluster, "clear", { fromOffset });

test.each<Record<string, string>>([
  { [QueueConfig.tracksJobs]: "false" },
  { [QueueConfig.tracksJobs]: "false", [QueueConfig.order]: "key" },
  {},
])("clearing: it outlasts a restart, also below feature level 11 (%j)", (configs) => {
  const cluster = startTracked();
  declareWith(cluster, configs);
  lowerLevel(cluster);
  send(cluster, { key: "a" }, { key: "b" }, { key: "a" }, { key: "b" });
  const worker = new Worker(cluster, "w");
  expect([worker.take(2), worker.settle(1, 1, "release")]).toEqual(["0-1", NONE]);
  expect(clear(cluster)).toMatchObject({ errorCode: NONE, counts: [3], nextOffset: -1 });
  expect(worker.settle(0, 0)).toBe(NONE);
  send(cluster, { key: "b" });
  cluster.restart(1);
  cluster.tick(3000, 50);
  expect(new Worker(cluster, "next").take(5)).toBe("4-4");
});

test("clearing: a long backlog takes several requests, which new jobs cannot prolong", () => {
  const cluster = startTracked();
  const sendMany = (): void => send(cluster, ...Array.from({ length: 7000 }, () => ({})));
  send(cluster, { id: "first" });
  for (let i = 0; i < 3; i += 1) sendMany();
  send(cluster, { id: "last" });
  expect(clear(cluster)).toMatchObject({ counts: [20_000], nextOffset: 21_002 });
  for (let i = 0; i < 3; i += 1) sendMany();
  expect(clear(cluster, 21_002)).toMatchObject({ errorCode: NONE, nextOffset: -1 });
  expect(statesOf(lookUp(cluster, "first", "last"))).toBe("0:removed 21001:removed");
});

test("clearing: a queue without a hold or a worker keeps it too, and it selects no jobs", () => {
  const cluster = startQueue({});
  declareWith(cluster, {});
  const configs = [{ name: "pyralog.queue.holds", configOperation: 1, value: null }];
  ask(leaderOf(cluster, "t"), "IncrementalAlterConfigs", {
    resources: [{ resourceType: 2, resourceName: "t", configs }],
  });
  enqueue(cluster, 2);
  expect(alterJobs(cluster, "clear", { offsets: [0] }).errorCode).toBe(ErrorCode.INVALID_REQUEST);
  expect(clear(cluster).counts).toEqual([2]);
  enqueue(cluster, 1);
  expect(new Worker(cluster, "w").take()).toBe("2-2");
});
