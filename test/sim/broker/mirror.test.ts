// Mirrored topics on in-memory nodes: what they accept, and how batches that span gaps are served.

import { expect, spyOn, test } from "bun:test";
import { elementAt, viewOf } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { batchRecordsMax, mirroredEndMax } from "../../../src/limits/limits.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { mirrorSourceConfig } from "../../../src/contracts/operations/mirror.ts";
import { batchHeaderBytes, stampCrc } from "../../../src/wire/batch.ts";
import { buildGap, buildMarkedGap, convertBatches } from "../../../src/wire/mirrored_batches.ts";
import { type BatchOptions, readBatch } from "../../../src/wire/records.ts";
import { ScriptedCluster, type ScriptedOptions } from "../scripted.ts";
import {
  baseOffsets,
  batchOf,
  createTopic,
  fetchPartition,
  fetchRequest,
  listOffset,
  produceBatch,
} from "./data_requests.ts";
import { begin, leaderOf, slotOf, TestProducer } from "./transaction_requests.ts";

function start(nodes = 1, configs: Record<string, string> = {}, options: ScriptedOptions = {}) {
  const kafka = { "transaction.state.log.num.partitions": "1" };
  const cluster = new ScriptedCluster(nodes, { kafka, ...options });
  const all = Object.entries({ [mirrorSourceConfig]: "cluster/topic", ...configs });
  createTopic(
    cluster.node(1),
    "t",
    1,
    all.map(([name, value]) => ({ name, value })),
  );
  return cluster;
}

/** The batches that bring a copy from `position` to a record at offset `at`. */
function mirrored(position: number, at: number, options: BatchOptions = {}, timestamp?: number) {
  const records = batchOf([`${at}`], { baseOffset: at, ...options }, timestamp);
  return convertBatches({ records, abortedTransactions: null }, position).batches;
}

/** A batch whose only record is at offset 0, as after compaction in the source. */
function spanning(end: number): Uint8Array {
  const batch = batchOf(["a"]);
  viewOf(batch).setInt32(23, end - 1);
  stampCrc(batch, viewOf(batch), 0);
  return batch;
}

function append(cluster: ScriptedCluster, batches: readonly Uint8Array[]): number[] {
  const topics = [{ name: "t", partitions: batches.map((records) => ({ index: 0, records })) }];
  const response = begin(leaderOf(cluster, "t"), "Produce", 9, {
    acks: -1,
    timeoutMs: 5000,
    topics,
  })();
  return response.topics.flatMap(({ partitions }) => partitions.map(({ errorCode }) => errorCode));
}

function setSource(cluster: ScriptedCluster, value: string | null) {
  const configs = [{ name: mirrorSourceConfig, configOperation: Number(value === null), value }];
  const resources = [{ resourceType: 2, resourceName: "t", configs }];
  return begin(cluster.node(1), "IncrementalAlterConfigs", 1, { resources })().responses[0]
    ?.errorCode;
}

test("mirror: a batch is appended only at its own offset", () => {
  const cluster = start();
  expect(append(cluster, mirrored(0, 5))).toEqual([0, 0]);
  for (const position of [0, 5, 7])
    expect(append(cluster, mirrored(position, 9))).toEqual(
      [1, 1].fill(ErrorCode.OFFSET_OUT_OF_RANGE),
    );
  expect(append(cluster, mirrored(6, 9))).toEqual([0, 0]);
  expect(baseOffsets(fetchPartition(cluster.node(1), 0)?.records)).toEqual([0, 5, 6, 9]);
  expect(cluster.node(1).node.broker.topicCounts.total.producedRecords).toBe(2);
});

test("mirror: a batch has no more records than any other, because the cleaner maps them at once", () => {
  const cluster = start();
  const batches = mirrored(0, 0);
  for (const [count, code] of [
    [batchRecordsMax + 1, ErrorCode.INVALID_RECORD],
    [batchRecordsMax, ErrorCode.NONE],
  ] as const) {
    for (const batch of batches) {
      viewOf(batch).setInt32(23, count - 1); // The last offset delta.
      viewOf(batch).setInt32(57, count);
      stampCrc(batch, viewOf(batch), 0);
    }
    expect(append(cluster, batches)).toEqual([code]);
  }
});

test("mirror: a batch cannot end above 2^52, which leaves offsets for markers and dead letters", () => {
  const cluster = start();
  const codes = [mirroredEndMax - 1, mirroredEndMax].flatMap((at) =>
    append(cluster, mirrored(at, at)),
  );
  expect(codes).toEqual([ErrorCode.OFFSET_OUT_OF_RANGE, ErrorCode.INVALID_RECORD]);
});

