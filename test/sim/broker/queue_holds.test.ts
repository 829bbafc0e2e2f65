// The cluster's default retention keeps the unfinished jobs of declared queues (ADR 210).

import { expect, spyOn, test } from "bun:test";
import { diskLowMessage, ErrorCode } from "../../../src/base/error_code.ts";
import { offset, partitionIndex, type Slot } from "../../../src/base/ids.ts";
import { QueueConfig } from "../../../src/contracts/log/share.ts";
import { ShareGroups } from "../../../src/core/coordinator/share/share_groups.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { settle, steppedTable } from "./compaction_fixture.ts";
import { batchOf, createTopic, produceRequest } from "./data_requests.ts";
import {
  ask,
  configure,
  coordinatorOf,
  declare,
  enqueue,
  otherPartition,
  startQueue,
  use,
  Worker,
} from "./share_requests.ts";
import { allRemote, Tiered } from "./tiered_fixture.ts";
import { begin, leaderOf } from "./transaction_requests.ts";

const retentionMs = 10_000;
const kafka = { "log.retention.check.interval.ms": "100", "log.retention.ms": `${retentionMs}` };

/** One partition of "t". */
class Jobs {
  readonly cluster: ScriptedCluster;
  readonly partition: number;

  constructor(nodes = 1, configs: Record<string, string> = {}) {
    this.cluster = startQueue({}, nodes, { kafka: { ...kafka, ...configs } });
    this.partition = Math.max(0, otherPartition(this.cluster));
  }

  get slot(): Slot {
    return this.cluster.image.topicByName("t")?.slotOf(this.partition) as Slot;
  }

  get leader() {
    return leaderOf(this.cluster, "t", this.partition);
  }

  get holds() {
    return Object.fromEntries(this.cluster.image.topicByName("t")?.holds ?? []);
  }

  get health(): string[] {
    return Array.from(this.leader.node.broker.health.reasons(), ({ message }) => message);
  }

  /** Appends one batch of each length, which has expired unless it has a timestamp. */
  send(lengths: readonly number[], timestamp = 1): void {
    for (const length of lengths)
      enqueue(this.cluster, batchOf(Array(length).fill("job"), {}, timestamp), this.partition);
  }

  finish(first: number, last: number, group = "g"): void {
    const worker = new Worker(this.cluster, `w${first}`, this.partition, group);
    expect(worker.take(last + 1 - first)).toBe(`${first}-${last}`);
    expect(worker.settle(first, last)).toBe(ErrorCode.NONE);
  }

  /** Returns the log start offset. */
  wait(ms = 500): number {
    this.cluster.tick(ms, 50);
    return this.cluster.image.logStartOf(this.slot);
  }

  deleteGroup(): number | undefined {
    return ask(coordinatorOf(this.cluster), "DeleteGroups", { groupsNames: ["g"] }).results[0]
      ?.errorCode;
  }
}

test.each([{}, { "log.retention.ms": "-1", "log.retention.bytes": "0" }])(
  "holds: retention stops at the batch of the oldest job that any queue has not finished (%j)",
  (configs) => {
    const jobs = new Jobs(1, configs);
    for (const groupId of ["g", "h"]) declare(jobs.cluster, { groupId });
    jobs.send([2, 2, 2]);
    jobs.finish(0, 4);
    expect(jobs.wait()).toBe(0);
    jobs.finish(0, 2, "h");
    expect(jobs.wait()).toBe(2);
    jobs.finish(3, 5, "h");
    expect(jobs.wait()).toBe(4);
    jobs.finish(5, 5);
    expect([jobs.wait(), jobs.health]).toEqual([6, []]);
  },
);

test("holds: a held backlog is not searched again", () => {
  const jobs = new Jobs();
  declare(jobs.cluster);
  jobs.send([1, 1, 1]);
  jobs.wait();
  using open = spyOn(jobs.leader.node.broker.partitions.spans, "open");
  expect([jobs.wait(), open.mock.calls]).toEqual([0, []]);
});

test("holds: retention goes on after a trim has removed the held backlog", () => {
  const jobs = new Jobs();
  declare(jobs.cluster);
  jobs.send([1, 1]);
  expect(jobs.wait()).toBe(0);
  const topics = [{ name: "t", partitions: [{ partitionIndex: jobs.partition, offset: 2 }] }];
  ask(jobs.leader, "DeleteRecords", { topics, timeoutMs: 1000 });
  jobs.send([1, 1]);
  jobs.finish(2, 2);
  expect(jobs.wait()).toBe(3);
});

