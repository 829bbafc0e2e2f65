// The Zig engine as the disk of a simulated node: real segments, directories and recovery, over files in
// memory that a seed drives. The plain disk goes along: it says what a node has, for the judge, and what
// the engine answers is compared with it.

import { dlopen } from "bun:ffi";
import type { BatchCopy, CopyOutcome } from "../../../src/base/replica_batch.ts";
import type { Durability } from "../../../src/base/epochs.ts";
import { type NodeId, offset, type Slot, type Ticket } from "../../../src/base/ids.ts";
import type { Random } from "../../../src/base/random.ts";
import type { StoredStream } from "../../../src/core/replication/member.ts";
import { digestStride } from "../../../src/core/replication/messages.ts";
import { buildLibrary, libraryFlags } from "../../../release/build/library.ts";
import { findZig } from "../../../release/build/toolchain.ts";
import { Status } from "../../../src/storage/abi.gen.ts";
import { Copies, digestOf, type Fence, type StoredCopy } from "./copies.ts";

const symbols = {
  sim_disk_new: { args: ["u32", "u32"], returns: "void" },
  sim_disk_free: { args: ["u32"], returns: "void" },
  sim_start: { args: ["u32", "ptr"], returns: "i32" },
  sim_stop: { args: ["u32", "u32"], returns: "void" },
  sim_stream: { args: ["u32", "u32", "ptr"], returns: "i32" },
  sim_append: {
    args: ["u32", "u32", "u32", "f64", "u32", "f64", "u32", "u32", "ptr"],
    returns: "i32",
  },
  sim_change: { args: ["u32", "u32", "u32", "u32", "f64", "ptr"], returns: "i32" },
  sim_damage: { args: ["u32", "f64"], returns: "u32" },
  sim_work: { args: ["u32", "ptr"], returns: "void" },
  sim_ask: {
    args: ["u32", "u32", "u32", "f64", "f64", "u32", "ptr", "usize", "ptr"],
    returns: "i32",
  },
} as const;

export type Engine = ReturnType<typeof dlopen<typeof symbols>>["symbols"];

/** Compiles it when sources have changed. */
export async function buildEngine(): Promise<Engine> {
  const path = await buildLibrary(await findZig(), "nodes", libraryFlags("zig/nodes.zig"));
  return dlopen(path, symbols).symbols;
}

const fence = 0;
const drop = 1;
const trim = 2;
const remove = 3;
const oneCopy = 2;
/** More than any run needs until everything is synced. */
const turnsMax = 10_000;
const batchBytes = 8;

const out = new Float64Array(8);
const page = new Uint8Array(new ArrayBuffer(20 * 1024));
const pageView = new DataView(page.buffer);
/** Checksum of a batch -> the value that it is made of. */
const values = new Map<number, number>();

function wrong(words: string): never {
  throw new Error(`the engine ${words}`);
}

/** What a partition had when it was deleted: until that is durable, it may come back. */
interface Removed {
  readonly slot: Slot;
  readonly ticket: number;
  readonly copies: readonly StoredCopy[];
  readonly fences: readonly Fence[];
}

export class EngineCopies extends Copies {
  readonly #engine: Engine;
  readonly #node: NodeId;
  readonly #durability: Durability;
  #seed: number;
  #streams = new Map<Slot, number>();
  #tail = 0;
  #removed: Removed[] = [];
  /** A store looks for old copies no further than its memory goes. */
  readonly #twice = new WeakSet<StoredCopy>();

  constructor(engine: Engine, node: NodeId, seed: number, durability: Durability) {
    super();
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
    const status = this.#engine.sim_start(this.#node, out);
    const [tail = 0, damages] = out;
    if (status !== Status.ok || damages !== 0)
      wrong(`of node ${this.#node} does not start: status ${status}, ${damages} damaged ranges`);
    this.#tail = tail;
    this.#streams.clear();
  }

  #streamOf(slot: Slot): number | null {
    const known = this.#streams.get(slot);
    if (known !== undefined) return known;
    if (this.#engine.sim_stream(this.#node, slot, out) !== Status.ok) return null;
    const [stream = 0] = out;
    this.#streams.set(slot, stream);
    return stream;
  }

