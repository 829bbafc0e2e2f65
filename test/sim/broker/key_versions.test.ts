// How a leader finds a key's last record for a conditional write (ADR 237), and misplaced keys (ADR 280).

import { expect, spyOn, test } from "bun:test";
import { gzipSync } from "node:zlib";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { Codec } from "../../../src/contracts/log/batch_summary.ts";
import { keyIndexConfig, keyPartitionerConfig } from "../../../src/contracts/operations/keys.ts";
import { batchHeaderBytes, replaceRecords } from "../../../src/wire/batch.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { digestOfKey } from "../../../src/wire/record_keys.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import type { ScriptedCluster, ScriptedNode } from "../scripted.ts";
import { Table } from "./compaction_fixture.ts";
import { createTopic, produceBatch, produceRequest } from "./data_requests.ts";
import {
  failReads,
  fill,
  keyed,
  partitionsOf,
  runsOf,
  smallRuns,
  uncompacted,
  writeIf,
} from "./key_fixture.ts";
import { ask } from "./share_requests.ts";
import { begin, leaderOf, startCluster } from "./transaction_requests.ts";

const conflict = ErrorCode.OFFSET_OUT_OF_RANGE;
const unindexed = { ...uncompacted, [keyIndexConfig]: "false" };
const key = Buffer.from("a");

function batchOf({ wall }: ScriptedCluster, keys: readonly (Uint8Array | null)[]): Uint8Array {
  return buildBatch(keys.map((each) => ({ key: each, value: key, timestamp: Math.floor(wall) })));
}

test.each([true, false])(
  "key versions: a compressed record is a conflict (its listener found the keys: %p)",
  (hasDigests) => {
    const { cluster, leader } = new Table(unindexed);
    expect(writeIf(cluster, "a", 0)).toBe(ErrorCode.NONE);
    produceBatch(leader, batchOf(cluster, [null]));
    const plain = batchOf(cluster, [key]);
    const batch = replaceRecords(plain, gzipSync(plain.subarray(batchHeaderBytes)), Codec.gzip);
    // A scripted node has no listener, which would validate the compressed records.
    const partitions = partitionsOf(cluster);
    const append = partitions.append.bind(partitions);
    spyOn(partitions, "append").mockImplementationOnce((at, _, ...rest) =>
      append(at, batch, ...rest),
    );
    const call = leader.send("Produce", 9, produceRequest(plain));
    const keyDigests = new Map([[0, Float64Array.of(digestOfKey(key))]]);
    if (hasDigests) Object.assign(call, { keyDigests });
    leader.runUntilIdle();
    expect(leader.responseTo<ProduceResponse>(call)?.topics[0]?.partitions[0]?.errorCode).toBe(0);
    const reads = spyOn(partitionsOf(cluster).reads, "readOne");
    expect([writeIf(cluster, "a", 1), writeIf(cluster, "a", 3)]).toEqual([conflict, 0]);
    expect(reads.mock.calls.length === 0).toBe(hasDigests);
  },
);

test("key versions: a version of another partition is a conflict", () => {
  const { cluster } = new Table(uncompacted);
  expect([writeIf(cluster, "a", 0, 1), writeIf(cluster, "a", 0)]).toEqual([conflict, 0]);
});

test("key versions: a scan adapts its window to sparse and dense parts of the log", () => {
  const { cluster, leader } = new Table(unindexed, 1, smallRuns);
  fill(cluster, 100, 1000);
  produceBatch(leader, batchOf(cluster, new Array(124).fill(null)));
  const reads = spyOn(partitionsOf(cluster).reads, "readOne");
  expect(writeIf(cluster, "k99", 99)).toBe(conflict);
  expect(reads.mock.calls.length).toBeLessThan(8);
  expect([writeIf(cluster, "k3", 3), writeIf(cluster, "k3", 4)]).toEqual([conflict, 0]);
  produceBatch(leader, batchOf(cluster, new Array(124).fill(null)));
  leader.powerCut();
  expect([writeIf(cluster, "k4", 4), writeIf(cluster, "k4", 5)]).toEqual([conflict, 0]);
});