test("holds: nothing expires without the coordinator, and its successor knows the start offset", () => {
  const jobs = new Jobs(3);
  declare(jobs.cluster);
  jobs.send([1], jobs.cluster.wall - retentionMs + 1000);
  jobs.send([1, 1]);
  jobs.finish(0, 1);
  const { id } = coordinatorOf(jobs.cluster).machine;
  jobs.cluster.kill(id);
  expect(jobs.wait(8000)).toBe(0);
  jobs.cluster.fence(id);
  expect(jobs.wait(7000)).toBe(2);
});

test("holds: the controller skips a trim that was decided before the queue was declared", () => {
  const jobs = new Jobs();
  const { image } = jobs.cluster;
  jobs.send([1], jobs.cluster.wall);
  const topic = image.topicByName("t")?.id ?? expect.unreachable();
  const trim = {
    topic,
    partition: partitionIndex(0),
    offset: offset(1),
    intoBatch: 0,
    retentionMs,
  };
  declare(jobs.cluster);
  jobs.cluster.commit({ kind: "trim", trims: [{ ...trim, target: image.targetOf(jobs.slot) }] });
  expect(jobs.wait()).toBe(0);
});

test("holds: a retention of the topic itself deletes jobs, and health reports that for an hour", () => {
  const jobs = new Jobs();
  declare(jobs.cluster, { topicConfigs: [{ name: "retention.bytes", value: "1000000" }] });
  jobs.send([1]);
  expect(jobs.wait()).toBe(0);
  jobs.finish(0, 0);
  configure(jobs.cluster, { "retention.ms": "5000" }, 2, "t");
  expect([jobs.wait(), jobs.health]).toEqual([1, []]);
  jobs.send([1]);
  expect(jobs.wait()).toBe(2);
  expect(jobs.health).toEqual([
    expect.stringContaining("deleted unfinished jobs of queue g in t/0"),
  ]);
  jobs.cluster.tick(3_600_000, 600_000);
  expect(jobs.health).toEqual([]);
});

test("holds: that of a first use lasts without workers, and once it is ended, returns with one", () => {
  const jobs = new Jobs();
  use(jobs.cluster);
  jobs.send([1, 1]);
  jobs.finish(0, 0);
  jobs.cluster.restart(1);
  expect([jobs.wait(2 * retentionMs), jobs.holds]).toEqual([1, { g: "first-use" }]);
  expect([...jobs.leader.node.broker.health.reasons()]).toContainEqual(
    expect.objectContaining({
      code: "queue-abandoned",
      remedy: expect.stringContaining('"pyralog queue end-hold t -g g"'),
    }),
  );
  configure(jobs.cluster, { "pyralog.queue.holds": "" }, 2, "t");
  expect([jobs.wait(), jobs.holds]).toEqual([2, {}]);
  use(jobs.cluster);
  expect(jobs.holds).toEqual({ g: "first-use" });
});

test("holds: a queue that a client has declared gets one, but only when its group is first examined", () => {
  const jobs = new Jobs();
  const { cluster } = jobs;
  const declared = {
    [QueueConfig.offsetReset]: "earliest",
    [QueueConfig.backoffMs]: "1000",
    [QueueConfig.deadLetterTopic]: "dlq.old",
    [QueueConfig.copiesRecords]: "true",
  };
  createTopic(jobs.leader, "dlq.old", 1, [{ name: QueueConfig.acceptsDeadLetters, value: "true" }]);
  for (const group of ["old", "new"]) configure(cluster, declared, 32, group);
  new Worker(cluster, "w", 0, "new").take();
  // These two groups are stored without a time of creation.
  const write = Reflect.get(ShareGroups.prototype, "write");
  const spy = spyOn(ShareGroups.prototype, "write");
  spy.mockImplementation(function (this: ShareGroups, operation, record) {
    if (record.kind === "share-group") Object.assign(record.value ?? {}, { createdAt: 0 });
    write.call(this, operation, record);
  });
  for (const group of ["old", "kafka"]) new Worker(cluster, "w", 0, group).take();
  spy.mockRestore();
  const restart = (): void => {
    jobs.wait();
    cluster.restart(1);
    jobs.wait(2500);
  };
  restart();
  expect(jobs.holds).toEqual({ old: "declared" });
  expect(cluster.image.topicByName("dlq.old")?.configs.deadLetterSources).toBe("t");
  configure(cluster, declared, 32, "kafka");
  restart();
  expect(jobs.holds).toEqual({ old: "declared" });
});

test("holds: one that is older than its group lasts while workers use the queue", () => {
  const jobs = new Jobs();
  configure(jobs.cluster, { "pyralog.queue.holds": "g:first-use" }, 2, "t");
  use(jobs.cluster);
  jobs.send([1]);
  expect([jobs.wait(2000), jobs.holds]).toEqual([0, { g: "first-use" }]);
});