  override append(
    slot: Slot,
    epoch: number,
    highWatermark: number,
    copy: BatchCopy,
  ): Ticket | null {
    const stream = this.#streamOf(slot);
    if (stream === null) return null;
    const { base, count, checksum, batch } = copy;
    const sync = this.#durability === "fsync" ? 1 : 0;
    const status = this.#engine.sim_append(
      ...([this.#node, stream, epoch, base, count, highWatermark, checksum, sync, out] as const),
    );
    if (status === Status.full) return null;
    if (status !== Status.ok) wrong(`refuses a copy: ${status}`);
    const [ticket = 0, crc = 0] = out;
    values.set(crc, checksum);
    const isNew = ticket > this.last;
    this.last = Math.max(this.last, ticket);
    const had = this.find(slot, epoch, base);
    if (had === undefined || (had.isDamaged && isNew)) {
      const kept = { base, count, checksum, batch };
      this.put({
        slot,
        epoch,
        highWatermark,
        copy: kept,
        ticket,
        isDamaged: false,
        first: had ?? null,
      });
    } else if (isNew) this.#twice.add(had);
    return ticket as Ticket; // proof: the engine's own
  }

  override fence(slot: Slot, epoch: number): Ticket | null {
    const ticket = this.#change(fence, slot, epoch, 0);
    if (ticket !== null) this.fences.push({ slot, epoch, ticket });
    return ticket as Ticket | null; // proof: the engine's own
  }

  #change(what: number, slot: Slot, epoch: number, at: number): number | null {
    const stream = this.#streamOf(slot);
    if (stream === null) return null;
    const status = this.#engine.sim_change(this.#node, what, stream, epoch, at, out);
    if (status === Status.full) return null;
    if (status !== Status.ok) wrong(`refuses change ${what}: ${status}`);
    const [ticket = 0] = out;
    this.last = Math.max(this.last, ticket);
    return ticket;
  }

