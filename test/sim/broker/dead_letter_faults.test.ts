// A job stays unfinished until its dead letter is committed, whatever fails in between.

import { expect, spyOn, test } from "bun:test";
import { noBytes } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { Attribute, Codec } from "../../../src/contracts/log/batch_summary.ts";
import { DeadLetterHeader, QueueConfig } from "../../../src/contracts/log/share.ts";
import { batchesOf, replaceRecords } from "../../../src/wire/batch.ts";
import { readBatch, type StoredRecord } from "../../../src/wire/records.ts";
import { remoteSettings } from "../parameters.ts";
import type { ScriptedCluster, ScriptedOptions } from "../scripted.ts";
import { forbidLoans } from "./compaction_fixture.ts";
import { deleteTopic } from "./coordinator_faults.ts";
import { batchOf, createTopic, fetchRequest } from "./data_requests.ts";
import { corruptRead, textOf } from "./job_requests.ts";
import { failProposals } from "./queue_fault_fixture.ts";
import {
  configure,
  coordinatorOf,
  declare,
  earliest,
  enqueue,
  enqueueUnchecked,
  holdMessages,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { begin, leaderOf, slotOf } from "./transaction_requests.ts";

const { NONE } = ErrorCode;
const copies = {
  ...earliest,
  [QueueConfig.deadLetterTopic]: "dlq.g",
  [QueueConfig.copiesRecords]: "true",
};

function createLetterTopic(cluster: ScriptedCluster): void {
  const configs = [{ name: QueueConfig.acceptsDeadLetters, value: "true" }];
  createTopic(cluster.node(1), "dlq.g", 1, configs);
}

function start(nodes = 1, options: ScriptedOptions = {}): ScriptedCluster {
  const cluster = startQueue(copies, nodes, options);
  createLetterTopic(cluster);
  return cluster;
}

/** Returns a worker that holds the only job of a partition. */
function holdJob(cluster: ScriptedCluster, index = 0, group = "g"): Worker {
  if (group === "g") enqueue(cluster, 1, index);
  const worker = new Worker(cluster, "a", index, group);
  expect(worker.take()).toBe("0-0");
  return worker;
}

function batchesIn(cluster: ScriptedCluster): Uint8Array[] {
  const request = fetchRequest(0, { name: "dlq.g" });
  const { responses } = begin(leaderOf(cluster, "dlq.g"), "Fetch", 12, request)();
  return [...batchesOf(responses[0]?.partitions[0]?.records ?? noBytes)];
}

/** The offset and the value of each job that has a dead letter, after the next retry. */
function lettersOf(cluster: ScriptedCluster): string[] {
  cluster.tick(2000, 100);
  return batchesIn(cluster)
    .flatMap((batch) => readBatch(batch) as StoredRecord[])
    .map(({ headers, value }) => {
      const offset = headers.find(({ key }) => key === DeadLetterHeader.offset)?.value;
      return `${textOf(offset)}: ${textOf(value)}`;
    });
}

function expectWaiting(cluster: ScriptedCluster, reason: string, index = 0): void {
  cluster.tick(100, 50);
  expect(progressOf(cluster, index)).toMatchObject({
    archiving: 1,
    deadLetterFailure: expect.stringContaining(reason),
  });
}

test("dead letters: one waits until its job can be read", () => {
  const cluster = start();
  const worker = holdJob(cluster);
  {
    using reads = spyOn(worker.node.node.broker.partitions.reads, "readOne");
    reads.mockImplementation(corruptRead);
    worker.settle(0, 0, "reject");
    expectWaiting(cluster, "offset 0 cannot be read");
  }
  expect(lettersOf(cluster)).toEqual(["0: job 0"]);
});

test("dead letters: one has no copy if compaction has removed its job", () => {
  const cluster = start(1, { kafka: { "log.cleaner.backoff.ms": "100" } });
  const worker = holdJob(cluster);
  enqueue(cluster, 1);
  const compacts = {
    "cleanup.policy": "compact",
    "segment.ms": "1",
    "min.cleanable.dirty.ratio": "0",
  };
  configure(cluster, compacts, 2, "t");
  worker.await(() => cluster.image.tailStartOf(slotOf(cluster, "t")) === 2 || undefined);
  worker.settle(0, 0, "reject");
  expect(lettersOf(cluster)).toEqual(["0: null"]);
});

test("dead letters: a batch that cannot be decompressed does not hold up the later ones", () => {
  const cluster = start();
  enqueueUnchecked(cluster, replaceRecords(batchOf(["job"]), new Uint8Array(20), Codec.gzip));
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "a");
  expect([worker.take(), worker.settle(0, 1, "reject")]).toEqual(["0-1", NONE]);
  expect(lettersOf(cluster)).toEqual(["0: null", "1: job 0"]);
});

