// Appends, reads, digests and truncation of replica batches on a real store, including restarts.

import { afterAll, afterEach, beforeEach, expect, spyOn, test } from "bun:test";
import { mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import {
  leaderEpoch,
  type LeaderEpoch,
  offset,
  type Offset,
  partitionIndex,
  type Slot,
  slot as slotOf,
  type LogPosition,
  type TopicId,
} from "../../../base/ids.ts";
import { peerRequestMsMax } from "../../../limits/limits.ts";
import { Directory, resolveLibrary, Status } from "../../../storage/storage.ts";
import { buildBatch } from "../../../wire/records.ts";
import type { BatchOutcome } from "../../../contracts/log/replica_batch.ts";
import type { Input } from "../../../contracts/host/node_contract.ts";
import type { ReplicaStore } from "./replica_store.ts";
import { Disk } from "./disk.ts";

const folder = mkdtempSync(join(tmpdir(), "pyralog-replicas-"));
const slot = 0 as Slot; // proof: the test assigns the slots
const topic = "AAAAAAAAAAAAAAAAAAAABQ" as TopicId; // proof: 22 characters of base64url
const e1 = leaderEpoch(1);
const e2 = leaderEpoch(2);
const e3 = leaderEpoch(3);

interface Digest {
  readonly digest: readonly number[];
  readonly isConclusive: boolean;
  readonly isFailed: boolean;
}

let directory: Directory;
let disk: Disk;
let replicas: ReplicaStore;
let durable = 0;
let stored: unknown;
let testCount = 0;
const digests = new Map<number, Digest>();
const outcomes = new Map<number, BatchOutcome>();
let onInput: (input: Input) => void = () => {};
let onProgress: () => void = () => {};
let request = 0;
let isCorruptionExpected = false;

function start(): void {
  const library = resolveLibrary(folder);
  if (library.kind !== "found") throw new Error(library.tried.join("\n"));
  const opened = Directory.open(library.path, join(folder, `${testCount}`), {
    segmentBytes: 1024 * 1024,
    spareSegmentsMax: 8,
    ringBytes: 1024 * 1024,
    indexInterval: 4096,
    enableMmap: false,
    io: "auto",
    flushIntervalMs: 10,
    retentionCheckMs: 300_000,
    scrubBytesPerSecond: 0,
    scrubIntervalMs: 0,
    mergeBytesPerSecond: 0,
  });
  if (!(opened instanceof Directory)) throw new Error(opened.reason);
  directory = opened;
  disk = new Disk(directory.log);
  ({ replicas } = disk);
  disk.attach({
    input: (input) => {
      onInput(input);
      if (input.kind === "appended") ({ durable } = input);
      if (input.kind === "opened") stored = input.partition;
      if (input.kind === "batch-read") outcomes.set(input.request, input.outcome);
      if (input.kind !== "digest-read") return;
      const { digest, isConclusive } = input.outcome;
      digests.set(input.request, {
        digest: [...(digest ?? [])],
        isConclusive,
        isFailed: digest === null,
        ...(input.outcome.hasReadError && { hasReadError: true }),
      });
      onProgress();
    },
    onWritableChange: () => {},
    isStepping: () => true,
    onProgress: () => onProgress(),
    onFailure: (number) => {
      throw new Error(`the disk failed: ${number}`);
    },
    onCorruption: () => {
      if (!isCorruptionExpected) throw new Error("unexpected corruption");
    },
  });
  disk.open(slot, topic, partitionIndex(0));
}

function restart(): void {
  directory.close(false);
  start();
}

beforeEach(() => {
  testCount += 1;
  isCorruptionExpected = false;
  start();
});

afterEach(() => directory.close(true));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

async function until(condition: () => boolean): Promise<void> {
  await new Promise<void>((resolve) => {
    onProgress = () => {
      if (condition()) resolve();
    };
    onProgress();
  });
}

function batchOf(text: string, count: number): Uint8Array {
  const value = new TextEncoder().encode(text);
  return buildBatch(Array.from({ length: count }, () => ({ key: null, value, timestamp: 5 })));
}

function checksumOf(batch: Uint8Array): number {
  return new DataView(batch.buffer, batch.byteOffset).getUint32(17);
}

function store(
  epoch: LeaderEpoch,
  base: number,
  count = 1,
  batch = batchOf(`${base}`, count),
): LogPosition {
  const at = offset(base);
  const position = replicas.append(slot, epoch, at, count, offset(0), true, batch);
  if (position === null) throw new Error("the store is full");
  return position;
}

async function digestOf(epoch: LeaderEpoch, from = 0, to = 1000, shift = 0): Promise<Digest> {
  request += 1;
  const id = request;
  replicas.readDigest(id, slot, epoch, offset(from), offset(to), "fsync", shift);
  await until(() => digests.has(id));
  return digests.get(id) ?? { digest: [], isConclusive: false, isFailed: false };
}

async function basesOf(epoch: LeaderEpoch): Promise<readonly number[]> {
  const { digest, isConclusive } = await digestOf(epoch);
  expect(isConclusive).toBe(true);
  return digest.filter((_, at) => at % 3 === 0);
}

async function awaitRead(submit: (id: number) => void): Promise<BatchOutcome | undefined> {
  request += 1;
  const id = request;
  submit(id);
  expect(outcomes.has(id)).toBe(false); // Results are never delivered synchronously.
  await until(() => outcomes.has(id));
  return outcomes.get(id);
}

async function read(epoch: LeaderEpoch, at: number): Promise<string> {
  const found = await awaitRead((id) => replicas.readBatch(id, slot, epoch, offset(at)));
  return found?.kind === "ok" ? `${found.replica.base}+${found.replica.count}` : `${found?.kind}`;
}

test("replica store: a duplicate append returns the original's log position", () => {
  const first = store(e1, 0);
  const second = store(e1, 1);
  expect(second).toBeGreaterThan(first);
  expect(store(e1, 1)).toBe(second);
  expect(store(e1, 0)).toBeLessThanOrEqual(second);
  expect(store(e1, 2)).toBeGreaterThan(second);
});

test("replica store: out-of-order batches are readable, and a digest lists them in order", async () => {
  store(e1, 0, 2);
  store(e1, 6, 3);
  const batch = batchOf("late", 2);
  const position = store(e1, 2, 2, batch);
  await until(() => durable >= position);
  expect(await basesOf(e1)).toEqual([0, 2, 6]);
  const { digest } = await digestOf(e1, 2, 6);
  expect(digest).toEqual([2, 2, checksumOf(batch)]);
  expect(await read(e1, 2)).toBe("2+2");
  expect(await read(e1, 7)).toBe("6+3");
  expect(await read(e1, 4)).toBe("absent");
  expect(await read(e1, 9)).toBe("absent");
  expect(await read(e2, 2)).toBe("absent");
});

test("replica store: a range read stops at a gap, and a read of the gap is absent", async () => {
  for (const base of [0, 1, 2, 5, 6]) store(e1, base);
  const run = (from: number) => (id: number) =>
    replicas.readBatches(id, slot, offset(from), offset(100), 10_000, "fetch");
  const first = await awaitRead(run(1));
  expect(first).toMatchObject({ kind: "ok", replica: { base: 1, count: 2 } });
  expect(await awaitRead(run(3))).toEqual({ kind: "absent" });
  expect(await awaitRead(run(5))).toMatchObject({ kind: "ok", replica: { base: 5, count: 2 } });
});

test("replica store: truncation survives a restart, and a later epoch reuses the offsets", async () => {
  for (const base of [0, 1, 2, 3]) store(e1, base);
  // The store has no batch of epoch 2.
  replicas.truncate(slot, e2, offset(2));
  const position = store(e3, 2);
  await until(() => durable >= position);
  for (const boot of [1, 2]) {
    expect(await basesOf(e1)).toEqual([0, 1]);
    expect(await basesOf(e3)).toEqual([2]);
    expect(await read(e1, 2)).toBe("absent");
    expect(await read(e3, 2)).toBe("2+1");
    if (boot === 1) restart();
    // Replication repeats the truncation after a restart.
    replicas.truncate(slot, e2, offset(2));
  }
  const run = await awaitRead((id) =>
    replicas.readBatches(id, slot, offset(0), offset(100), 10_000, "fetch"),
  );
  expect(run).toMatchObject({ kind: "ok", replica: { base: 0, count: 3 } });
});

test("replica store: an orphaned batch that spans the truncation offset stays hidden", async () => {
  store(e1, 0, 10);
  replicas.truncate(slot, e2, offset(5));
  disk.trim(slot, offset(5));
  const position = store(e3, 5, 2);
  await until(() => durable >= position);
  const run = (id: number): void =>
    replicas.readBatches(id, slot, offset(5), offset(100), 1000, "fetch");
  for (const boot of [1, 2]) {
    expect(await awaitRead(run)).toMatchObject({ kind: "ok", replica: { base: 5, count: 2 } });
    if (boot === 1) restart();
    replicas.truncate(slot, e2, offset(5));
  }
});

test("replica store: appends and reads fail while a truncation waits for disk space", async () => {
  for (const base of [0, 1, 2]) store(e1, base);
  const { log } = directory;
  const truncate = log.truncate.bind(log);
  log.truncate = () => false;
  replicas.truncate(slot, e1, offset(1));
  const batch = batchOf("next", 1);
  const append = (): LogPosition | null =>
    replicas.append(slot, e2, offset(1), 1, offset(0), true, batch);
  const run = (id: number): void =>
    replicas.readBatches(id, slot, offset(1), offset(9), 1000, "fetch");
  expect(append()).toBeNull();
  expect(await awaitRead(run)).toEqual({ kind: "failed" });
  log.truncate = truncate;
  disk.poll();
  expect(append()).not.toBeNull();
  expect(await awaitRead(run)).toMatchObject({ kind: "ok", replica: { base: 1, count: 1 } });
  expect(await read(e1, 1)).toBe("absent");
});

test("replica store: the highest fence, epoch and high watermark survive a restart", async () => {
  const batch = batchOf("known", 1);
  replicas.append(slot, e2, offset(7), 1, offset(5) as Offset, true, batch);
  const position = replicas.fence(slot, leaderEpoch(4));
  expect(position).not.toBeNull();
  await until(() => durable >= (position ?? 0));
  restart();
  const expected = {
    fence: 4,
    epoch: 2,
    highWatermark: 5,
    end: 8,
    isCorrupt: false,
    isIntact: true,
  };
  expect(stored).toMatchObject(expected);
});

test("replica store: a checkpoint stores the verified offset, and a truncation below it clears it", () => {
  const reopen = (): void => {
    directory.close(true);
    start();
  };
  for (const base of [0, 1, 2]) store(e1, base);
  reopen();
  const verified = { offset: 3, hash: 0xfffffffe };
  replicas.setVerified(slot, e1, verified);
  reopen();
  expect(stored).toMatchObject({ verified, highWatermark: 3 });
  replicas.setVerified(slot, e2, { ...verified, offset: 9 });
  replicas.truncate(slot, e1, offset(2));
  reopen();
  expect(stored).toMatchObject({ verified: { offset: 0 }, highWatermark: 3 });
});

test("replica store: known corruption is a gap in the ranges, and voids the verified offset", async () => {
  isCorruptionExpected = true;
  for (const [base, text] of ["first", "victim", "last"].entries())
    store(e1, base, 1, batchOf(text, 1));
  replicas.setVerified(slot, e1, { offset: 3, hash: 1 });
  directory.close(true);
  for (const path of new Bun.Glob(join(folder, `${testCount}`, "log", "*.seg")).scanSync())
    writeFileSync(path, readFileSync(path, "latin1").replace("victim", "broken"), "latin1");
  start();
  expect(await digestOf(e1, 0, 3, 53)).toMatchObject({ digest: [0, 3, 0], isConclusive: true });
  expect(await read(e1, 1)).toBe("corrupt");
  const withGap = { digest: [0, 1, 0, 2, 1, 0], isConclusive: false };
  expect(await digestOf(e1, 0, 3, 53)).toMatchObject(withGap);
  directory.close(true);
  start();
  expect(stored).toMatchObject({ verified: { offset: 0 }, isIntact: false });
  expect(await digestOf(e1, 0, 3, 53)).toMatchObject(withGap);
});

test("replica store: a digest that spans several pages is complete", async () => {
  const count = 50_000;
  const batch = batchOf("x", 1);
  for (let base = 0; base < count;) {
    const at = offset(base);
    const position = replicas.append(slot, e1, at, 1, at, true, batch);
    if (position !== null) base += 1;
    else await new Promise((resolve) => setImmediate(resolve));
  }
  const last = store(e1, count);
  await until(() => durable >= last);
  const { digest, isConclusive } = await digestOf(e1, 0, count + 1);
  expect(isConclusive).toBe(true);
  expect(digest.length).toBe((count + 1) * 3);
  for (let at = 0; at <= count; at += 1) if (digest[at * 3] !== at) throw new Error(`${at}`);
}, 60_000);

test("replica store: a digest reports that it omits the batches of an unreadable segment", async () => {
  const bases = [0, 1, 2, 3, 4, 5, 6, 7];
  for (const base of bases) {
    const batch = batchOf("x".repeat(200_000), 1);
    const append = () => replicas.append(slot, e1, offset(base), 1, offset(0), true, batch);
    let position = append();
    // The store has no room until it has prepared the next segment.
    for (; position === null; position = append()) await Bun.sleep(1);
    const end = position;
    await until(() => durable >= end);
  }
  directory.close(true);
  start();
  const log = join(folder, `${testCount}`, "log");
  const [oldest = ""] = [...new Bun.Glob("*.seg").scanSync(log)].sort();
  renameSync(join(log, oldest), join(folder, oldest));
  // Ranges need only the index, until a read has failed.
  expect(await digestOf(e1, 0, 8, 2)).toMatchObject({
    digest: [0, 4, 0, 4, 4, 0],
    isConclusive: true,
  });
  isCorruptionExpected = true;
  for (const shift of [0, 2]) {
    expect(await digestOf(e1, 0, 8, shift)).toMatchObject({
      isConclusive: false,
      hasReadError: true,
    });
  }
  renameSync(join(folder, oldest), join(log, oldest));
  expect(await basesOf(e1)).toEqual(bases);
});

/** Runs `enqueue` while no reader slot is free. Returns the submitted offsets, -1 for a digest. */
function submissionOrder(enqueue: (elapse: (ms: number) => void) => void): number[] {
  const order: number[] = [];
  let isBusy = true;
  let now = 0;
  const submit = (at: number): number => {
    if (isBusy) return Status.busy;
    order.push(at);
    return Status.ok;
  };
  directory.log.replicaReadAsync = (_id, _stream, _epoch, at) => submit(at);
  directory.log.digestAsync = () => submit(-1);
  const clock = spyOn(performance, "now").mockImplementation(() => now);
  try {
    enqueue((ms) => void (now += ms));
    isBusy = false;
    while (replicas.submitQueued());
  } finally {
    clock.mockRestore();
  }
  return order;
}

test("replica store: a seal, repair and other partitions do not wait for a backlog of fetches", () => {
  const other = slotOf(1);
  disk.open(other, topic, partitionIndex(1));
  const end = offset(1000);
  const order = submissionOrder(() => {
    for (let at = 0; at < 100; at += 1)
      replicas.readBatches(++request, slot, offset(at), end, 1, "fetch");
    replicas.readBatches(++request, other, offset(500), end, 1, "fetch");
    replicas.readDigest(++request, slot, e1, offset(0), end, "fsync", 0);
    replicas.readBatch(++request, slot, e1, offset(600));
    replicas.readBatches(++request, slot, offset(700), end, 1, "repair");
  });
  expect(order.slice(0, 6)).toEqual([-1, 0, 600, 500, 700, 1]);
  expect(order).toHaveLength(104);
});

test("replica store: only a fetch expires in the queue, and it is not reported absent", async () => {
  const expired = ++request;
  const order = submissionOrder((elapse) => {
    replicas.readBatches(expired, slot, offset(1), offset(9), 1, "fetch");
    replicas.readBatches(++request, slot, offset(2), offset(9), 1, "repair");
    elapse(peerRequestMsMax);
    replicas.readBatches(++request, slot, offset(3), offset(9), 1, "fetch");
    elapse(1);
  });
  expect(order).toEqual([2, 3]);
  await new Promise((resolve) => setImmediate(resolve));
  expect(outcomes.get(expired)).toEqual({ kind: "failed" });
});

test("replica store: queued requests for a deleted partition fail if another one has its stream id", async () => {
  const fill = async (target: Slot): Promise<void> => {
    const batch = batchOf("x".repeat(300_000), 1);
    for (let at = 0; at < 8; at += 1)
      while (replicas.append(target, e1, offset(at), 1, offset(0), false, batch) === null)
        await Bun.sleep(1);
  };
  await fill(slot);
  const results: unknown[] = [];
  onInput = (input) => {
    if (input.kind === "read-done") results.push(input.parts[0]?.status);
    else if (input.kind === "batch-read") results.push(input.outcome.kind);
    else if (input.kind === "digest-read") results.push(input.outcome.digest ?? "failed");
    else if (/looked-up|headers-read|snapshot-read/.test(input.kind) && "outcome" in input)
      results.push("status" in input.outcome && input.outcome.status);
  };
  const busy = (
    [
      "readAsync",
      "lookupAsync",
      "headersAsync",
      "producerSnapshotAsync",
      "replicaReadAsync",
      "digestAsync",
    ] as const
  ).map((name) => spyOn(directory.log, name).mockReturnValue(Status.busy));
  const from = offset(0);
  const limit = offset(1);
  disk.read(1, [{ slot, offset: from, limit, bytesMax: 1000 }], 1000);
  disk.lookup(2, { slot, by: "timestamp", value: 0, from, limit });
  disk.readHeaders(slot, from, limit);
  disk.readProducerSnapshot(slot);
  replicas.readBatch(3, slot, e1, from);
  replicas.readBatches(4, slot, from, limit, 1000, "fetch");
  replicas.readDigest(5, slot, e1, from, limit, "os", 0);

  // The store reuses an id once the segments with its batches and its deletion are gone.
  const filler = slotOf(1);
  const successor = slotOf(2);
  disk.open(filler, topic, partitionIndex(1));
  disk.remove(slot);
  await fill(filler);
  disk.trim(filler, offset(8));
  while (directory.log.stats()["streams_deleted"] !== 0) await Bun.sleep(10);
  disk.open(successor, topic, partitionIndex(2));
  expect(directory.log.listStreams(1).streams[0]).toMatchObject({ stream: 1, partition: 2 });
  replicas.append(successor, e1, from, 1, from, true, batchOf("secret", 1));

  for (const spy of busy) spy.mockRestore();
  disk.poll();
  while (results.length < 7) await Bun.sleep(1);
  onInput = () => {};
  expect(results).toEqual(new Array(7).fill("failed"));
}, 30_000);