test("mirror: a batch that waits for its partition is rejected after the promotion", () => {
  const cluster = start();
  append(cluster, mirrored(0, 0));
  const node = cluster.node(1);
  const { partitions } = node.node.broker;
  const { producers } = partitions;
  spyOn(producers, "isReady").mockReturnValueOnce(false);
  const waits = spyOn(producers, "whenReady").mockImplementationOnce(() => {});
  const topics = [
    { name: "t", partitions: mirrored(1, 1).map((records) => ({ index: 0, records })) },
  ];
  const poll = begin(node, "Produce", 9, { acks: -1, timeoutMs: 5000, topics });
  expect(setSource(cluster, null)).toBe(ErrorCode.NONE);
  spyOn(partitions, "tick").mockImplementationOnce(() => waits.mock.calls[0]?.[2](ErrorCode.NONE));
  expect(poll().topics[0]?.partitions[0]?.errorCode).toBe(ErrorCode.POLICY_VIOLATION);
});

test("mirror: producers are rejected until the promotion, and the mirror after it", () => {
  const cluster = start();
  append(cluster, mirrored(0, 5));
  expect(produceBatch(cluster.node(1), batchOf(["v"]))?.errorCode).toBe(ErrorCode.POLICY_VIOLATION);
  expect(setSource(cluster, "other/topic")).toBe(ErrorCode.INVALID_CONFIG);
  expect(setSource(cluster, null)).toBe(ErrorCode.NONE);
  expect(append(cluster, mirrored(6, 6))).toEqual([ErrorCode.POLICY_VIOLATION]);
  expect(produceBatch(cluster.node(1), batchOf(["v"]))).toMatchObject({
    errorCode: 0,
    baseOffset: 6,
  });
  expect(setSource(cluster, "cluster/topic")).toBe(ErrorCode.INVALID_CONFIG);
});

test("mirror: a transaction that has added the partition leaves no marker in it", () => {
  const cluster = start();
  begin(cluster.node(1), "FindCoordinator", 3, { keyType: 1 })();
  const producer = new TestProducer(cluster, 1);
  expect(producer.produce()).toBe(ErrorCode.POLICY_VIOLATION);
  expect(producer.end("abort")).toBe(ErrorCode.NONE);
  cluster.tick(500);
  expect(producer.init()).toBe(ErrorCode.NONE);
  expect(append(cluster, mirrored(0, 0))).toEqual([0]);
});

test("mirror: kafka-go gets no marker, because it would return it as a record", () => {
  const cluster = start();
  append(cluster, [...buildMarkedGap(0, 3, 5), ...mirrored(3, 3)]);
  const request = fetchRequest(2, { maxBytes: 1, sessionEpoch: -1 });
  const [kafkaGo, other] = [10, 12].map((version) =>
    baseOffsets(
      begin(cluster.node(1), "Fetch", version, request)().responses[0]?.partitions[0]?.records,
    ),
  );
  expect([kafkaGo, other]).toEqual([[3], [2]]);
});

test("mirror: appending requires ClusterAction, not only permissions on the topic", () => {
  const authorization = { mode: "on", superUsers: [], allowsUnprotected: true } as const;
  const cluster = start(1, {}, { authorization });
  const acl = {
    resourceType: "Topic",
    resourceName: "t",
    patternType: "Literal",
    principal: "User:*",
    host: "*",
    permission: "Allow",
  } as const;
  const onCluster = { ...acl, resourceType: "Cluster", resourceName: "kafka-cluster" } as const;
  cluster.commit({
    kind: "create-acls",
    acls: [
      { ...acl, operation: "All" },
      { ...onCluster, operation: "Alter" },
    ],
  });
  expect(append(cluster, mirrored(0, 0))).toEqual([ErrorCode.CLUSTER_AUTHORIZATION_FAILED]);
  cluster.commit({ kind: "create-acls", acls: [{ ...onCluster, operation: "ClusterAction" }] });
  expect(append(cluster, mirrored(0, 0))).toEqual([0]);
});