  /** Where there is no room, the node that ships holds the partition until there is. */
  #must(what: number, slot: Slot, epoch: number, at: number): void {
    for (let turn = 0; this.#change(what, slot, epoch, at) === null; turn += 1) {
      if (turn === turnsMax) wrong("never has room again");
      this.#engine.sim_work(this.#node, out);
    }
  }

  override drop(slot: Slot, epoch: number, from: number): void {
    this.#must(drop, slot, epoch, from);
    super.drop(slot, epoch, from);
  }

  override trim(slot: Slot, logStart: number): void {
    this.#must(trim, slot, 0, logStart);
    super.trim(slot, logStart);
  }

  override remove(slot: Slot): boolean {
    const ticket = this.#change(remove, slot, 0, 0);
    if (ticket === null) return false;
    this.#streams.delete(slot);
    const copies = [...this.copiesOf(slot).values()];
    const fences = this.fences.filter((fence) => fence.slot === slot);
    this.#removed.push({ slot, ticket, copies, fences });
    return super.remove(slot);
  }

  override damage(copy: StoredCopy): boolean {
    if (this.#twice.has(copy)) return false;
    return this.#engine.sim_damage(this.#node, copy.ticket) === 1 && super.damage(copy);
  }

  override survey(
    slot: Slot,
    epoch: number,
    from: number,
    to: number,
    level: Durability,
  ): ReturnType<Copies["survey"]> {
    const stream = this.#streamOf(slot);
    const found: number[] = [];
    let isCertain = stream !== null;
    for (let at = from; at < to && stream !== null; ) {
      const status = this.#ask(stream, epoch, at, to, level === "os" ? 1 : 0);
      const [next = 0, bytes = 0] = out;
      if (status !== Status.ok || next <= at) wrong(`lists nothing: ${status}`);
      if (pageView.getFloat64(0, true) !== 1) isCertain = false;
      for (let place = batchBytes; place < bytes; place += digestStride * 8) {
        const crc = pageView.getFloat64(place + 16, true);
        const value = values.get(crc) ?? wrong("lists what was never stored");
        found.push(pageView.getFloat64(place, true), pageView.getFloat64(place + 8, true), value);
      }
      at = next;
    }
    const digest = new Float64Array(found);
    const limit = level === "os" ? this.written : this.durable;
    const known = digestOf(
      [...this.copiesOf(slot).values()].filter(
        ({ epoch: of, copy: { base }, ticket, first }) =>
          of === epoch && base >= from && base < to && (ticket <= limit || first !== null),
      ),
    );
    if (isCertain && digest.join() !== known.join())
      wrong(`of node ${this.#node} lists ${digest.join()} and not ${known.join()}`);
    return { digest, isCertain };
  }

  #ask(stream: number, epoch: number, from: number, to: number, level: number): number {
    const length = page.byteLength;
    return this.#engine.sim_ask(
      ...([this.#node, stream, epoch, from, to, level, page, length, out] as const),
    );
  }

  override readCopy(slot: Slot, epoch: number, base: number): CopyOutcome {
    return this.#read(
      slot,
      epoch,
      base,
      Number.MAX_SAFE_INTEGER,
      super.readCopy(slot, epoch, base),
    );
  }

  override readRun(slot: Slot, at: number, limit: number): CopyOutcome {
    return this.#read(slot, 0, at, limit, super.readRun(slot, at, limit));
  }

  #read(slot: Slot, epoch: number, at: number, limit: number, known: CopyOutcome): CopyOutcome {
    const stream = this.#streamOf(slot);
    if (stream === null) return { kind: "failed" };
    const status = this.#ask(stream, epoch, at, limit, oneCopy);
    if (status === Status.out_of_range) return { kind: "absent" }; // trimmed
    if (status === Status.absent) {
      if (known.kind !== "absent") wrong(`denies slot ${slot} epoch ${epoch} offset ${at}`);
      return { kind: "absent" };
    }
    if (status === Status.damaged) {
      const isDoubted = known.kind === "absent" && this.#isDoubted(slot, at);
      if (known.kind === "damaged" || isDoubted) return { kind: "damaged" };
    }
    const [, bytes = 0] = out;
    if (status !== Status.ok) wrong(`cannot read: ${status}`);
    // The one that is there reaches beyond the limit.
    if (bytes === 0) return { kind: "failed" };
    const copy = {
      base: offset(Number(pageView.getBigInt64(0))),
      count: pageView.getInt32(23) + 1,
      checksum: Number(pageView.getBigInt64(35)),
      batch: new Uint8Array(batchBytes),
    };
    if (known.kind !== "ok" || known.copy.checksum !== copy.checksum)
      wrong(`shows slot ${slot} epoch ${epoch} offset ${at}, which is not there`);
    return { kind: "ok", copy };
  }

  /** After a start the offsets of a damaged batch are known by those of its neighbours only. */
  #isDoubted(slot: Slot, at: number): boolean {
    const copies = [...this.copiesOf(slot).values()];
    const isBetween = (base: number): boolean =>
      copies.some(
        ({ isDamaged, copy }) =>
          !isDamaged && copy.base > Math.min(base, at) && copy.base < Math.max(base, at),
      );
    return copies.some(({ isDamaged, copy }) => isDamaged && !isBetween(copy.base));
  }

  override write(): void {
    this.#work();
  }

  override sync(upTo: number): void {
    for (let turn = 0; this.durable < upTo; turn += 1) {
      if (turn === turnsMax) wrong("never syncs");
      this.#work();
    }
  }

  #work(): void {
    this.#engine.sim_work(this.#node, out);
    const [written = 0, durable = 0] = out;
    this.written = written;
    this.durable = durable;
  }

  override cutPower(_: Random, survives: number, lose: (copy: StoredCopy) => void): void {
    this.#engine.sim_stop(this.#node, survives > 0 ? 1 : 2);
    this.#start();
    this.#keepFound(this.durable, lose);
  }

  override crash(): void {
    this.#engine.sim_stop(this.#node, 0);
    this.#start();
    this.#keepFound(this.written, () => {});
  }

  override lose(lose: (copy: StoredCopy) => void): void {
    this.#engine.sim_stop(this.#node, 0);
    super.lose(lose);
    this.#removed = [];
    this.#replace();
  }

  /** The log is a prefix of what was appended, at least as long as was promised. */
  #keepFound(promised: number, lose: (copy: StoredCopy) => void): void {
    if (this.#tail < promised) wrong(`lost what lay between ${this.#tail} and ${promised}`);
    const isFound = (ticket: number): boolean => ticket <= this.#tail;
    this.keep(isFound, lose);
    // The first deletion that is lost says what the partition had.
    for (const removed of this.#removed.reverse()) {
      if (isFound(removed.ticket)) break;
      super.remove(removed.slot);
      for (const copy of removed.copies) if (isFound(copy.ticket)) this.put(copy);
      this.fences.push(...removed.fences.filter(({ ticket }) => isFound(ticket)));
    }
    this.#removed = [];
  }

  override recover(): readonly StoredStream[] {
    const known = super.recover();
    this.last = this.#tail;
    this.written = this.#tail;
    this.durable = this.#tail;
    return known.map(({ slot, ...least }) => {
      if (this.#engine.sim_stream(this.#node, slot, out) !== Status.ok) wrong("has no room");
      const [, found = 0, epoch = 0, highWatermark = 0] = out;
      const isLess =
        found !== least.fence || epoch < least.epoch || highWatermark < least.highWatermark;
      if (isLess) wrong(`knows less of slot ${slot} than was stored`);
      return { slot, fence: found, epoch, highWatermark };
    });
  }
}

/** The disks of one run. */
export class EngineDisks {
  readonly #engine: Engine;
  readonly #seed: number;
  readonly #disks: EngineCopies[] = [];

  constructor(engine: Engine, seed: number) {
    this.#engine = engine;
    this.#seed = seed;
  }

  readonly make = (node: NodeId, durability: Durability): Copies => {
    const disk = new EngineCopies(this.#engine, node, (this.#seed * 64 + node) >>> 0, durability);
    this.#disks.push(disk);
    return disk;
  };

  free(): void {
    for (const disk of this.#disks) disk.free();
  }
}
