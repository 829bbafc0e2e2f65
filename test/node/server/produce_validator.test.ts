// Ordering, fairness and budgets of the validator, with real workers and a real metadata image.

import { heapStats } from "bun:jsc";
import { beforeEach, expect, spyOn, test } from "bun:test";
import { availableParallelism } from "node:os";
import { zstdCompressSync } from "node:zlib";
import embedded from "#native" with { type: "file" };
import { BatchSummary, Codec } from "../../../src/contracts/log/batch_summary.ts";
import { viewOf } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId, partitionIndex } from "../../../src/base/ids.ts";
import { inlineBatchBytesMax } from "../../../src/limits/limits.ts";
import { createBudgets, planMemory } from "../../../src/limits/memory_plan.ts";
import type { Call } from "../../../src/contracts/host/node_contract.ts";
import { frameWithSchemaId } from "../../../src/contracts/log/schema_frame.ts";
import { MetadataFixture } from "../../../src/core/metadata/fixture.ts";
import { library } from "../../../src/storage/storage.ts";
import { batchHeaderBytes, replaceRecords, stampCrc } from "../../../src/wire/batch.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { runOnWorker } from "../../../src/server/validation/task_scheduler.ts";
import {
  ProduceValidator,
  type ValidatorHost,
} from "../../../src/server/validation/produce_validator.ts";

library(embedded);
const metadata = new MetadataFixture({}, 1, { memory: planMemory(512e6) });
metadata.create("plain", 3);
metadata.create("checked", 1, { "confluent.value.schema.validation": "true" });
metadata.create("converted", 60, { "compression.type": "uncompressed" });
metadata.create("unlimited", 1, {
  "compression.type": "uncompressed",
  "max.message.bytes": "100000000",
});
metadata.create("compacted", 1, { "cleanup.policy": "compact" });

const nextTurn = () => new Promise((resolve) => setTimeout(resolve, 1));
const zstd = (batch: Uint8Array) =>
  replaceRecords(batch, zstdCompressSync(batch.subarray(batchHeaderBytes)), Codec.zstd);
const batchOf = (bytes: number) =>
  buildBatch([{ key: null, value: new Uint8Array(bytes), timestamp: 1 }]);
const small = zstd(batchOf(10));
const large = zstd(batchOf(2 * inlineBatchBytesMax));

const budgets = createBudgets({ memory: planMemory(512e6) });
budgets.workers.onRoom = () => queueMicrotask(() => budgets.workers.grantWaiting());
let submitted: Call[] = [];
let sentCount = 0;
const host: ValidatorHost = {
  broker: { image: metadata.image, wall: 1, budgets },
  submit: (call) => {
    submitted.push(call);
    call.conversions?.release();
  },
  whenWritable: (_owner, _connection, _bytes, submit) => submit(),
};
const validator = new ProduceValidator(host);

beforeEach(async () => {
  submitted = [];
  sentCount = 0;
  await nextTurn();
});

/** Sends `batch` to each of the partitions, then overwrites it as a socket read would. */
function send(
  indexes: readonly number[],
  batch: Uint8Array,
  name = "plain",
  principal = "User:a",
): void {
  const records = batch.slice();
  const partitions = indexes.map((index) => ({ index: partitionIndex(index), records }));
  const request = { topics: [{ name, topicId: noTopicId, partitions }] };
  validator.validate({ order: sentCount, principal, request } as never); // proof: the validator reads nothing else
  sentCount += 1;
  records.fill(0);
}

async function drain(): Promise<void> {
  while (submitted.length < sentCount) await nextTurn();
}

const order = () => submitted.map((call) => call.order);
const validationResults = () =>
  submitted.flatMap((call) => [...(call.validationResults?.values() ?? [])]);

test("validator: a large batch delays later requests for its partition and no others", async () => {
  send([0], large);
  send([0, 1], batchOf(10));
  send([1], small);
  send([2], small);
  expect(order()).toEqual([3]);
  await drain();
  expect(order()).toEqual([3, 0, 1, 2]);
  expect(validationResults()).toEqual([null, null, null]);
  send([0, 1], batchOf(10));
  expect(submitted).toHaveLength(5);
});

test("validator: batches for unknown partitions are not decompressed", () => {
  send([0], large, "missing");
  send([99], large);
  expect(validationResults()).toMatchObject(
    new Array(2).fill({ code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION }),
  );
});

