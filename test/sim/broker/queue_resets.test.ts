// What a reset or a deletion does to a queue's jobs, and what its preview says (ADR 267).

import { expect, test } from "bun:test";
import { checkNoJobRuns } from "../../../src/admin/share_groups.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { Random } from "../../../src/base/random.ts";
import { QueueConfig } from "../../../src/contracts/log/share.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import type { Request } from "../../compat/differential/session.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { record } from "./data_requests.ts";
import {
  ask,
  configure,
  coordinatorOf,
  declare,
  enqueue,
  holdMessages,
  otherPartition,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";

const keys = Array.from({ length: 40 }, (_, i) => `k${i}`)
  .filter((key) => partitionOfKey(Buffer.from(key), 3) === 0)
  .slice(0, 5);

function start(order: string): ScriptedCluster {
  const cluster = startQueue({});
  const configs = { [QueueConfig.order]: order, [QueueConfig.backoffMs]: "600000" };
  const groupConfigs = Object.entries(configs).map(([name, value]) => ({ name, value }));
  expect(declare(cluster, { groupConfigs }).errorCode).toBe(ErrorCode.NONE);
  return cluster;
}

function preview(cluster: ScriptedCluster, request: Request<"DescribeShareProgress">) {
  const { effects } = ask(coordinatorOf(cluster), "DescribeShareProgress", {
    groupId: "g",
    ...request,
  });
  return effects?.find(({ partition }) => partition === 0) ?? expect.unreachable();
}

function previewAt(cluster: ScriptedCluster, offset: number) {
  return preview(cluster, { resets: [{ topic: "t", partition: 0, offset }] });
}

function reset(cluster: ScriptedCluster, startOffset: number, skipsAhead: boolean): void {
  const topics = [{ topicName: "t", partitions: [{ partitionIndex: 0, startOffset, skipsAhead }] }];
  const response = ask(coordinatorOf(cluster), "AlterShareGroupOffsets", { groupId: "g", topics });
  expect(response.errorCode).toBe(ErrorCode.NONE);
}

/** Fetches once, and returns the offset and the delivery count of each job. */
function receive(worker: Worker, maxRecords: number): [offset: number, count: number][] {
  const ranges = worker.fetch({ maxRecords }).responses[0]?.partitions[0]?.acquiredRecords ?? [];
  return ranges.flatMap(({ firstOffset, lastOffset, deliveryCount }) =>
    Array.from({ length: lastOffset + 1 - firstOffset }, (_, i): [number, number] => [
      firstOffset + i,
      deliveryCount,
    ]),
  );
}

/** Ends the backoffs, and accepts every job that is left. Returns the delivery count by offset. */
function drain(cluster: ScriptedCluster): Map<number, number> {
  ask(coordinatorOf(cluster), "RetryShareRecords", { groupId: "g", topic: null });
  const worker = new Worker(cluster, "drain");
  const ran = new Map<number, number>();
  for (let jobs = receive(worker, 50); jobs.length > 0; jobs = receive(worker, 50))
    for (const [offset, count] of jobs) {
      expect([ran.has(offset), worker.settle(offset, offset)]).toEqual([false, ErrorCode.NONE]);
      ran.set(offset, count);
    }
  return ran;
}

test.each(["none", "key"])(
  "resets: the preview counts what then happens, and skipping changes no later job (order %s)",
  (order) => {
    const cluster = start(order);
    const random = new Random([1, 2, 3, 4], 0);
    for (let round = 0, base = 0; round < 24; round += 1, base += 16) {
      const jobs = Array.from({ length: 16 }, () =>
        record("job", undefined, keys[random.below(6)] ?? null),
      );
      enqueue(cluster, buildBatch(jobs));
      /** The deliveries that each unfinished job has had. */
      const unfinished = new Map(jobs.map((_, i) => [base + i, 0]));
      const worker = new Worker(cluster, `w${round}`);
      for (let i = 0; i < 3; i += 1)
        for (const [offset] of receive(worker, 4)) {
          const fails = random.below(3) === 0;
          expect(worker.settle(offset, offset, fails ? "release" : "accept")).toBe(ErrorCode.NONE);
          if (fails) unfinished.set(offset, 1);
          else unfinished.delete(offset);
        }
      const before = progressOf(cluster)?.startOffset ?? -1;
      const target = base + random.below(17);
      const later = [...unfinished].filter(([offset]) => offset >= target);
      const effect = previewAt(cluster, target);
      reset(cluster, target, target > before);
      if (target <= before) {
        const ran = drain(cluster);
        expect([ran.size, effect.repeated]).toEqual([base + 16 - target, ran.size - later.length]);
        continue;
      }
      const skipped = unfinished.size - later.length;
      if (effect.isUpperBound) expect(effect.skipped).toBeGreaterThanOrEqual(skipped);
      else expect(effect.skipped).toBe(skipped);
      if (order === "none") expect(progressOf(cluster)?.lag).toBe(later.length);
      // The client repeats a request whose response it has lost.
      reset(cluster, target, true);
      expect(drain(cluster)).toEqual(new Map(later.map(([offset, count]) => [offset, count + 1])));
      expect(progressOf(cluster)).toMatchObject({ lag: 0, deleted: 0 });
    }
  },
);

test("resets: skipping keeps a later job's backoff, and works in a partition that no worker has read", () => {
  const cluster = start("none");
  enqueue(cluster, 6);
  expect(previewAt(cluster, 1)).toMatchObject({ repeated: 0, skipped: 1 });
  reset(cluster, 1, true);
  const worker = new Worker(cluster, "w");
  expect([worker.take(4), worker.settle(1, 2, "release"), worker.settle(3, 4)]).toEqual([
    "1-4",
    0,
    0,
  ]);
  reset(cluster, 2, true);
  expect(new Worker(cluster, "next").take()).toBe("5-5");
  expect(progressOf(cluster)).toMatchObject({ startOffset: 2, retried: 1 });
});

test("resets: the preview of a deletion follows where the group starts again", () => {
  const cluster = start("none");
  enqueue(cluster, 5);
  const worker = new Worker(cluster, "w");
  expect([worker.take(3), worker.settle(0, 0, "release"), worker.settle(1, 2)]).toEqual([
    "0-2",
    0,
    0,
  ]);
  const deletion = () => preview(cluster, { previewsDeletion: true });
  expect(deletion()).toMatchObject({ repeated: 2, skipped: 0, isUpperBound: false });
  configure(cluster, { [QueueConfig.offsetReset]: "latest" });
  expect(deletion()).toMatchObject({ repeated: 2, skipped: 3, isUpperBound: true });
});

test("resets: a leader that does not respond may have a running job", () => {
  const cluster = startQueue({}, 3);
  declare(cluster);
  const index = otherPartition(cluster);
  enqueue(cluster, 1, index);
  const worker = new Worker(cluster, "a", index);
  const errorOf = (code: number, _: string, message: string | null) => Error(`${code} ${message}`);
  const check = (): void => {
    const { partitions } = ask(coordinatorOf(cluster), "DescribeShareProgress", { groupId: "g" });
    checkNoJobRuns({ errorOf }, "g", partitions);
  };
  expect(worker.take()).toBe("0-0");
  expect(check).toThrow(`${ErrorCode.NON_EMPTY_GROUP} the workers of group g hold 1 job`);
  const messages = holdMessages(worker.node);
  expect(check).toThrow(`${ErrorCode.LEADER_NOT_AVAILABLE} the leader of t/${index}`);
  messages.stop();
  expect(worker.settle(0, 0)).toBe(ErrorCode.NONE);
  expect(check).not.toThrow();
});
