// ListQueues, and the requests that it causes within the cluster (ADR 268).

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { listedGroupsMax } from "../../../src/contracts/log/share.ts";
import { formatHold, holdsConfig } from "../../../src/contracts/operations/queue_holds.ts";
import { shareCodec } from "../../../src/core/coordinator/groups.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import {
  ask,
  configure,
  coordinatorOf,
  declare,
  enqueue,
  otherPartition,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { begin } from "./transaction_requests.ts";

test("queue listing: 20 queues take one survey of each leader", () => {
  const cluster = startQueue({}, 3);
  const groups = Array.from({ length: 20 }, (_, i) => `g${i}`);
  for (const groupId of groups) declare(cluster, { groupId });
  const index = otherPartition(cluster);
  enqueue(cluster, 30, index);
  for (const [i, group] of groups.entries()) new Worker(cluster, "w", index, group).take(i + 1);
  using decode = spyOn(shareCodec, "decode");
  const response = ask(coordinatorOf(cluster), "ListQueues", { name: null });
  const kinds = decode.mock.results.map(({ value }) => {
    const message = value as ReturnType<typeof shareCodec.decode>;
    return isRejected(message) ? "" : message.kind;
  });
  expect(kinds.filter((kind) => kind === "share-survey")).toHaveLength(3);
  expect(response).toMatchObject({ errorCode: ErrorCode.NONE, servedShardCount: 1, shardCount: 1 });
  expect(response.groups.map(({ partitions }) => partitions[index])).toMatchObject(
    groups.map((_, i) => ({ lag: 30, inFlight: i + 1 })),
  );
});

test("queue listing: a name selects a group or a topic, and an offline leader's lag is unknown", () => {
  const cluster = startQueue({}, 3, { replicationFactor: 1, writeQuorum: 1 });
  declare(cluster);
  declare(cluster, { groupId: "other", topic: "u" });
  const list = (name: string) => ask(coordinatorOf(cluster), "ListQueues", { name }).groups;
  const names = ["g", "u", "none"].map((name) => list(name).map(({ groupId }) => groupId));
  expect(names).toEqual([["g"], ["other"], []]);
  const index = otherPartition(cluster);
  const { id } = new Worker(cluster, "w", index).node.machine;
  cluster.kill(id);
  cluster.fence(id);
  expect(list("g")[0]?.partitions[index]?.lag).toBe(-1);
});

test("queue listing: a node adds the dead letters that it leads and the redrives that it stores", () => {
  const cluster = startQueue({});
  declare(cluster);
  enqueue(cluster, 2);
  const worker = new Worker(cluster, "w");
  expect([worker.take(), worker.settle(0, 1, "reject")]).toEqual(["0-1", ErrorCode.NONE]);
  cluster.tick(200, 50);
  const topics = [{ name: "dlq.g", partitions: [{ partitionIndex: 0, committedOffset: 1 }] }];
  for (const groupId of ["g.redrive", "reader"])
    begin(worker.node, "OffsetCommit", 8, { groupId, generationIdOrMemberEpoch: -1, topics })();
  expect(ask(worker.node, "ListQueues", { name: null, includeRelated: true })).toMatchObject({
    deadLetterLogs: [{ topic: "dlq.g", partition: 0, start: 0, end: 2 }],
    redrives: [{ groupId: "g", topic: "dlq.g", partition: 0, offset: 1 }],
  });
  declare(cluster, { groupId: "other", topic: "u" });
  const related = ["g", "t", "u"].map((name) => {
    const response = ask(worker.node, "ListQueues", { name, includeRelated: true });
    return [response.deadLetterLogs.map(({ topic }) => topic), response.redrives.length];
  });
  expect(related).toEqual([
    [["dlq.g"], 1],
    [["dlq.g"], 1],
    [["dlq.other"], 0],
  ]);
});

test("queue listing: a queue that has only a hold and configs, as after a mirror's failover, is counted", () => {
  const cluster = startQueue();
  expect(configure(cluster, { [holdsConfig]: formatHold("g", "declared") }, 2, "t")).toBe(
    ErrorCode.NONE,
  );
  enqueue(cluster, 3);
  for (const name of [null, "g", "t"]) {
    const { groups } = ask(coordinatorOf(cluster), "ListQueues", { name });
    expect(groups.map(({ partitions }) => partitions.map(({ lag }) => lag))).toEqual([[3, 0, 0]]);
  }
});

test("queue listing: a request can name several groups, up to a limit", () => {
  const cluster = startQueue({});
  for (const groupId of ["a", "b", "c"]) declare(cluster, { groupId });
  const list = (groupIds: string[]) =>
    ask(coordinatorOf(cluster), "ListQueues", { name: null, groupIds, includeRelated: true });
  const { groups, deadLetterLogs } = list(["a", "c", "a", "none"]);
  expect(groups.map(({ groupId }) => groupId)).toEqual(["a", "c"]);
  expect(deadLetterLogs.map(({ topic }) => topic).sort()).toEqual(["dlq.a", "dlq.c"]);
  const tooMany = Array.from({ length: listedGroupsMax + 1 }, (_, i) => `g${i}`);
  expect(list(tooMany).errorCode).toBe(ErrorCode.INVALID_REQUEST);
});
