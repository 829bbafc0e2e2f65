// The results topic, the share of memory for outcomes (ADR 405), and lookups that wait (ADR 406).

import { expect, spyOn, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { JobState } from "../../../src/contracts/log/jobs.ts";
import { resultGroupsConfig, resultsTopicOf } from "../../../src/contracts/log/results.ts";
import { AcknowledgeType, QueueConfig } from "../../../src/contracts/log/share.ts";
import { memoryLimitMin, outcomeBytesMaxOf, planMemory } from "../../../src/limits/memory_plan.ts";
import { apis } from "../../../src/wire/apis.ts";
import { complete, type Request, type Response } from "../../compat/differential/session.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { deleteTopic, failOver } from "./coordinator_faults.ts";
import { responseTo, roundTripRequest } from "./group_requests.ts";
import {
  alterJobs,
  bytesOf,
  corruptRead,
  describeJobs,
  listJobs,
  lookUp,
  lowerLevel,
  send,
  startTracked,
  statesOf,
  textOf,
} from "./job_requests.ts";
import { ask, configure, coordinatorOf, declare, Worker } from "./share_requests.ts";
import { leaderOf } from "./transaction_requests.ts";

const { NONE } = ErrorCode;
const results = resultsTopicOf("t");
const resultOf = (id: number, size: number) => `${id}`.padEnd(size, ".");
const range = (from: number, count: number) => Array.from({ length: count }, (_, i) => from + i);
const brokerOf = (cluster: ScriptedCluster, topic = "t") => leaderOf(cluster, topic).node.broker;
const storedBytes = (cluster: ScriptedCluster) =>
  coordinatorOf(cluster).node.broker.groups.outcomeBytes;
const hasResultsTopic = (cluster: ScriptedCluster) =>
  brokerOf(cluster).image.topicByName(results) !== undefined;
let workerCount = 0;

/** Sends jobs whose IDs are their offsets, and accepts them in one request. */
function finish(cluster: ScriptedCluster, offsets: readonly number[], size: number, group = "g") {
  if (group === "g") send(cluster, ...offsets.map((id) => ({ id })));
  const worker = new Worker(cluster, `worker-${workerCount++}`, 0, group);
  expect(worker.take(offsets.length)).toBe(`${offsets[0]}-${offsets.at(-1)}`);
  const batches = offsets.map((at) => ({
    firstOffset: at,
    lastOffset: at,
    acknowledgeTypes: [AcknowledgeType.accept],
    result: bytesOf(resultOf(at, size)),
  }));
  const response = worker.start("ShareAcknowledge", { topics: worker.topics(batches) });
  for (let i = 0; i < 100 && response() === undefined; i += 1) cluster.tick(100, 50);
  expect(response()?.responses[0]?.partitions[0]?.errorCode).toBe(NONE);
  cluster.runUntilIdle();
}

function expectResults(cluster: ScriptedCluster, ids: readonly number[], size: number): void {
  const jobs = lookUp(cluster, ...ids.map(String));
  expect(jobs.map(({ result }) => textOf(result))).toEqual(ids.map((id) => resultOf(id, size)));
}

function reload(cluster: ScriptedCluster): void {
  for (const each of [...brokerOf(cluster).shares.loaded.all()])
    each.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
}

test("results: a small one commits with its accept, and moves later with others", () => {
  const cluster = startTracked({}, 3);
  finish(cluster, [0], 1000);
  expect(hasResultsTopic(cluster)).toBe(false);
  reload(cluster);
  expectResults(cluster, [0], 1000);
  finish(cluster, range(1, 20), 1000);
  cluster.tick(2000, 50);
  expect(leaderOf(cluster, "t").logs.map(({ event }) => event)).not.toContain(
    "job-results-not-moved",
  );
  expect(storedBytes(cluster)).toBeLessThan(3000);
  expectResults(cluster, range(0, 21), 1000);
  expect(textOf(listJobs(cluster, { states: JobState.done })[20]?.result)).toBe(resultOf(20, 1000));
});

test("results: tiny ones of a busy queue share appends, and the last ones move when it is idle", () => {
  const cluster = startTracked();
  finish(cluster, range(0, 50), 100);
  cluster.tick(3000, 50);
  const slot = brokerOf(cluster).image.topicByName(results)?.slotOf(0);
  const movedCount = () => slot && brokerOf(cluster).partitions.highWatermarkOf(slot);
  finish(cluster, range(50, 50), 100);
  finish(cluster, range(100, 50), 100);
  expect<unknown>(movedCount()).toBe(100);
  cluster.tick(1200, 50);
  expect<unknown>(movedCount()).toBe(150);
  expectResults(cluster, [0, 99, 149], 100);
});

test.each(["t", results])(
  "results: large ones bypass the coordinator, and survive the leader of %s",
  (topic) => {
    const cluster = startTracked({}, 3);
    const { groups } = coordinatorOf(cluster).node.broker;
    const onRequest = groups.onShareRequest.bind(groups);
    let savedBytes = 0;
    using saves = spyOn(groups, "onShareRequest");
    saves.mockImplementation((from, slot, message) => {
      if (message.kind === "share-save")
        for (const { bytes } of message.pages) savedBytes += bytes.length;
      onRequest(from, slot, message);
    });
    finish(cluster, range(0, 150), 10_000);
    expect(savedBytes).toBeLessThan(10_000);
    failOver(leaderOf(cluster, topic));
    expectResults(cluster, [149, 0, 70], 10_000);
  },
);

test("results: a deleted one is reported as such, also if its offset has another result", () => {
  const cluster = startTracked();
  finish(cluster, [0], 2000);
  deleteTopic(cluster, results);
  const gone = { state: JobState.done, result: null, droppedResultBytes: 2000 };
  expect(lookUp(cluster, "0")[0]).toMatchObject(gone);
  finish(cluster, [1], 2000);
  expect(lookUp(cluster, "0")[0]).toMatchObject(gone);
  expectResults(cluster, [1], 2000);
  deleteTopic(cluster);
  expect(cluster.node(1).node.broker.image.topicByName(results)).toBeUndefined();
});

test("results: one that cannot be read fails the lookup, and is not reported as deleted", () => {
  const cluster = startTracked();
  finish(cluster, [0], 2000);
  using reads = spyOn(brokerOf(cluster).partitions.reads, "readOne");
  reads.mockImplementation(corruptRead);
  const { errorCode, errorMessage } = describeJobs(cluster, { ids: [bytesOf("0")] });
  expect([errorCode, errorMessage]).toEqual([
    ErrorCode.REQUEST_TIMED_OUT,
    expect.stringContaining(results),
  ]);
});

test("results: while their topic is unavailable they are saved, and then the queue waits", () => {
  const cluster = startTracked();
  finish(cluster, [0], 2000);
  const { partitions, image } = brokerOf(cluster);
  const checkAppend = partitions.checkAppend.bind(partitions);
  const checks = spyOn(partitions, "checkAppend").mockImplementation((slot, ...rest) =>
    image.slotTopic(slot)?.name === results
      ? ErrorCode.NOT_ENOUGH_REPLICAS
      : checkAppend(slot, ...rest),
  );
  finish(cluster, range(1, 120), 10_000);
  reload(cluster);
  expectResults(cluster, [1, 120], 10_000);
  send(cluster, { id: 121 });
  const worker = new Worker(cluster, "late");
  expect(worker.take()).toBe("");
  expect(cluster.node(1).logs.map(({ event }) => event)).toContain("job-results-not-moved");
  checks.mockRestore();
  cluster.tick(3000, 100);
  expect([worker.take(), storedBytes(cluster) < 30_000]).toEqual(["121-121", true]);
  expectResults(cluster, [1, 120], 10_000);
});

test("results: they stay in the state below level 11, and move once the upgrade is finalized", () => {
  const cluster = startTracked();
  const finalize = lowerLevel(cluster);
  finish(cluster, range(0, 30), 10_000);
  expect([hasResultsTopic(cluster), storedBytes(cluster) > 300_000]).toEqual([false, true]);
  reload(cluster);
  finalize();
  expectResults(cluster, range(0, 30), 10_000);
  cluster.tick(500, 50);
  expect(storedBytes(cluster)).toBeLessThan(15_000);
  expectResults(cluster, range(0, 30), 10_000);
});

test("results: their topic lists each group that has written to it, for good", () => {
  const cluster = startTracked();
  const groupConfigs = [{ name: QueueConfig.tracksJobs, value: "true" }];
  expect(declare(cluster, { groupId: "a,b", groupConfigs }).errorCode).toBe(NONE);
  finish(cluster, [0], 2000);
  finish(cluster, [0], 3000, "a,b");
  expect(brokerOf(cluster).image.topicByName(results)?.configs.resultGroups).toBe("g,a%2Cb");
  expect(configure(cluster, { [resultGroupsConfig]: "g" }, 2, results)).toBe(
    ErrorCode.INVALID_CONFIG,
  );
  expect(configure(cluster, { "cleanup.policy": "compact" }, 2, results)).toBe(
    ErrorCode.INVALID_CONFIG,
  );
  expectResults(cluster, [0], 2000);
});

test.each([10, 11])(
  "outcomes: a busy queue stays within the share, and displaces no small one (level %d)",
  (featureLevel) => {
    const memory = planMemory(memoryLimitMin, { state: 1_800_000 });
    const cluster = startTracked({}, 1, { memory, featureLevel });
    const groupConfigs = [{ name: QueueConfig.tracksJobs, value: "true" }];
    declare(cluster, { groupId: "small", groupConfigs });
    finish(cluster, [0], 100);
    finish(cluster, [0], 100, "small");
    for (let from = 1; from < 5000; from += 100) {
      finish(cluster, range(from, 100), 100);
      cluster.tick(100, 50);
    }
    expect(storedBytes(cluster)).toBeLessThan(outcomeBytesMaxOf(brokerOf(cluster).budgets) / 2);
    expectResults(cluster, [5000], 100);
    reload(cluster);
    expect(statesOf(lookUp(cluster, "0", "4800", "5000"))).toBe("-1:unknown 4800:done 5000:done");
    const [small] = describeJobs(cluster, { groupId: "small", offsets: [0] }).jobs;
    expect(textOf(small?.result)).toBe(resultOf(0, 100));
  },
);

test("outcomes: the coordinator drops those of an idle queue, for memory and after a day", () => {
  const cluster = startTracked({}, 1, { featureLevel: 10 });
  for (let from = 0; from < 3000; from += 200) finish(cluster, range(from, 200), 1000);
  const { state } = brokerOf(cluster).budgets;
  const { capacity } = state;
  const shrinkTo = (bytes: number): void => {
    reload(cluster);
    state.capacity = 6 * bytes;
    cluster.tick(1000, 50);
    state.capacity = capacity;
    expect(storedBytes(cluster)).toBeWithin(bytes / 2, bytes);
  };
  shrinkTo(1_000_000);
  expect(lookUp(cluster, "0")[0]).toMatchObject({ state: JobState.done, droppedResultBytes: 1000 });
  shrinkTo(300_000);
  expect(statesOf(lookUp(cluster, "0", "2999"))).toBe("-1:unknown 2999:done");
  expectResults(cluster, [2999], 1000);
  reload(cluster);
  for (const { machine } of cluster.nodes.values()) machine.wallSkewMs += 25 * 3_600_000;
  cluster.tick(1_300_000, 10_000);
  expect(storedBytes(cluster)).toBe(0);
});

test("results: an export leaves out the pages that the importer has, and an import shifts addresses", () => {
  const source = startTracked();
  const destination = startTracked();
  const exportFrom = (cluster: ScriptedCluster, fields: object, options: object = {}) => {
    const request = { groupId: "g", partitions: [{ topic: "t", ...fields }], ...options };
    return elementAt(ask(coordinatorOf(cluster), "ExportShareState", request).partitions, 0);
  };
  const copy = (end: number, fields: object = {}): number => {
    const known = exportFrom(destination, {}, { omitsStates: true, includesChecksums: true });
    const { state, keptPages } = exportFrom(source, { knownPages: known.pageChecksums });
    const mapping = {
      origin: null,
      expectedVersion: known.version,
      ranges: [{ from: 0, to: end }],
    };
    const partitions = [{ topic: "t", state, keptPages, ...mapping, ...fields }];
    const request = { groupId: "g", partitions };
    expect(ask(coordinatorOf(destination), "ImportShareState", request).errorCode).toBe(NONE);
    return state.length;
  };
  for (let from = 0; from < 1000; from += 200) finish(source, range(from, 200), 4);
  send(destination, ...range(0, 1001).map((id) => ({ id })));
  expect(copy(1000)).toBeGreaterThan(30_000);
  finish(source, [1000], 2000);
  expect(copy(1001, { resultsFrom: 0, resultsShift: 7 })).toBeLessThan(5000);
  reload(destination);
  expectResults(destination, [0, 999], 4);
  const [loaded] = brokerOf(destination).shares.loaded.all();
  expect(loaded?.state?.tracked?.outcomes.at(1000)?.storedResult?.offset).toBe(7);
});

function startWait(cluster: ScriptedCluster, fields: Request<"DescribeJobs">, connection = 77) {
  const node = leaderOf(cluster, "t");
  const request = { groupId: "g", topic: "t", key: null, waitMs: 3000, ...fields };
  const body = complete(apis.DescribeJobs.request.root.spec, 1, request);
  const call = node.send("DescribeJobs", 1, roundTripRequest("DescribeJobs", 1, body), connection);
  cluster.runUntilIdle();
  return () => responseTo<Response<"DescribeJobs">>(node, "DescribeJobs", call);
}

test("waiting lookup: it returns when one of its jobs finishes, and not for another job", () => {
  const cluster = startTracked({}, 3);
  const ids = ["1", "2"].map(bytesOf);
  const response = startWait(cluster, { ids });
  finish(cluster, [0], 10);
  expect(response()).toBeUndefined();
  finish(cluster, [1], 2000);
  expect(statesOf(response()?.jobs ?? [])).toBe("1:done -1:unknown");
  expect(textOf(response()?.jobs[0]?.result)).toBe(resultOf(1, 2000));
  expect(startWait(cluster, { ids })()?.errorCode).toBe(NONE);
  send(cluster, { id: 2 });
  const canceled = startWait(cluster, { ids: ids.slice(1) });
  alterJobs(cluster, "cancel", { ids: ids.slice(1) });
  cluster.runUntilIdle();
  expect(statesOf(canceled()?.jobs ?? [])).toBe("2:canceled");
});

test("waiting lookup: it ends at its time, with the caller's next one, and with the queue's state", () => {
  const cluster = startTracked();
  const ids = [bytesOf("0")];
  const first = startWait(cluster, { ids, waiterId: 5 });
  const second = startWait(cluster, { ids, waiterId: 5 }, 78);
  expect([first()?.errorCode, second()]).toEqual([NONE, undefined]);
  send(cluster, { id: 0 });
  cluster.tick(3500, 100);
  expect(statesOf(second()?.jobs ?? [])).toBe("0:waiting");
  const third = startWait(cluster, { ids });
  reload(cluster);
  cluster.tick(100, 50);
  expect(statesOf(third()?.jobs ?? [])).toBe("0:waiting");
});
