// Removal of orphaned partitions and per-partition size accounting, on a real store.

import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import {
  leaderEpoch,
  offset,
  type PartitionIndex,
  partitionIndex,
  slot,
  type TopicId,
  topicId,
} from "../../../base/ids.ts";
import type { Input } from "../../../contracts/host/node_contract.ts";
import {
  Directory,
  library as loadLibrary,
  resolveLibrary,
  Status,
} from "../../../storage/storage.ts";
import { buildBatch } from "../../../wire/records.ts";
import { Disk } from "./disk.ts";

const topics = [1, 2].map((n) => topicId(Buffer.alloc(16, n).toString("base64url")));
const [liveTopic, deletedTopic] = topics as [TopicId, TopicId]; // proof: two ids were just created
/** Enough that a sweep takes several steps. */
const partitionsPerTopic = 700;
const batch = new Uint8Array(
  buildBatch([{ timestamp: 1, key: null, value: new Uint8Array(500), headers: [] }]),
);

let path: string;
let library: string;

beforeAll(() => {
  path = mkdtempSync(join(tmpdir(), "pyralog-disk-"));
  const resolved = resolveLibrary(path);
  if (resolved.kind !== "found") throw new Error(resolved.tried.join("\n"));
  library = resolved.path;
});

afterAll(() => rmSync(path, { recursive: true }));

interface TestNode {
  readonly directory: Directory;
  readonly disk: Disk;
  readonly inputs: Input[];
}

function open(name: string): TestNode {
  const directory = Directory.open(library, join(path, name), {
    segmentBytes: 1024 * 1024,
    spareSegmentsMax: 8,
    ringBytes: 1024 * 1024,
    indexInterval: 4096,
    enableMmap: false,
    io: "auto",
    flushIntervalMs: 1000,
    retentionCheckMs: 10,
    scrubBytesPerSecond: 0,
    scrubIntervalMs: 0,
    mergeBytesPerSecond: 0,
  });
  if (!(directory instanceof Directory)) throw new Error(directory.reason);
  const disk = new Disk(directory.log);
  const inputs: Input[] = [];
  disk.attach({
    input: (input) => inputs.push(input),
    onWritableChange: () => {},
    isStepping: () => true,
    onProgress: () => {},
    onFailure: (number) => {
      throw new Error(`the disk failed: ${number}`);
    },
    onCorruption: () => {
      throw new Error("unexpected corruption");
    },
  });
  return { directory, disk, inputs };
}

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setImmediate(resolve));
}

function append({ disk }: TestNode, at: number, base: number): void {
  disk.replicas.append(slot(at), leaderEpoch(1), offset(base), 1, offset(base), true, batch);
}

const isOwned = (topic: TopicId, partition: PartitionIndex): boolean =>
  topic === liveTopic && partition < partitionsPerTopic;

function sweepAll({ disk, directory }: TestNode, streams: number): void {
  const steps = Math.ceil((2 * partitionsPerTopic) / 256);
  for (let step = 0; step < steps; step += 1) disk.sweep(isOwned);
  expect(directory.log.stats()["streams"]).toBe(streams);
}

test("disk: a multi-step sweep deletes exactly the orphaned partitions", async () => {
  let node = open("sweep");
  for (let index = 0; index < partitionsPerTopic; index += 1) {
    node.disk.open(slot(2 * index), liveTopic, partitionIndex(index));
    node.disk.open(slot(2 * index + 1), deletedTopic, partitionIndex(index));
  }
  append(node, 0, 0);
  append(node, 1, 0);
  // Simulates a crash between the topic's deletion and the removal of its data.
  node.directory.close(true);
  node = open("sweep");
  expect(node.directory.log.stats()["streams"]).toBe(2 * partitionsPerTopic);
  sweepAll(node, partitionsPerTopic);
  node.directory.close(true);
  node = open("sweep");
  sweepAll(node, partitionsPerTopic);
  node.disk.open(slot(0), liveTopic, partitionIndex(0));
  await until(() => node.inputs.some((input) => input.kind === "opened"));
  const opened = node.inputs.find((input) => input.kind === "opened");
  expect(opened?.kind === "opened" && opened.partition?.end).toBe(offset(1));
  // Removing a partition that was not opened since the restart triggers a sweep.
  node.disk.remove(slot(5));
  for (let step = 0; step < 10; step += 1) node.disk.sweep(() => false);
  expect(node.directory.log.stats()["streams"]).toBe(0);
  node.directory.close(true);
});

test("disk: deletions that a full disk cannot log free their batches, and end once it has space", async () => {
  let node = open("reserve");
  const count = 300;
  for (let index = 0; index < count; index += 1)
    node.disk.open(slot(index), deletedTopic, partitionIndex(index));
  append(node, 0, 0);
  append(node, count - 1, 0);
  node.directory.close(true);
  node = open("reserve");
  const full = spyOn(loadLibrary(library), "pyralog_stream_delete");
  full.mockReturnValue(Status.disk_full);
  try {
    for (let step = 0; step < 2; step += 1) node.disk.sweep(isOwned);
    for (const stream of [1, count])
      expect(node.directory.log.streamEntry(stream).logStart).toBeGreaterThan(0);
    node.directory.close(true);
    node = open("reserve");
    // The replica is assigned to this node again.
    expect(node.directory.log.openStream(deletedTopic, partitionIndex(0))).toBeNull();
    sweepAll(node, count);
  } finally {
    full.mockRestore();
  }
  const reopened = node.directory.log.openStream(deletedTopic, partitionIndex(0));
  expect(reopened).toMatchObject({ logStart: 0, end: 0 });
  sweepAll(node, 0);
  node.directory.close(true);
});

test("disk: a partition's size shrinks after a trim", async () => {
  const node = open("bytes");
  node.disk.open(slot(3), liveTopic, partitionIndex(0));
  for (let base = 0; base < 10; base += 1) append(node, 3, base);
  const bytes = node.disk.bytesOf(slot(3));
  expect(bytes).toBeGreaterThanOrEqual(10 * batch.byteLength);
  node.disk.trim(slot(3), offset(6));
  await until(() => node.disk.bytesOf(slot(3)) < bytes);
  expect(node.disk.bytesOf(slot(3))).toBe((bytes / 10) * 4);
  node.disk.trim(slot(3), offset(10));
  await until(() => node.disk.bytesOf(slot(3)) === 0);
  node.directory.close(true);
});

test("disk: a trim that fails for lack of space is retried", async () => {
  const node = open("trims");
  const { log } = node.directory;
  node.disk.open(slot(3), liveTopic, partitionIndex(0));
  append(node, 3, 0);
  log.trim = () => false;
  node.disk.trim(slot(3), offset(1));
  Reflect.deleteProperty(log, "trim");
  append(node, 3, 1);
  await until(() => log.openStream(liveTopic, partitionIndex(0))?.logStart === 1);
  node.directory.close(true);
});
