// Locks and backoffs of a queue through a change of leader, and the retries that an operator asks for.

import { expect, spyOn, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { partitionIndex } from "../../../src/base/ids.ts";
import {
  AcknowledgeType,
  postponeType,
  ShareSessionEpoch,
} from "../../../src/contracts/log/share.ts";
import type { ScriptedCluster, ScriptedNode, ScriptedOptions } from "../scripted.ts";
import { deleteTopic, failOver } from "./coordinator_faults.ts";
import { idOf, offsetsTopic } from "./group_requests.ts";
import {
  acquiredIn,
  ask,
  coordinatorOf,
  earliest,
  enqueue,
  holdMessages,
  otherPartition,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { leaderOf } from "./transaction_requests.ts";

const { accept, release, renew } = AcknowledgeType;
const { NONE, INVALID_RECORD_STATE } = ErrorCode;
const minuteMs = 60_000;
const dayMs = 86_400_000;

/** Three nodes. Member "a" holds ten records of a partition that the coordinator does not lead. */
function start(configs: Record<string, string> = {}, options: ScriptedOptions = {}) {
  const cluster = startQueue({ ...earliest, ...configs }, 3, options);
  const index = otherPartition(cluster);
  enqueue(cluster, 10, index);
  const worker = new Worker(cluster, "a", index);
  expect(acquiredIn(worker.fetch({ keepsLocks: true }))).toBe("0-9");
  /** Member "a" acknowledges at the current leader, as an HTTP worker does. */
  const startSettle = (firstOffset: number, lastOffset: number, type: number, delayMs = -1) => {
    const own = new Worker(cluster, "a", index);
    const topics = own.topics([{ firstOffset, lastOffset, acknowledgeTypes: [type], delayMs }]);
    const shareSessionEpoch = ShareSessionEpoch.sessionless;
    const poll = own.start("ShareAcknowledge", { topics, shareSessionEpoch, isRenewAck: true });
    return () => poll()?.responses[0]?.partitions[0]?.errorCode;
  };
  return {
    cluster,
    index,
    worker,
    startSettle,
    settle: (...args: Parameters<typeof startSettle>) => worker.await(startSettle(...args)),
    take: (member = "b") => new Worker(cluster, member, index).take(),
    move: () => transfer(cluster, "t", index),
  };
}

/** Moves the leadership to a node that leads neither this partition nor the group. */
function transfer(cluster: ScriptedCluster, name: string, index = 0): void {
  const from = leaderOf(cluster, name, index);
  const others = [...cluster.nodes.values()].filter((node) => node !== from);
  const to = others.find((node) => node !== coordinatorOf(cluster)) as ScriptedNode;
  const partition = { topic: idOf(from, name), partition: partitionIndex(index) };
  cluster.commit({ kind: "transfer", partitions: [{ ...partition, leader: to.settings.nodeId }] });
  cluster.tick(500, 50);
  expect(leaderOf(cluster, name, index) === to).toBe(true);
}

function retry(cluster: ScriptedCluster, fields: { groupId?: string; topic?: string } = {}) {
  return ask(coordinatorOf(cluster), "RetryShareRecords", { groupId: "g", topic: null, ...fields });
}

function pageCount(cluster: ScriptedCluster): number {
  const [shard] = coordinatorOf(cluster).node.broker.groups.loadedShards;
  const topics = [...(shard?.shares.byId.get("g")?.backoffs.values() ?? [])];
  return topics.flatMap((each) => [...each.values()]).reduce((sum, { size }) => sum + size, 0);
}

test("handover: a member finishes its records after changes of the leader and the coordinator", () => {
  const { cluster, index, settle, take, move } = start();
  move();
  expect(settle(0, 2, accept)).toBe(NONE);
  move();
  move();
  transfer(cluster, offsetsTopic);
  expect([take(), settle(3, 9, renew), settle(3, 8, accept), settle(9, 9, release)]).toEqual([
    "",
    NONE,
    NONE,
    NONE,
  ]);
  expect([take(), progressOf(cluster, index)?.startOffset]).toEqual(["9-9#2", 9]);
});

test("handover: a Kafka client's records are available at once, and an inherited lock runs out uncounted", () => {
  const { cluster, index, take, move } = start();
  enqueue(cluster, 5, index);
  expect(take("java")).toBe("10-14");
  move();
  const next = new Worker(cluster, "b", index);
  expect([next.take(), next.settle(10, 14)]).toEqual(["10-14", NONE]);
  cluster.tick(30_100, 1000);
  expect(next.take()).toBe("0-9");
});

test("handover: the end of a session releases the locks that it has inherited", () => {
  const { cluster, index, take, move } = start();
  move();
  const again = new Worker(cluster, "a", index);
  again.fetch({ keepsLocks: true });
  expect(again.settle(0, 9, "renew")).toBe(NONE);
  again.node.disconnect(again.connection);
  expect(take()).toBe("0-9#2");
});

test("handover: the next leader waits for the last save, which confirms an accept in flight", () => {
  const { cluster, index, worker, startSettle, move } = start();
  const messages = holdMessages(worker.node);
  const accepted = startSettle(0, 4, accept);
  move();
  const poll = new Worker(cluster, "b", index).startFetch();
  cluster.tick(1000, 50);
  expect(acquiredIn(poll())).toBeUndefined();
  expect(worker.node.node.broker.shares.loaded.retiringCount).toBe(1);
  messages.deliver();
  expect([worker.await(accepted), acquiredIn(worker.await(poll))]).toEqual([NONE, ""]);
  expect(worker.node.node.broker.shares.loaded.retiringCount).toBe(0);
});

test("handover: a silent leader delays its successor by three seconds, and a fenced one not at all", () => {
  const { cluster, index, worker, move } = start();
  const messages = holdMessages(worker.node);
  move();
  const next = new Worker(cluster, "b", index);
  const poll = next.startFetch();
  cluster.tick(3300, 50);
  expect(acquiredIn(poll())).toBe("0-9");
  messages.stop();
  failOver(next.node);
  expect(acquiredIn(new Worker(cluster, "c", index).startFetch()())).toBe("0-9");
});

test("handover: a last save that overtakes another has that one's backoffs", () => {
  const { cluster, worker, startSettle, take, move } = start();
  const messages = holdMessages(worker.node);
  const released = startSettle(0, 4, release, 2000);
  messages.stop();
  move();
  expect([worker.await(released), take()]).toEqual([NONE, ""]);
  cluster.tick(2000, 100);
  expect(take()).toBe("0-4#2");
});

test("handover: a delivery takes no commit, and a receipt creates no group", () => {
  const { cluster, index, worker } = start();
  enqueue(cluster, 5, index);
  const messages = holdMessages(worker.node);
  expect([worker.take(), messages.held.length]).toEqual(["10-14", 0]);
  messages.stop();
  const stray = new Worker(cluster, "a", index, "other");
  const fields = { shareSessionEpoch: ShareSessionEpoch.sessionless };
  const topics = stray.acknowledging(0, 0, accept);
  const { responses } = stray.await(stray.start("ShareAcknowledge", { ...fields, topics }));
  expect(responses[0]?.partitions[0]?.errorCode).toBe(INVALID_RECORD_STATE);
  expect(retry(cluster, { groupId: "other" }).errorCode).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
});

test("retries: a postponed job that runs again does not count as retrying", () => {
  const { cluster, index, settle, take } = start();
  expect([settle(0, 0, postponeType, 1000), progressOf(cluster, index)?.retried]).toEqual([
    NONE,
    1,
  ]);
  cluster.tick(1100, 100);
  expect([take("a"), progressOf(cluster, index)?.retried]).toEqual(["0-0", 0]);
});

test("long polls: one reports its wait, and ends early if a partition has failed to load", () => {
  const { cluster, index, worker } = start();
  const fields = { keepsLocks: true, maxWaitMs: 30_000 };
  const waiting = worker.startFetch(fields);
  cluster.tick(12_000, 500);
  enqueue(cluster, 1, index);
  expect([acquiredIn(waiting()), waiting()?.waitedMs]).toEqual(["10-10", 7000]);
  holdMessages(worker.node);
  const failing = new Worker(cluster, "b", index).startFetch(fields);
  cluster.tick(17_000, 500);
  expect(failing()?.responses[0]?.partitions[0]?.errorCode).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
});

test("backoffs: a chosen delay and the group's backoff end on time after a crash", () => {
  const { cluster, index, worker, settle, take } = start({
    "pyralog.share.retry.backoff.ms": "10000",
  });
  expect([settle(0, 2, release, 20_000), settle(3, 5, release), settle(6, 9, accept)]).toEqual([
    0, 0, 0,
  ]);
  expect(settle(1, 1, accept)).toBe(INVALID_RECORD_STATE);
  cluster.tick(8000, 500);
  failOver(worker.node);
  expect(progressOf(cluster, index)).toMatchObject({ startOffset: 0, lag: 6, retried: 6 });
  expect(take()).toBe("");
  cluster.tick(2200, 100);
  expect(take()).toBe("3-5#2");
  cluster.tick(9000, 500);
  expect(take()).toBe("");
  cluster.tick(1000, 100);
  expect(take()).toBe("0-2#2");
});

test.each([365 * dayMs, -365 * dayMs])(
  "backoffs: a clock that is wrong by %d ms at either leader neither ends a delay nor extends it much",
  (skewMs) => {
    const { cluster, worker, settle, take, move } = start();
    const step = worker.node.step.bind(worker.node);
    worker.node.step = (input) =>
      step(input.kind === "tick" ? { ...input, wall: input.wall + skewMs } : input);
    cluster.tick(100, 50);
    expect(settle(0, 9, release, 5000)).toBe(NONE);
    for (let i = 0; i < 3; i += 1) {
      move();
      expect(take()).toBe("");
    }
    cluster.tick(5200, 100);
    expect(take()).toBe("0-9#2");
  },
);

test("backoffs: a job has 25 attempts over three days with the default node settings", () => {
  const cluster = startQueue({
    ...earliest,
    "share.delivery.count.limit": "25",
    "pyralog.share.retry.backoff.ms": `${minuteMs}`,
    "pyralog.share.retry.backoff.max.ms": `${dayMs / 4}`,
  });
  enqueue(cluster, 1);
  const began = cluster.wall;
  for (let attempt = 1; attempt <= 25; attempt += 1) {
    const worker = new Worker(cluster, "a");
    expect(worker.take()).toBe(attempt === 1 ? "0-0" : `0-0#${attempt}`);
    worker.settle(0, 0, "release");
    if (attempt === 25) break;
    const delayMs = Math.min(minuteMs * 2 ** (attempt - 1), dayMs / 4);
    cluster.tick(delayMs - 10_000, delayMs);
    if (attempt % 8 === 0) cluster.restart(1);
    expect(new Worker(cluster, "a").take()).toBe("");
    cluster.tick(10_000, 5000);
  }
  expect(cluster.wall - began).toBeGreaterThan(3 * dayMs);
  expect([progressOf(cluster), pageCount(cluster)]).toMatchObject([{ lag: 0, dead: 1 }, 0]);
});

test("backoffs: an operator ends them, also at a leader that has not loaded the queue, and that lasts", () => {
  const { cluster, index, settle, take, move } = start();
  settle(0, 6, release, dayMs);
  move();
  expect(retry(cluster, { topic: "none" }).errorCode).toBe(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
  expect([retry(cluster).count, retry(cluster, { topic: "t" }).count]).toEqual([7, 0]);
  failOver(leaderOf(cluster, "t", index));
  expect(take()).toBe("0-6#2 7-9");
});

test("backoffs: a trim, a reset and the deletion of the topic remove their pages", () => {
  const { cluster, index, worker, settle, take } = start();
  settle(0, 9, release, dayMs);
  const topics = [{ name: "t", partitions: [{ partitionIndex: index, offset: 4 }] }];
  ask(worker.node, "DeleteRecords", { topics, timeoutMs: 1000 });
  const counts = { startOffset: 4, lag: 6, retried: 6, deleted: 4 };
  expect([progressOf(cluster, index), take(), progressOf(cluster, index)]).toMatchObject([
    counts,
    "",
    counts,
  ]);
  const partitions = [{ partitionIndex: index, startOffset: 8 }];
  const reset = { groupId: "g", topics: [{ topicName: "t", partitions }] };
  ask(coordinatorOf(cluster), "AlterShareGroupOffsets", reset);
  expect([take("a"), pageCount(cluster)]).toEqual(["8-9", 0]);
  expect([settle(8, 9, release, dayMs), pageCount(cluster)]).toEqual([NONE, 1]);
  deleteTopic(cluster);
  cluster.tick(500, 50);
  expect(pageCount(cluster)).toBe(0);
});

test("backoffs: a deletion that takes several steps removes the pages last", () => {
  const { cluster, settle } = start();
  settle(0, 9, release, dayMs);
  const { shares } = elementAt([...coordinatorOf(cluster).node.broker.groups.loadedShards], 0);
  const deleteSome = shares.deleteTopic.bind(shares);
  const pagesAfterSteps: number[] = [];
  using steps = spyOn(shares, "deleteTopic");
  steps.mockImplementation((operation, group, topicId) => {
    const isDone = deleteSome(operation, group, topicId, 1);
    pagesAfterSteps.push(pageCount(cluster));
    return isDone;
  });
  deleteTopic(cluster);
  cluster.tick(500, 50);
  expect(pagesAfterSteps).toEqual([1, 0]);
});