test("key versions: a hit in a compacted range counts only once its record has been read", () => {
  const table = new Table(keyed, 1, smallRuns);
  const { cluster, leader } = table;
  fill(cluster, 40, 1000);
  table.wait(3000);
  expect([runsOf(cluster)[0]?.start, table.prefix.end]).toEqual([0, 40]);
  const failing = failReads(cluster, 5);
  expect(writeIf(cluster, "k3", 4)).toBeUndefined();
  expect(leader.logs.map(({ event }) => event)).toContain("key-scan-failed");
  failing.mockRestore();
  expect([writeIf(cluster, "k3", 3), writeIf(cluster, "k3", 4)]).toEqual([conflict, 0]);
});

test("key versions: idle lookups and tables return their memory", () => {
  const table = new Table(uncompacted, 1, smallRuns);
  const { state } = table.leader.node.broker.budgets;
  fill(table.cluster, 20);
  const before = state.used;
  expect(writeIf(table.cluster, "k3", 3)).toBe(conflict);
  const withLookup = state.used;
  table.wait(12_000);
  const withTable = state.used;
  table.cluster.tick(10 * 60_000, 10_000);
  expect(withTable).toBeLessThan(withLookup);
  // The index keeps its empty tail.
  expect(state.used).toBeWithin(before, withTable);
});

/** Writes a record of the key to a partition in which it does not belong. Returns that partition. */
function misplace(cluster: ScriptedCluster, name = "t", count = 3): number {
  const index = (partitionOfKey(key, count) + 1) % count;
  produceBatch(leaderOf(cluster, name, index), batchOf(cluster, [key]), { name, index });
  return index;
}

function startKeying(node: ScriptedNode, resourceName = "t") {
  const configs = [{ name: keyPartitionerConfig, configOperation: 0, value: "murmur2" }];
  const resources = [{ resourceType: 2, resourceName, configs }];
  const response = begin(node, "IncrementalAlterConfigs", 1, { resources });
  return () => response().responses[0]?.errorCode;
}

test("key placement: a record from before the topic grew is not misplaced", () => {
  const cluster = startCluster();
  const index = partitionOfKey(key, 3);
  produceBatch(cluster.node(1), batchOf(cluster, [key]), { index });
  const count = [4, 5, 6, 7].find((each) => partitionOfKey(key, each) !== index) ?? 0;
  const topics = [{ name: "t", count, assignments: null }];
  expect(ask(cluster.node(1), "CreatePartitions", { topics }).results[0]?.errorCode).toBe(0);
  expect(startKeying(cluster.node(1))()).toBe(ErrorCode.NONE);
});

test("key placement: a partition that cannot be opened is left out", () => {
  const cluster = startCluster();
  misplace(cluster);
  using _closed = spyOn(partitionsOf(cluster), "whenOpen").mockImplementation((_, then) =>
    then(ErrorCode.NOT_LEADER_OR_FOLLOWER),
  );
  expect(startKeying(cluster.node(1))()).toBe(ErrorCode.NONE);
});

test("key placement: a topic can be deleted while its partitions are examined", () => {
  const cluster = startCluster();
  const node = cluster.node(1);
  cluster.createTopic("wide", 33);
  produceBatch(node, batchOf(cluster, [null]), { name: "wide" });
  node.heldReads = [];
  const result = startKeying(node, "wide");
  node.runUntilIdle();
  ask(node, "DeleteTopics", { topics: [{ name: "wide" }] });
  node.releaseReads();
  expect(result()).toBe(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
});

test("key placement: health names at most ten topics", () => {
  const cluster = startCluster();
  for (let i = 0; i < 11; i += 1) {
    createTopic(cluster.node(1), `t${i}`, 2, [{ name: keyPartitionerConfig, value: "murmur2" }]);
    misplace(cluster, `t${i}`, 2);
  }
  expect(partitionsOf(cluster).keyPlacement.problems()).toHaveLength(10);
});