test("validator: a batch that is skipped because of a config stays rejected if that changes", async () => {
  const unsafe = batchOf(10);
  const baseTimestampAt = 27;
  viewOf(unsafe).setBigInt64(baseTimestampAt, 2n ** 60n);
  stampCrc(unsafe, viewOf(unsafe), 0);
  send([0], large, "checked");
  send([0], unsafe, "checked");
  send([0], batchOf(2_000_000), "checked");
  expect(submitted).toEqual([]);
  await drain();
  // Without a result, the broker would apply only the configs that the topic has by then.
  expect(validationResults().slice(1)).toMatchObject([
    { code: ErrorCode.INVALID_TIMESTAMP },
    { code: ErrorCode.MESSAGE_TOO_LARGE },
  ]);
});

test("validator: a deferred batch is rejected if its topic is created again", async () => {
  metadata.create("replaced", 1);
  send([0], large, "replaced");
  const id = metadata.image.topicByName("replaced")?.id ?? noTopicId;
  metadata.run({ kind: "delete-topics", topics: [id] });
  // The batch was validated without this topic's need for keys.
  metadata.create("replaced", 1, { "cleanup.policy": "compact" });
  await drain();
  expect(validationResults()).toMatchObject([{ code: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION }]);
});

test("validator: many medium batches do not all run in one event loop turn", async () => {
  send(new Array(20).fill(0), zstd(batchOf(inlineBatchBytesMax / 2)));
  await Promise.resolve();
  expect(submitted).toEqual([]);
  await drain();
  expect(validationResults()).toEqual(new Array(20).fill(null));
});

test("validator: a request stops at its budget, and others take turns with it", async () => {
  send(new Array(1000).fill(0), zstd(batchOf(4 * inlineBatchBytesMax)));
  send([1], large);
  await drain();
  expect(order()).toEqual([1, 0]);
  expect(validationResults().filter((result) => result === null)).toHaveLength(1 + 256);
  expect(validationResults().at(-1)?.code).toBe(ErrorCode.MESSAGE_TOO_LARGE);
}, 120_000);

test("validator: an owner's backlog does not delay the batch of another owner", async () => {
  const task = { kind: "page", batch: large, from: 0, countMax: 1, bytesMax: 1 } as const;
  const finished: string[] = [];
  const run = (owner: string) => runOnWorker(task, owner).then(() => finished.push(owner));
  await Promise.all([...Array.from({ length: 40 }, () => run("busy")), run("other")]);
  expect(finished.indexOf("other")).toBeLessThan(30);
});

test("validator: deferred requests count against the memory limit until submitted", async () => {
  send([0], large);
  send(new Array(128).fill(0), batchOf(budgets.requests.capacity / 128));
  expect(budgets.requests.heldBy("User:a")).toBeGreaterThan(budgets.requests.capacity);
  send([1], large);
  await drain();
  expect(order()).toEqual([0, 1, 2]);
  expect(budgets.requests.used).toBe(0);
});

test("validator: the invalid records of a compressed batch are all listed", () => {
  const valid = { key: new Uint8Array(1), value: null, timestamp: 1 };
  send(
    [0],
    zstd(buildBatch([valid, { ...valid, key: null }, valid, { ...valid, timestamp: 1e12 }])),
    "compacted",
  );
  expect(validationResults()).toMatchObject([
    { code: ErrorCode.INVALID_TIMESTAMP, recordErrors: [{ batchIndex: 1 }, { batchIndex: 3 }] },
  ]);
});

test("validator: a deferred request keeps no received bytes", async () => {
  const received = new Uint8Array(100);
  const unknown = Array.from({ length: 50_000 }, (_, index) => ({ index, records: received }));
  const topics = [
    { name: "plain", topicId: noTopicId, partitions: [{ index: 0, records: large.slice() }] },
    { name: "missing", topicId: noTopicId, partitions: unknown },
  ];
  validator.validate({ principal: "User:a", request: { topics } } as never);
  sentCount += 1;
  expect(unknown.some(({ records }) => records === received)).toBe(false);
  await drain();
  expect(budgets.requests.used).toBe(0);
  send([0], batchOf(10));
  expect(submitted.at(-1)?.summaries.byteLength).toBeLessThan(1e6);
});