test("holds: a queue with an idle member is not abandoned", () => {
  const jobs = new Jobs();
  use(jobs.cluster);
  const member = { groupId: "g", memberId: "m", subscribedTopicNames: ["t"] };
  ask(coordinatorOf(jobs.cluster), "ShareGroupHeartbeat", member);
  jobs.send([1]);
  expect([jobs.wait(2 * retentionMs), jobs.health]).toEqual([0, []]);
});

test("holds: health names an abandoned queue, and deleting its group frees the space", () => {
  const jobs = new Jobs();
  use(jobs.cluster);
  declare(jobs.cluster);
  expect([jobs.wait(2 * retentionMs), jobs.health]).toEqual([0, []]);
  jobs.send([1, 1]);
  expect(jobs.wait()).toBe(0);
  expect(jobs.health).toEqual([expect.stringContaining("queue g has had no worker")]);
  expect(jobs.deleteGroup()).toBe(ErrorCode.NONE);
  expect([jobs.wait(), jobs.health, jobs.holds]).toEqual([2, [], {}]);
});

test("holds: one survives AlterConfigs, and ends with the group's offsets or a group that is gone", () => {
  const jobs = new Jobs();
  declare(jobs.cluster);
  const resources = [{ resourceType: 2, resourceName: "t", configs: [] }];
  ask(jobs.leader, "AlterConfigs", { resources });
  expect(jobs.holds).toEqual({ g: "declared" });
  ask(jobs.leader, "DeleteShareGroupOffsets", { groupId: "g", topics: [{ topicName: "t" }] });
  expect([jobs.holds, jobs.deleteGroup()]).toEqual([{}, ErrorCode.NONE]);
  configure(jobs.cluster, { "pyralog.queue.holds": "g,100%" }, 2, "t");
  jobs.send([1]);
  expect([jobs.wait(), jobs.deleteGroup()]).toEqual([0, ErrorCode.NONE]);
  expect(jobs.holds).toEqual({ "100%": "declared" });
});

test("holds: a nearly full disk rejects new jobs, but workers finish the others", () => {
  const jobs = new Jobs();
  const produce = () =>
    begin(jobs.leader, "Produce", 9, produceRequest(batchOf(["job"], {}, jobs.cluster.wall)))()
      .topics[0]?.partitions[0];
  jobs.leader.post({ kind: "disk-space", totalBytes: 1e11, freeBytes: 7e9 });
  expect(produce()?.errorCode).toBe(ErrorCode.NONE);
  declare(jobs.cluster);
  expect(produce()).toMatchObject({
    errorCode: ErrorCode.KAFKA_STORAGE_ERROR,
    errorMessage: diskLowMessage,
  });
  expect(jobs.health).toEqual([expect.stringContaining("accept no jobs")]);
  jobs.finish(0, 0);
  jobs.leader.post({ kind: "disk-space", totalBytes: 1e11, freeBytes: 1e10 });
  expect(produce()?.errorCode).toBe(ErrorCode.NONE);
});

function declareIn(cluster: ScriptedCluster): void {
  begin(cluster.node(1), "FindCoordinator", 3, {})();
  const groupConfigs = [{ name: QueueConfig.allowsCompaction, value: "true" }];
  expect(declare(cluster, { groupConfigs }).isHeld).toBe(true);
}

test("holds: jobs in the bucket are kept, and still leave the local disk", () => {
  const tiered = new Tiered({}, 1, { kafka }).create(allRemote);
  declareIn(tiered.cluster);
  expect(tiered.write(3, 500, 1).wait().offsets).toEqual([0, 3, 3]);
  const worker = new Worker(tiered.cluster, "w");
  expect([worker.take(1), worker.settle(0, 0)]).toEqual(["0-0", ErrorCode.NONE]);
  expect(tiered.wait().offsets).toEqual([1, 3, 3]);
  tiered.configure({ "retention.bytes": "0" });
  expect(tiered.wait().offsets).toEqual([3, 3, 3]);
});

test("holds: jobs in compacted chunks are kept", () => {
  const table = steppedTable({ "cleanup.policy": "compact,delete" });
  declareIn(table.cluster);
  configure(table.cluster, { "log.retention.ms": "1" }, 4, "");
  settle(table);
  expect(table.logStart).toBe(0);
  const worker = new Worker(table.cluster, "w");
  expect([worker.take(2), worker.settle(0, 1)]).toEqual(["0-1", ErrorCode.NONE]);
  settle(table);
  expect(table.logStart).toBe(2);
});
