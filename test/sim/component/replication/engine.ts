// The Zig storage engine as a simulated node's store: real segments, segment indexes and recovery,
// on seeded in-memory files. The model store is updated alongside it. The checker inspects the
// model, and every engine response is compared with it.

import { dlopen } from "bun:ffi";
import type { ReplicaBatch, BatchOutcome } from "../../../../src/contracts/log/replica_batch.ts";
import type { Durability } from "../../../../src/contracts/log/epochs.ts";
import { type NodeId, offset, type Slot, type LogPosition } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import type { StoredStream } from "../../../../src/core/replication/member.ts";
import { digestStride } from "../../../../src/core/replication/messages.ts";
import { buildLibrary, libraryFlags } from "../../../../release/build/library.ts";
import { findZig } from "../../../../release/build/toolchain.ts";
import { Status } from "../../../../src/storage/abi.gen.ts";
import { ModelStore, digestOf, type Fence, type StoredBatch } from "./store.ts";

const symbols = {
  sim_disk_new: { args: ["u32", "u32"], returns: "void" },
  sim_disk_free: { args: ["u32"], returns: "void" },
  sim_start: { args: ["u32", "u32", "ptr"], returns: "i32" },
  sim_stop: { args: ["u32", "u32"], returns: "void" },
  sim_stream: { args: ["u32", "u32", "ptr"], returns: "i32" },
  sim_append: {
    args: ["u32", "u32", "u32", "f64", "u32", "f64", "u32", "u32", "ptr"],
    returns: "i32",
  },
  sim_apply: { args: ["u32", "u32", "u32", "u32", "f64", "ptr"], returns: "i32" },
  sim_corrupt: { args: ["u32", "f64"], returns: "u32" },
  sim_step: { args: ["u32", "ptr"], returns: "void" },
  sim_read: {
    args: ["u32", "u32", "u32", "f64", "f64", "u32", "ptr", "usize", "ptr"],
    returns: "i32",
  },
} as const;

export type Engine = ReturnType<typeof dlopen<typeof symbols>>["symbols"];

/** Loads the engine, compiling it first if its sources have changed. */
export async function buildEngine(): Promise<Engine> {
  const path = await buildLibrary(await findZig(), "nodes", libraryFlags("zig/nodes.zig"));
  return dlopen(path, symbols).symbols;
}

const fence = 0;
const drop = 1;
const trim = 2;
const remove = 3;
const singleBatch = 2;
/** Upper bound on the engine iterations needed to sync everything. */
const turnsMax = 10_000;
const batchBytes = 8;

const out = new Float64Array(8);
const page = new Uint8Array(new ArrayBuffer(20 * 1024));
const pageView = new DataView(page.buffer);
/** Maps a batch's CRC to the value that the batch was built from. */
const values = new Map<number, number>();

function fail(message: string): never {
  throw new Error(`the engine ${message}`);
}

/** The contents of a deleted partition, which can reappear until the deletion is durable. */
interface Removed {
  readonly slot: Slot;
  readonly logPosition: number;
  readonly batches: readonly StoredBatch[];
  readonly fences: readonly Fence[];
}

export class EngineStore extends ModelStore {
  readonly #engine: Engine;
  readonly #node: NodeId;
  readonly #durability: Durability;
  readonly #ioMode: number;
  #seed: number;
  #streams = new Map<Slot, number>();
  #tail = 0;
  #removed: Removed[] = [];
  /** The engine deduplicates only recent batches, so an old one can be stored twice. */
  readonly #storedTwice = new WeakSet<StoredBatch>();

  constructor(engine: Engine, node: NodeId, seed: number, durability: Durability, ioMode: number) {
    super();
    this.#ioMode = ioMode;
    this.#engine = engine;
    this.#node = node;
    this.#seed = seed;
    this.#durability = durability;
    this.#replace();
  }

  free(): void {
    this.#engine.sim_stop(this.#node, 0);
    this.#engine.sim_disk_free(this.#node);
  }