test("dead letters: a large one is written before the next job is read", () => {
  const cluster = startQueue({});
  declare(cluster, { topicConfigs: [{ name: "max.message.bytes", value: "2000000" }] });
  enqueue(cluster, batchOf(["x".repeat(1_100_000)]));
  enqueue(cluster, 1);
  const worker = new Worker(cluster, "a");
  expect([worker.take(1), worker.take(1)]).toEqual(["0-0", "1-1"]);
  using reads = spyOn(worker.node.node.broker.partitions.reads, "readOne");
  worker.settle(0, 1, "reject");
  cluster.tick(200, 50);
  expect(reads.mock.calls.map(([{ offset }]) => Number(offset))).toEqual([0, 1]);
  expect(progressOf(cluster)).toMatchObject({ dead: 2, archiving: 0 });
});

test("dead letters: one waits for a topic that is deleted while its job is read", () => {
  const cluster = start();
  const worker = holdJob(cluster);
  worker.node.heldReads = [];
  worker.settle(0, 0, "reject");
  deleteTopic(cluster, "dlq.g");
  worker.node.releaseReads();
  expectWaiting(cluster, `did not commit them (error ${ErrorCode.UNKNOWN_TOPIC_OR_PARTITION})`);
  createLetterTopic(cluster);
  expect(lettersOf(cluster)).toEqual(["0: job 0"]);
});

test("dead letters: one waits for memory to replicate it, and gets the topic's kind of timestamp", () => {
  const cluster = start();
  configure(cluster, { "message.timestamp.type": "LogAppendTime" }, 2, "dlq.g");
  const worker = holdJob(cluster);
  worker.node.heldReads = [];
  worker.settle(0, 0, "reject");
  {
    using pool = spyOn(worker.node.node.broker.budgets.replication, "isExhausted");
    pool.mockReturnValue(true);
    worker.node.releaseReads();
  }
  expectWaiting(cluster, `error ${ErrorCode.NOT_ENOUGH_REPLICAS}`);
  expect(lettersOf(cluster)).toEqual(["0: job 0"]);
  expect((batchesIn(cluster)[0]?.[22] ?? 0) & Attribute.logAppendTime).not.toBe(0);
});

/** The job's leader is the coordinator, and another node leads the dead-letter topic. */
function startApart() {
  const cluster = start(3);
  while (leaderOf(cluster, "dlq.g") === coordinatorOf(cluster)) {
    deleteTopic(cluster, "dlq.g");
    cluster.createTopic("spare", 1);
    createLetterTopic(cluster);
  }
  const index = [0, 1, 2].findIndex((i) => leaderOf(cluster, "t", i) === coordinatorOf(cluster));
  return { cluster, index, worker: holdJob(cluster, index), target: leaderOf(cluster, "dlq.g") };
}

test("dead letters: one is repeated if the response of its topic's leader is lost", () => {
  const { cluster, index, worker, target } = startApart();
  const messages = holdMessages(target);
  worker.settle(0, 0, "reject");
  cluster.tick(5200, 100);
  messages.stop();
  expectWaiting(cluster, `error ${ErrorCode.REQUEST_TIMED_OUT}`, index);
  expect(new Set(lettersOf(cluster))).toEqual(new Set(["0: job 0"]));
  expect(progressOf(cluster, index)).toMatchObject({ dead: 1, archiving: 0 });
});

test("dead letters: one that a deposed leader has not committed goes to the next leader", () => {
  const { cluster, index, worker, target } = startApart();
  const { id } = target.machine;
  const transmit = spyOn(target, "transmit").mockImplementation(() => {});
  worker.settle(0, 0, "reject");
  cluster.fence(id);
  transmit.mockRestore();
  expect(progressOf(cluster, index)).toMatchObject({ archiving: 1 });
  expect(lettersOf(cluster)).toEqual(["0: job 0"]);
  expect(progressOf(cluster, index)).toMatchObject({ dead: 1, archiving: 0 });
});

test("dead letters: those of a tiered topic wait until their own topic is tiered", () => {
  const cluster = start(1, { remote: remoteSettings });
  configure(cluster, { "remote.storage.enable": "true" }, 2, "t");
  const worker = holdJob(cluster);
  {
    using _failing = failProposals(worker.node, /remote\.storage\.enable/);
    worker.settle(0, 0, "reject");
    expectWaiting(cluster, "remote.storage.enable of topic dlq.g cannot be set");
  }
  expect(lettersOf(cluster)).toEqual(["0: job 0"]);
  expect(cluster.image.topicByName("dlq.g")?.configs.isTiered).toBe(true);
});

test("dead letters: the writes that wait for memory end with their topic", () => {
  const cluster = start();
  configure(cluster, copies, 32, "other");
  const first = holdJob(cluster);
  const second = holdJob(cluster, 0, "other");
  const { background } = first.node.node.broker.budgets;
  const { used } = background;
  forbidLoans(background);
  background.capacity = used + 4_000_000;
  first.node.heldReads = [];
  for (const worker of [first, second]) worker.settle(0, 0, "reject");
  expect(first.node.heldReads).toHaveLength(1);
  deleteTopic(cluster);
  first.node.releaseReads();
  expect([lettersOf(cluster), background.used]).toEqual([[], used]);
});