test("validator: the records of a denied or misaddressed batch are not read", () => {
  const corrupt = batchOf(10).fill(0xff, batchHeaderBytes);
  const errors = () => submitted.at(-1)?.summaries[BatchSummary.errors];
  send([0], corrupt);
  expect(errors()).not.toBe(0);
  send([99], corrupt);
  expect(errors()).toBe(0);
  using isAllowed = spyOn(metadata.image.authorizer, "isAllowed");
  isAllowed.mockReturnValue(false);
  send([0], corrupt);
  expect(errors()).toBe(0);
  expect(validationResults().at(-1)?.code).toBe(ErrorCode.TOPIC_AUTHORIZATION_FAILED);
});

test("validator: one owner leaves a worker for the others, if there are several", async () => {
  const started: string[] = [];
  const run = (owner: string) => {
    const task = { kind: "page", batch: large, from: 0, countMax: 1, bytesMax: 1 } as const;
    // The pool copies a task when it starts it.
    const get = () => (started.push(owner), 0);
    return runOnWorker(Object.defineProperty(task, "from", { get }), owner);
  };
  const all = [...Array.from({ length: 8 }, () => run("busy")), run("other")];
  expect(started.includes("other")).toBe(availableParallelism() > 1);
  await Promise.all(all);
});

test("validator: a large batch does not delay another owner on its partition", async () => {
  send([0], large);
  send([0], small, "plain", "User:b");
  expect(order()).toEqual([1]);
  await drain();
});

test("validator: schema IDs are collected over several turns, not kept, and checked once", async () => {
  const records = Array.from({ length: 1000 }, (_, id) => ({
    key: null,
    value: frameWithSchemaId(id, new Uint8Array(0)),
    timestamp: 1,
  }));
  let readCount = 0;
  validator.schemas = {
    cached: () => undefined,
    current: async () => ((readCount += 1), { isRegistered: (_, id) => id !== 999 }),
  };
  using tryInline = spyOn(validator, "tryInline");
  send(new Array(400).fill(0), buildBatch(records), "checked");
  expect(tryInline.mock.results.at(-1)?.value).toBeNull();
  expect(budgets.requests.used).toBeLessThan(6e6);
  await drain();
  expect(validationResults()).toMatchObject(
    new Array(400).fill({ recordErrors: [{ batchIndex: 999 }] }),
  );
  expect([readCount, budgets.requests.used]).toEqual([1, 0]);
});

test("validator: a conversion that is too large names the limit that it exceeds", async () => {
  send([0], zstd(batchOf(2_000_000)), "converted");
  send([0], zstd(batchOf(4_000_000)), "unlimited");
  send(new Array<number>(8).fill(0), zstd(batchOf(3_000_000)), "unlimited");
  await drain();
  const messages = validationResults().map((each) => each?.message ?? "");
  expect(messages[0]).toMatch(/larger than max.message.bytes/);
  expect(messages[1]).toMatch(/whatever max.message.bytes is.*at least 576MiB/);
  expect(messages.at(-1)).toMatch(/request is larger than server.memory_limit allows/);
});

test("validator: small requests that grow in conversion wait for room", async () => {
  const { workers } = budgets;
  let peak = 0;
  workers.onRoom = () =>
    queueMicrotask(() => {
      workers.grantWaiting();
      peak = Math.max(peak, workers.used);
    });
  const batch = zstd(batchOf(1_000_000));
  for (let index = 0; index < 60; index += 1) send([index, index], batch, "converted");
  await drain();
  expect(validationResults()).toEqual(new Array(120).fill(null));
  expect(peak).toBeWithin(2_000_000, workers.capacity);
  expect(workers.used).toBe(0);
});

test("validator: requests that pass a waiting one leave no memory behind", async () => {
  const { promise: held, resolve } = Promise.withResolvers<() => void>();
  using wait = spyOn(host, "whenWritable").mockImplementationOnce((_o, _c, _b, submit) =>
    resolve(submit),
  );
  send([0], large);
  const submitHeld = await held;
  wait.mockRestore();
  const bufferBytes = () => (Bun.gc(true), heapStats().extraMemorySize);
  const before = bufferBytes();
  const batch = zstd(batchOf(1_000_000));
  for (let i = 0; i < 50; i += 1) {
    [submitted, sentCount] = [[], 0];
    send([1], batch, "converted");
    await drain();
  }
  const growth = bufferBytes() - before;
  submitHeld();
  expect(growth).toBeLessThan(20e6);
});