test.each<[string, (view: DataView) => void]>([
  ["a producer ID", (view) => view.setInt32(43, 0)],
  ["the control flag", (view) => view.setUint16(21, Attribute.control)],
  ["no offsets", (view) => view.setInt32(23, -1)],
  ["2^31 offsets", (view) => view.setInt32(23, 2 ** 31 - 1)],
  ["more records than offsets", (view) => view.setInt32(57, 2)],
  ["an unsafe timestamp", (view) => view.setInt32(35, 2 ** 30)],
])("mirror: a batch with %s is rejected", (_, change) => {
  const batches = mirrored(0, 0);
  for (const batch of batches) {
    change(viewOf(batch));
    stampCrc(batch, viewOf(batch), 0);
  }
  expect(append(start(), batches)).toEqual([ErrorCode.INVALID_RECORD]);
});

test("mirror: the topic's limits and clock do not apply, and retention waits for the promotion", () => {
  const cluster = start(1, {
    "message.timestamp.type": "LogAppendTime",
    "max.message.bytes": "10",
    "retention.ms": "1000",
  });
  const batches = [
    ...mirrored(0, 3, { attributes: Attribute.logAppendTime }, 77),
    ...buildGap(4, 9),
  ];
  expect(append(cluster, batches)).toEqual([0, 0, 0]);
  const node = cluster.node(1);
  expect(readBatch(fetchPartition(node, 3)?.records ?? new Uint8Array())).toMatchObject([
    { offset: 3, timestamp: 77 },
  ]);
  for (const timestamp of [0, -3])
    expect(listOffset(node, timestamp)).toMatchObject({ offset: 3, timestamp: 77 });
  expect(cluster.image.topicByName("t")?.retentionMs).toBe(-1);
  setSource(cluster, null);
  expect(cluster.image.topicByName("t")?.retentionMs).toBe(1000);
});

test("mirror: a fetch of one byte gets past any number of empty batches", () => {
  const cluster = start();
  append(cluster, Array.from({ length: 1000 }, (_, at) => buildGap(at, at + 1)).flat());
  append(cluster, [...mirrored(1000, 1000), ...buildGap(1001, 1005)]);
  const fetchAt = (offset: number) =>
    baseOffsets(fetchPartition(cluster.node(1), offset, { maxBytes: 1 })?.records);
  expect(fetchAt(0)).toContain(1000);
  expect(fetchAt(1001)).toEqual([1001]);
  // No two empty batches are adjacent in a response.
  expect(baseOffsets(fetchPartition(cluster.node(1), 0)?.records)).toEqual([999, 1000, 1001]);
});

/** A fetch in which the batch of topic "u" leaves room for one empty batch of "t" per read. */
function slowFetch(emptyCount: number) {
  const cluster = start();
  const node = cluster.node(1);
  append(cluster, Array.from({ length: emptyCount }, (_, at) => buildGap(at, at + 1)).flat());
  append(cluster, mirrored(emptyCount, emptyCount));
  createTopic(node, "u", 1);
  const records = batchOf(["a"]);
  const topics = [{ name: "u", partitions: [{ index: 0, records }] }];
  begin(node, "Produce", 9, { acks: -1, timeoutMs: 5000, topics })();
  const request = fetchRequest(0, { maxBytes: records.byteLength + batchHeaderBytes });
  const both = [...fetchRequest(0, { name: "u" }).topics, ...request.topics];
  return { cluster, node, request: { ...request, topics: both } };
}

test("mirror: the stack does not grow with the reads that a fetch needs for its empty batches", () => {
  const { node, request } = slowFetch(200);
  const { reads } = node.node.broker.partitions;
  const readRecords = reads.readRecords.bind(reads);
  const { stackTraceLimit } = Error;
  let depth = Infinity;
  reads.readRecords = (parts, bytesMax, done, client) => {
    const measure: typeof done = (outcomes) => {
      Error.stackTraceLimit = 1000;
      depth = new Error().stack?.split("\n").length ?? Infinity;
      Error.stackTraceLimit = stackTraceLimit;
      done(outcomes);
    };
    readRecords(parts, bytesMax, measure, client);
  };
  const read = spyOn(reads, "read");
  begin(node, "Fetch", 12, request)();
  expect(read.mock.calls.length).toBeGreaterThan(200);
  expect(depth).toBeLessThan(100);
});

test("mirror: a fetch stops reading past empty batches once one of its topics is deleted", () => {
  const { cluster, node, request } = slowFetch(200);
  const { reads } = node.node.broker.partitions;
  const readRecords = spyOn(reads, "readRecords");
  begin(node, "Fetch", 12, request)();
  const [parts, , , client] = elementAt(readRecords.mock.calls, 0);
  const topics = [...cluster.image.topics()].filter(({ name }) => name === "u").map(({ id }) => id);
  cluster.commit({ kind: "delete-topics", topics });
  const read = spyOn(reads, "read");
  spyOn(reads, "tick").mockImplementationOnce(() => reads.readRecords(parts, 99, () => {}, client));
  cluster.tick(100);
  expect(read).toHaveBeenCalledTimes(1);
});

