// Writes and reads by key in a scripted cluster, for the tests of the key index.

import { expect, spyOn } from "bun:test";
import { noBytes, viewOf } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { keyPartitionerConfig } from "../../../src/contracts/operations/keys.ts";
import { portionSizes } from "../../../src/limits/portions.ts";
import { batchEndOffset, batchesOf } from "../../../src/wire/batch.ts";
import { digestOfKey } from "../../../src/wire/record_keys.ts";
import { buildBatch, readBatch, type StoredRecord } from "../../../src/wire/records.ts";
import { type ScriptedCluster, ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import { slot } from "./compaction_fixture.ts";
import { fetchRequest, produceBatch, produceRequest } from "./data_requests.ts";
import { begin, leaderOf } from "./transaction_requests.ts";

export const keyed = { [keyPartitionerConfig]: "murmur2" };
export const uncompacted = {
  ...keyed,
  "cleanup.policy": "delete",
  "retention.ms": "604800000",
  "segment.ms": "604800000",
};
const portions = { sizes: { ...portionSizes, offsetsPerRun: 10, keysPerWindow: 4 } };
export const smallRuns: ScriptedOptions = {
  createNode: (cluster, machine, settings) =>
    new ScriptedNode(cluster, machine, { ...settings, portions }),
};

/** Writes batches of five records, in which offset `n` has the key `k${n % keyCount}`. */
export function fill(cluster: ScriptedCluster, count: number, keyCount = 50): void {
  const leader = leaderOf(cluster, "t");
  const first = leader.node.broker.partitions.endOf(slot);
  for (let base: number = first; base < first + count; base += 5) {
    const records = [0, 1, 2, 3, 4].map((i) => {
      const key = Buffer.from(`k${(base + i) % keyCount}`);
      return { key, value: key, timestamp: Math.floor(cluster.wall) };
    });
    expect(produceBatch(leader, buildBatch(records))?.errorCode).toBe(ErrorCode.NONE);
    cluster.tick(50, 50);
  }
  cluster.tick(1000, 50);
}

/** Returns the offsets of the keys' records, and what their reads have cost. */
export function read(cluster: ScriptedCluster, names: string, options = {}) {
  const keys = names.split(" ").map((key) => Buffer.from(key));
  const found = {
    offsets: [] as number[],
    fetches: 0,
    skippedBytes: 0,
    keyStarts: [] as readonly number[],
  };
  for (let next: number = cluster.image.logStartOf(slot), end: number = Infinity; next < end;) {
    expect((found.fetches += 1)).toBeLessThan(100);
    const request = fetchRequest(next, { keys, isolationLevel: 1, maxWaitMs: 500, ...options });
    const { responses, skippedBytes, keyStarts } = begin(
      leaderOf(cluster, "t"),
      "Fetch",
      12,
      request as never,
    )();
    const result = responses[0]?.partitions[0];
    expect([result?.errorCode, result?.abortedTransactions]).toEqual([ErrorCode.NONE, []]);
    for (const batch of batchesOf(result?.records ?? new Uint8Array(0))) {
      for (const { offset } of readBatch(batch) as StoredRecord[])
        if (offset >= next) found.offsets.push(offset);
      next = batchEndOffset(viewOf(batch), 0);
    }
    end = result?.lastStableOffset ?? 0;
    found.skippedBytes += skippedBytes;
    if (keyStarts.length > 0) found.keyStarts = keyStarts;
  }
  return found;
}

/** Returns the error code of a write that depends on this position. */
export function writeIf(
  cluster: ScriptedCluster,
  name: string,
  position: number,
  partition = 0,
): number | undefined {
  const key = Buffer.from(name);
  const id = { topicId: cluster.image.topicByName("t")?.id, partition, leaderEpoch: 1 };
  const conditions = [
    { entry: 0, batchIndex: 0, version: { ...id, position, keyDigest: digestOfKey(key) } },
  ];
  const request = {
    ...produceRequest(buildBatch([{ key, value: key, timestamp: 1 }])),
    conditions,
  };
  for (let i = 0; i < 100; i += 1, cluster.tick(50, 50)) {
    const code = begin(leaderOf(cluster, "t"), "Produce", 9, request as never)().topics[0]
      ?.partitions[0]?.errorCode;
    if (code !== ErrorCode.OFFSET_NOT_AVAILABLE) return code;
  }
  return undefined;
}

export const runsOf = ({ image }: ScriptedCluster) => image.keyIndexOf(slot).runs;
export const partitionsOf = (cluster: ScriptedCluster) =>
  leaderOf(cluster, "t").node.broker.partitions;
export const runFilesOf = ({ machine }: ScriptedNode) =>
  [...machine.drive.chunks.files].filter(([name]) => name.endsWith(".run"));
/** A scan of one batch skips about this much. */
export const batchBytes = 150;

/** The leader's reads below this offset fail until the result is restored. */
export function failReads(cluster: ScriptedCluster, below = Infinity) {
  const { reads } = partitionsOf(cluster);
  const readLog = reads.read.bind(reads);
  return spyOn(reads, "read").mockImplementation((parts, bytesMax, done, client) =>
    parts.every(({ offset }) => offset >= below)
      ? readLog(parts, bytesMax, done, client)
      : done(
          parts.map(({ offset }) => ({ status: "failed", records: noBytes, nextOffset: offset })),
        ),
  );
}