  #replace(): void {
    this.#seed = (this.#seed * 31 + 7) >>> 0;
    this.#engine.sim_disk_new(this.#node, this.#seed);
    this.#start();
  }

  #start(): void {
    const status = this.#engine.sim_start(this.#node, this.#ioMode, out);
    const [tail = 0, corruptRanges] = out;
    if (status !== Status.ok || corruptRanges !== 0)
      fail(
        `of node ${this.#node} failed to start: status ${status}, ${corruptRanges} corrupt ranges`,
      );
    this.#tail = tail;
    this.#streams.clear();
  }

  #streamOf(slot: Slot): number | null {
    const expected = this.#streams.get(slot);
    if (expected !== undefined) return expected;
    if (this.#engine.sim_stream(this.#node, slot, out) !== Status.ok) return null;
    const [stream = 0] = out;
    this.#streams.set(slot, stream);
    return stream;
  }

  override append(
    slot: Slot,
    epoch: number,
    highWatermark: number,
    entry: ReplicaBatch,
  ): LogPosition | null {
    const stream = this.#streamOf(slot);
    if (stream === null) return null;
    const { base, count, checksum, batch } = entry;
    const sync = this.#durability === "fsync" ? 1 : 0;
    const status = this.#engine.sim_append(
      ...([this.#node, stream, epoch, base, count, highWatermark, checksum, sync, out] as const),
    );
    if (status === Status.full) return null;
    if (status !== Status.ok) fail(`rejected a batch with status ${status}`);
    const [logPosition = 0, crc = 0] = out;
    values.set(crc, checksum);
    const isNew = logPosition > this.last;
    this.last = Math.max(this.last, logPosition);
    const existing = this.find(slot, epoch, base);
    if (existing === undefined || (existing.isCorrupt && isNew)) {
      const contents = { base, count, checksum, batch };
      this.put({
        slot,
        epoch,
        highWatermark,
        replica: contents,
        logPosition,
        isCorrupt: false,
        first: existing ?? null,
      });
    } else if (isNew) this.#storedTwice.add(existing);
    return logPosition as LogPosition; // proof: returned by the engine
  }

  override fence(slot: Slot, epoch: number): LogPosition | null {
    const logPosition = this.#change(fence, slot, epoch, 0);
    if (logPosition !== null) this.fences.push({ slot, epoch, logPosition });
    return logPosition as LogPosition | null; // proof: returned by the engine
  }

  #change(what: number, slot: Slot, epoch: number, at: number): number | null {
    const stream = this.#streamOf(slot);
    if (stream === null) return null;
    const status = this.#engine.sim_apply(this.#node, what, stream, epoch, at, out);
    if (status === Status.full) return null;
    if (status !== Status.ok) fail(`rejected change ${what} with status ${status}`);
    const [logPosition = 0] = out;
    this.last = Math.max(this.last, logPosition);
    return logPosition;
  }

  /** Retries until there is space. A production node blocks the partition in the meantime. */
  #changeWithRetry(what: number, slot: Slot, epoch: number, at: number): void {
    for (let turn = 0; this.#change(what, slot, epoch, at) === null; turn += 1) {
      if (turn === turnsMax) fail("never freed space");
      this.#engine.sim_step(this.#node, out);
    }
  }

  override drop(slot: Slot, epoch: number, from: number): void {
    this.#changeWithRetry(drop, slot, epoch, from);
    super.drop(slot, epoch, from);
  }

  override trim(slot: Slot, logStart: number): void {
    this.#changeWithRetry(trim, slot, 0, logStart);
    super.trim(slot, logStart);
  }

  override remove(slot: Slot): boolean {
    const logPosition = this.#change(remove, slot, 0, 0);
    if (logPosition === null) return false;
    this.#streams.delete(slot);
    const batches = [...this.batchesOf(slot).values()];
    const fences = this.fences.filter((fence) => fence.slot === slot);
    this.#removed.push({ slot, logPosition, batches, fences });
    return super.remove(slot);
  }

  override corrupt(entry: StoredBatch): boolean {
    if (this.#storedTwice.has(entry)) return false;
    return this.#engine.sim_corrupt(this.#node, entry.logPosition) === 1 && super.corrupt(entry);
  }

  override readDigest(
    slot: Slot,
    epoch: number,
    from: number,
    to: number,
    level: Durability,
  ): ReturnType<ModelStore["readDigest"]> {
    const stream = this.#streamOf(slot);
    const found: number[] = [];
    let isConclusive = stream !== null;
    for (let at = from; at < to && stream !== null;) {
      const status = this.#query(stream, epoch, at, to, level === "os" ? 1 : 0);
      const [next = 0, bytes = 0] = out;
      if (status !== Status.ok || next <= at) fail(`failed to compute a digest: status ${status}`);
      if (pageView.getFloat64(0, true) !== 1) isConclusive = false;
      for (let place = batchBytes; place < bytes; place += digestStride * 8) {
        const crc = pageView.getFloat64(place + 16, true);
        const value = values.get(crc) ?? fail("listed a batch that was never stored");
        found.push(pageView.getFloat64(place, true), pageView.getFloat64(place + 8, true), value);
      }
      at = next;
    }
    const digest = new Float64Array(found);
    const limit = level === "os" ? this.written : this.durable;
    const expected = digestOf(
      [...this.batchesOf(slot).values()].filter(
        ({ epoch: of, replica: { base }, logPosition, first }) =>
          (epoch === 0 || of === epoch) &&
          base >= from &&
          base < to &&
          (logPosition <= limit || first !== null),
      ),
    );
    if (isConclusive && digest.join() !== expected.join())
      fail(`of node ${this.#node} lists ${digest.join()} and not ${expected.join()}`);
    return { digest, isConclusive };
  }

  #query(stream: number, epoch: number, from: number, to: number, level: number): number {
    const length = page.byteLength;
    return this.#engine.sim_read(
      ...([this.#node, stream, epoch, from, to, level, page, length, out] as const),
    );
  }

  override readBatch(slot: Slot, epoch: number, base: number): BatchOutcome {
    return this.#read(
      slot,
      epoch,
      base,
      Number.MAX_SAFE_INTEGER,
      super.readBatch(slot, epoch, base),
    );
  }

  override readBatches(slot: Slot, at: number, limit: number): BatchOutcome {
    return this.#read(slot, 0, at, limit, super.readBatches(slot, at, limit));
  }

  #read(
    slot: Slot,
    epoch: number,
    at: number,
    limit: number,
    expected: BatchOutcome,
  ): BatchOutcome {
    const stream = this.#streamOf(slot);
    if (stream === null) return { kind: "failed" };
    const status = this.#query(stream, epoch, at, limit, singleBatch);
    if (status === Status.out_of_range) return { kind: "absent" }; // trimmed
    if (status === Status.absent) {
      if (expected.kind !== "absent") fail(`is missing slot ${slot} epoch ${epoch} offset ${at}`);
      return { kind: "absent" };
    }
    if (status === Status.corrupt) {
      const isUncertain = expected.kind === "absent" && this.#isNextToCorruption(slot, at);
      if (expected.kind === "corrupt" || isUncertain) return { kind: "corrupt" };
    }
    const [, bytes = 0] = out;
    if (status !== Status.ok) fail(`cannot read: ${status}`);
    // The stored batch extends past the limit.
    if (bytes === 0) return { kind: "failed" };
    const entry = {
      base: offset(Number(pageView.getBigInt64(0))),
      count: pageView.getInt32(23) + 1,
      checksum: Number(pageView.getBigInt64(35)),
      batch: new Uint8Array(batchBytes),
    };
    if (expected.kind !== "ok" || expected.replica.checksum !== entry.checksum)
      fail(`returned an unexpected batch at slot ${slot} epoch ${epoch} offset ${at}`);
    return { kind: "ok", replica: entry };
  }

  /** After a restart, a corrupt batch's offset range is only bounded by its neighbors. */
  #isNextToCorruption(slot: Slot, at: number): boolean {
    const batches = [...this.batchesOf(slot).values()];
    const isBetween = (base: number): boolean =>
      batches.some(
        ({ isCorrupt, replica }) =>
          !isCorrupt && replica.base > Math.min(base, at) && replica.base < Math.max(base, at),
      );
    return batches.some(({ isCorrupt, replica }) => isCorrupt && !isBetween(replica.base));
  }

  override write(): void {
    this.#work();
  }

  override sync(upTo: number): void {
    for (let turn = 0; this.durable < upTo; turn += 1) {
      if (turn === turnsMax) fail("never syncs");
      this.#work();
    }
  }

  #work(): void {
    this.#engine.sim_step(this.#node, out);
    const [written = 0, durable = 0] = out;
    this.written = written;
    this.durable = durable;
  }

  override cutPower(_: Random, survives: number, lose: (entry: StoredBatch) => void): void {
    this.#engine.sim_stop(this.#node, survives > 0 ? 1 : 2);
    this.#start();
    this.#retainRecovered(this.durable, lose);
  }

  override crash(): void {
    this.#engine.sim_stop(this.#node, 0);
    this.#start();
    this.#retainRecovered(this.written, () => {});
  }

  override lose(lose: (entry: StoredBatch) => void): void {
    this.#engine.sim_stop(this.#node, 0);
    super.lose(lose);
    this.#removed = [];
    this.#replace();
  }

  /** The recovered log must be a prefix of the appended log that reaches at least `promised`. */
  #retainRecovered(promised: number, lose: (entry: StoredBatch) => void): void {
    if (this.#tail < promised) fail(`lost positions ${this.#tail} to ${promised}`);
    const isFound = (logPosition: number): boolean => logPosition <= this.#tail;
    this.keep(isFound, lose);
    // The earliest lost deletion determines the partition's contents.
    for (const removed of this.#removed.reverse()) {
      if (isFound(removed.logPosition)) break;
      super.remove(removed.slot);
      for (const entry of removed.batches) if (isFound(entry.logPosition)) this.put(entry);
      this.fences.push(...removed.fences.filter(({ logPosition }) => isFound(logPosition)));
    }
    this.#removed = [];
  }

  override recover(): readonly StoredStream[] {
    const expected = super.recover();
    this.last = this.#tail;
    this.written = this.#tail;
    this.durable = this.#tail;
    return expected.map(({ slot, ...minimum }) => {
      if (this.#engine.sim_stream(this.#node, slot, out) !== Status.ok) fail("is out of space");
      const [, found = 0, epoch = 0, highWatermark = 0, , storedEnd = 0] = out;
      const isLess =
        found !== minimum.fence || epoch < minimum.epoch || highWatermark < minimum.highWatermark;
      const end = minimum.end === Infinity ? Infinity : storedEnd;
      if (isLess || end < minimum.end) fail(`recovered stale state for slot ${slot}`);
      return { slot, fence: found, epoch, highWatermark, end };
    });
  }
}

/** The disks of one run. */
export class EngineDisks {
  readonly #engine: Engine;
  readonly #seed: number;
  readonly #ioMode: number;
  readonly #disks: EngineStore[] = [];

  constructor(engine: Engine, seed: number, ioMode: number) {
    this.#ioMode = ioMode;
    this.#engine = engine;
    this.#seed = seed;
  }

  readonly make = (node: NodeId, durability: Durability): ModelStore => {
    const disk = new EngineStore(
      this.#engine,
      node,
      (this.#seed * 64 + node) >>> 0,
      durability,
      this.#ioMode,
    );
    this.#disks.push(disk);
    return disk;
  };

  free(): void {
    for (const disk of this.#disks) disk.free();
  }
}