test("mirror: a fetch after the last record of a batch also returns the next batch", () => {
  const cluster = start();
  const records = Buffer.concat([spanning(5), batchOf(["b"], { baseOffset: 5 })]);
  append(cluster, convertBatches({ records, abortedTransactions: null }, 0).batches);
  const fetchAt = (offset: number) =>
    baseOffsets(fetchPartition(cluster.node(1), offset, { maxBytes: 1 })?.records);
  expect([fetchAt(0), fetchAt(1)]).toEqual([[0], [0, 5]]);
});

test.each([
  ["has room", 1e6, [0, 5]],
  ["has room for less than the batch", 10, [0, 5]],
  ["has no room", 0, [0]],
])(
  "mirror: a batch that waits for the next one is charged (the owner %s)",
  (_, capacity, bases) => {
    const cluster = start();
    const first = spanning(5);
    const records = Buffer.concat([first, batchOf(["b"], { baseOffset: 5 })]);
    append(cluster, convertBatches({ records, abortedTransactions: null }, 0).batches);
    const node = cluster.node(1);
    const { responses, state } = node.node.broker.budgets;
    [responses.capacity, state.capacity] = [capacity, 0];
    const charges: number[] = [];
    const read = node.read.bind(node);
    node.read = (...args) => {
      charges.push(responses.used);
      read(...args);
    };
    expect(baseOffsets(fetchPartition(node, 1, { maxBytes: 1 })?.records)).toEqual(bases);
    expect(charges).toEqual([0, first.byteLength].slice(0, bases.length));
    expect(responses.used).toBe(0);
  },
);

test.each([
  ["kafka-go", 10, -1, { bases: [], waits: [true, true] }],
  ["kafkajs", 11, -1, { bases: [5], waits: [true, true] }],
  ["Java 2.1", 10, 0, { bases: [5], waits: [false, false] }],
  ["franz-go", 12, -1, { bases: [5], waits: [false, false] }],
])(
  "mirror: unused offsets at the end neither rewind a client nor make it spin (%s)",
  (_, version, sessionEpoch, expected) => {
    const cluster = start();
    const records = spanning(5);
    append(cluster, convertBatches({ records, abortedTransactions: null }, 0).batches);
    append(cluster, buildGap(5, 9));
    const fetchAt = (offset: number) => {
      const request = fetchRequest(offset, { maxWaitMs: 500, sessionEpoch });
      const finish = begin(cluster.node(1), "Fetch", version, request);
      const waits = cluster.node(1).node.broker.fetches.parkedCount > 0;
      return { waits, bases: baseOffsets(finish().responses[0]?.partitions[0]?.records) };
    };
    expect(fetchAt(0)).toEqual({ waits: false, bases: [0, 5] });
    const inBatch = fetchAt(1);
    const inGap = fetchAt(5);
    expect(inBatch.bases).toEqual([0, 5]);
    expect({ bases: inGap.bases, waits: [inBatch.waits, inGap.waits] }).toEqual(expected);
  },
);

test.each([...copysetStrategies])(
  "mirror: a replaced disk is repaired across a gap of 2^34 offsets (%s)",
  (strategy) => {
    const cluster = start(3, {}, { strategy });
    expect(new Set(append(cluster, mirrored(0, 2 ** 34)))).toEqual(new Set([0]));
    const id = (leaderOf(cluster, "t").settings.nodeId % 3) + 1;
    const node = cluster.restart(id, { losesDisk: true });
    cluster.tick(3000);
    expect(cluster.image.nodeOf(node.settings.nodeId)?.isLimbo).toBe(false);
    expect(cluster.image.gaps.of(slotOf(cluster, "t"))).toEqual([]);
    expect(
      [...node.machine.drive.log.streams.values()].flatMap(({ batches }) => batches),
    ).toHaveLength(10);
    const { responses } = begin(
      leaderOf(cluster, "t"),
      "Fetch",
      12,
      fetchRequest(0, { maxBytes: 1 }),
    )();
    expect(baseOffsets(responses[0]?.partitions[0]?.records)).toContain(2 ** 34);
  },
);
