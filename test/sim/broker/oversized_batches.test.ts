// A stored batch that exceeds the `responses` pool fails only its own partition, and is never skipped.

import { expect, spyOn, test } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { mirrorSourceConfig } from "../../../src/contracts/operations/mirror.ts";
import { batchHeaderBytes, replaceRecords } from "../../../src/wire/batch.ts";
import { convertBatches } from "../../../src/wire/mirrored_batches.ts";
import { ScriptedCluster, type ScriptedNode } from "../scripted.ts";
import {
  baseOffsets,
  batchOf,
  createTopic,
  fetchRequest,
  produceBatch,
  withTopic,
} from "./data_requests.ts";
import { acquiredIn, enqueue, startQueue, Worker } from "./share_requests.ts";

const poolBytes = 400_000;
const large = () => batchOf(["x".repeat(poolBytes)]);

/** Fetches partitions 0 and 1. Returns a function that gives their error codes and batches. */
function startFetch(node: ScriptedNode, offsets: readonly number[], maxWaitMs = 0, version = 12) {
  const request = fetchRequest(0, { maxBytes: 1000, maxWaitMs });
  const [topic] = request.topics;
  const partitions = offsets.map((fetchOffset, partition) => ({
    ...topic?.partitions[0],
    partition,
    fetchOffset,
    partitionMaxBytes: 1,
  }));
  const body = { ...request, topics: [{ ...topic, partitions }] };
  const call = { ...node.createCall("Fetch", version, body, 1), isKafkaConnection: true };
  node.step({ kind: "request", call });
  node.runUntilIdle();
  return () =>
    node
      .responseTo<FetchResponse>(call)
      ?.responses[0]?.partitions.map(({ errorCode, records }) => [errorCode, baseOffsets(records)]);
}

test("fetch: a batch that exceeds the response pool fails its partition, and is reported", () => {
  const node = withTopic();
  for (const batch of [batchOf(["a"]), large(), batchOf(["b"])]) produceBatch(node, batch);
  produceBatch(node, batchOf(["c"]), { index: 1 });
  const { budgets, health, partitions } = node.node.broker;
  budgets.responses.capacity = poolBytes;
  const failed = [ErrorCode.UNKNOWN_SERVER_ERROR, []];
  expect(startFetch(node, [1, 0])()?.[0]).toEqual(failed);
  expect(startFetch(node, [1, 0])()).toEqual([failed, [0, [0]]]);
  expect([0, 2].map((at) => startFetch(node, [at])())).toEqual([[[0, [0]]], [[0, [2]]]]);
  // A client that retries at once neither spins nor makes the node read the batch again.
  const read = spyOn(partitions.reads, "readRecords");
  const waiting = startFetch(node, [1, 1], 500);
  expect(waiting()).toBeUndefined();
  node.tick(600);
  expect([waiting(), read.mock.calls.length]).toEqual([[failed, [0, []]], 0]);
  expect(node.logs.filter(({ event }) => event === "batch-exceeds-memory")).toHaveLength(1);
  expect([...health.reasons()]).toMatchObject([
    {
      code: "batch-exceeds-memory",
      severity: "unavailable",
      message: expect.stringMatching(/t\/0 at offset 1 .* 4000\d\d bytes .*server.memory_limit/),
    },
  ]);
  node.tick(16_000);
  expect([...health.reasons()]).toEqual([]);
});

test("fetch: a client that advances only by records does not spin before such a batch", () => {
  const node = new ScriptedCluster(1).node(1);
  createTopic(node, "t", 1, [{ name: mirrorSourceConfig, value: "cluster/topic" }]);
  // The first batch also covers offsets 1 to 4, as after compaction.
  const second = batchOf(["x".repeat(poolBytes)], { baseOffset: 5 });
  const dense = batchOf(["a"]);
  const first = replaceRecords(dense, dense.subarray(batchHeaderBytes), 0, { lastOffsetDelta: 4 });
  const records = Buffer.concat([first, second]);
  for (const batch of convertBatches({ records, abortedTransactions: null }, 0).batches)
    produceBatch(node, batch);
  const { budgets, health } = node.node.broker;
  budgets.responses.capacity = poolBytes;
  const kafkajsVersion = 11;
  const waiting = startFetch(node, [1], 500, kafkajsVersion);
  expect(waiting()).toBeUndefined();
  node.tick(600);
  expect(waiting()).toEqual([[0, [0]]]);
  expect([...health.reasons()]).toMatchObject([{ message: expect.stringContaining("offset 5") }]);
  expect(startFetch(node, [1], 500)()).toEqual([[0, [0]]]);
});

test("share fetch: a batch that exceeds the response pool is not acquired", () => {
  const cluster = startQueue();
  enqueue(cluster, large());
  enqueue(cluster, 1, 1);
  const worker = new Worker(cluster, "a");
  const { responses } = worker.node.node.broker.budgets;
  const { capacity } = responses;
  responses.capacity = poolBytes;
  for (let i = 0; i < 2; i += 1)
    expect(worker.fetch().responses[0]?.partitions).toMatchObject([
      {
        errorCode: ErrorCode.UNKNOWN_SERVER_ERROR,
        errorMessage: expect.stringMatching(/offset 0 .*server.memory_limit/),
        acquiredRecords: [],
      },
    ]);
  expect(acquiredIn(worker.fetch({ topics: worker.topics([], [0, 1]) }))).toBe("0-0");
  responses.capacity = capacity;
  cluster.tick(16_000, 1000);
  expect(worker.take()).toBe("0-0");
});
