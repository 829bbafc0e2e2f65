// A node without sockets, threads or files. It runs the production frame decoder, codec, batch
// validation, host, data node and control node over in-memory disks and sockets. Everything runs
// synchronously, so a run is reproducible.

import type { Command } from "../../src/base/commands.ts";
import type { LeaderEpoch, PartitionIndex, Slot, TopicId } from "../../src/base/ids.ts";
import { requestBytesMax } from "../../src/base/limits.ts";
import { memberId, nodeId, noTopicId, offset, type Offset, ticket } from "../../src/base/ids.ts";
import type { ReadPart } from "../../src/base/node_contract.ts";
import type { Settings } from "../../src/base/settings.ts";
import { type ControlEffects, controlLimits, ControlNode } from "../../src/core/node/node.ts";
import { decompressedBatchBytesMax } from "../../src/base/limits.ts";
import { executeTask } from "../../src/server/validation/batch_tasks.ts";
import { type ControlPort, Host, type HostDisk } from "../../src/server/host.ts";
import { KafkaConnection, type KafkaSocket } from "../../src/server/kafka/connection.ts";
import { AssemblyPool } from "../../src/server/kafka/frame_decoder.ts";
import { RequestBudget } from "../../src/server/kafka/request_budget.ts";
import { library } from "../../src/storage/library.ts";
import { resolveLibrary } from "../../src/storage/storage.ts";
import { MemoryDisk } from "../sim/memory_disk.ts";

const metadataSlot = 0 as Slot; // proof: the metadata disk has one stream
const firstTerm = 1 as LeaderEpoch; // proof: the one term

function nativeLibrary(): ReturnType<typeof library> {
  const resolved = resolveLibrary(".");
  if (resolved.kind === "found") return library(resolved.path);
  throw new Error(`the storage library is missing:\n${resolved.tried.join("\n")}`);
}

nativeLibrary();

/** A bug that would have crashed the node's process. */
export class NodeCrash extends Error {
  override readonly name = "Died";
}

/** Counts the bytes allocated for partial frames. Reused buffers are not counted. */
class CountingPool extends AssemblyPool {
  readonly #known = new WeakSet<Uint8Array>();
  reserved = 0;

  override take(atLeast: number): Uint8Array {
    const buffer = super.take(atLeast);
    if (!this.#known.has(buffer)) this.reserved += buffer.byteLength;
    this.#known.add(buffer);
    return buffer;
  }
}

const nothing = new Uint8Array(0);

/** The other end of a connection. */
export class MemorySocket {
  /** Output of the node that `take` has not returned yet. */
  #written: Uint8Array[] = [];
  /** Bytes that the socket accepts per write. A finite value simulates a slow reader. */
  window = Number.POSITIVE_INFINITY;
  paused = false;
  closed = false;
  readonly remoteAddress = "127.0.0.1";
  readonly localAddress = "127.0.0.1";
  readonly localPort = 9092;

  write(bytes: Uint8Array, at: number, count: number): number {
    const taken = Math.min(count, this.window);
    if (taken > 0) this.#written.push(bytes.slice(at, at + taken));
    return taken;
  }
  pause(): void {
    this.paused = true;
  }
  resume(): void {
    this.paused = false;
  }
  end(): void {
    this.closed = true;
  }

  take(): Uint8Array {
    const written = this.#written;
    if (written.length === 0) return nothing;
    this.#written = [];
    return written.length === 1 ? (written[0] ?? nothing) : Buffer.concat(written);
  }
}

/** Adapts a `MemoryDisk` to the host's disk interface. */
class InMemoryHostDisk implements HostDisk {
  readonly memory = new MemoryDisk();
  readonly #host: () => Host;

  constructor(host: () => Host) {
    this.#host = host;
  }

  readonly replicas: HostDisk["replicas"] = {
    append: (slot, epoch, base, count, highWatermark, _sync, batch) =>
      this.memory.appendCopy(slot, epoch, base, count, highWatermark, batch),
    drop: (...args) => this.memory.drop(...args),
    fence: (...args) => this.memory.fence(...args),
    survey: (request, slot, epoch, from, to) =>
      this.#host().input({
        kind: "surveyed",
        request,
        outcome: this.memory.survey(slot, epoch, from, to),
      }),
    readCopy: (request, ...args) =>
      this.#host().input({ kind: "copy-read", request, outcome: this.memory.readCopy(...args) }),
    readRun: (request, ...args) =>
      this.#host().input({ kind: "copy-read", request, outcome: this.memory.readRun(...args) }),
  };
  open(slot: Slot, topic: TopicId, partition: PartitionIndex): void {
    const found = this.memory.open(slot, `${topic}/${partition}`);
    this.#host().input({ kind: "opened", slot, partition: found });
  }
  sidecar(slot: Slot, at: Offset, state: Uint8Array): void {
    this.memory.sidecar(slot, at, state);
  }
  readSidecar(slot: Slot): void {
    const outcome = this.memory.readSidecar(slot);
    this.#host().input({ kind: "sidecar-read", slot, outcome });
  }
  readHeaders(slot: Slot, from: Offset, limit: Offset): void {
    const outcome = this.memory.readHeaders(slot, from, limit);
    this.#host().input({ kind: "headers-read", slot, outcome });
  }
  read(request: number, parts: readonly ReadPart[], bytesMax: number): void {
    let left = bytesMax;
    const outcomes = parts.map((part, i) => {
      const outcome = this.memory.read(part, Math.min(part.bytesMax, left), i === 0);
      left -= outcome.records.byteLength;
      return outcome;
    });
    this.#host().input({ kind: "read-done", request, parts: outcomes });
  }
  lookup(
    request: number,
    slot: Slot,
    by: "timestamp" | "max-timestamp",
    value: number,
    from: Offset,
    limit: Offset,
  ): void {
    const found = this.memory.lookup(slot, by, value, from, limit);
    const task = { kind: "lookup", batch: found.records, by, value, from } as const;
    const result = task.batch.length === 0 ? task : executeTask(task, decompressedBatchBytesMax);
    if (typeof result === "string") throw new Error(`an accepted batch is ${result}`);
    const outcome = { ...found, records: result.batch };
    this.#host().input({ kind: "looked-up", request, outcome });
  }
  trim(slot: Slot, at: Offset): void {
    this.memory.trim(slot, at);
  }
  retain(): void {
    // An in-memory disk has no segments to expire.
  }
  remove(slot: Slot): void {
    this.memory.remove(slot);
  }
  sweep(): void {
    // `remove` always succeeds in memory, so there is nothing to sweep.
  }
  bytesOf(slot: Slot): number {
    return this.memory.bytesOf(slot);
  }
}

const silent = { debug() {}, info() {}, warn() {}, error() {} };

export class InProcessNode implements ControlPort {
  readonly pool = new CountingPool();
  readonly #host: Host;
  readonly #disk: InMemoryHostDisk;
  readonly #meta = new MemoryDisk();
  readonly #control: ControlNode;
  /** Callbacks for the next event loop turn. */
  #soon: (() => void)[] = [];
  /** The delay that each callback requested, in ms. */
  readonly delays: number[] = [];
  #snapshots: Parameters<ControlEffects["snapshot"]>[0][] = [];
  #now = 1000;
  #wall = 1_700_000_100_000;

  constructor(kafka: Readonly<Record<string, string>>) {
    const settings: Settings = {
      nodeId: nodeId(1),
      clusterId: "AAAAAAAAAAAAAAAAAAAAAQ",
      version: "0.0.0-test",
      bootId: 1,
      segmentBytes: 64 * 1024 * 1024,
      durability: "fsync",
      replicationFactor: 1,
      writeQuorum: 1,
      copysetStrategy: "per_partition",
      kafka: new Map(Object.entries(kafka)),
      seed: [1, 2, 3, 4],
    };
    this.#disk = new InMemoryHostDisk(() => this.#host);
    this.#control = new ControlNode(settings, {
      member: memberId(noTopicId),
      hasPeers: false,
      address: () => ({ host: "", port: 0 }),
      dataAgeMs: () => 0,
      electionTimeoutMs: 500,
      heartbeatMs: 50,
      rebuildDelayMs: 600_000,
      limits: controlLimits,
    });
    this.#host = new Host(settings, this.#disk, this, silent, (message) => {
      throw new NodeCrash(message);
    });
    this.#host.validator.tryInline = (task) => executeTask(task, decompressedBatchBytesMax);
    this.#host.defer = (run, delayMs) => {
      this.#soon.push(run);
      this.delays.push(delayMs);
    };
    this.#meta.open(metadataSlot, "metadata");
    this.tick(0);
    this.#control.step({ kind: "start" }, this.#effects);
    this.propose(0, {
      kind: "register",
      node: nodeId(1),
      host: "127.0.0.1",
      port: 9092,
      peerHost: "127.0.0.1",
      peerPort: 0,
      dataPort: 0,
      rack: null,
      isLossy: false,
      lostCache: false,
      bootId: 1,
      diskId: noTopicId,
      bootCount: 1,
      logPosition: 0,
      clusterId: settings.clusterId,
    });
    this.runUntilIdle();
  }

  /** Why connections were closed, and how often. */
  get refusals(): ReadonlyMap<string, number> {
    return this.#host.counters.rejections;
  }

  connect(peer: MemorySocket): KafkaConnection {
    // proof: a connection uses only these members of a socket
    return new KafkaConnection(
      this.#host,
      peer as unknown as KafkaSocket,
      this.pool,
      new RequestBudget(),
      null,
      requestBytesMax,
      false,
    );
  }

  /** Delivers a copy of `chunk`, because the connection takes ownership of it. */
  receive(connection: KafkaConnection, chunk: Uint8Array): void {
    connection.received(new Uint8Array(chunk));
    this.#host.flush();
  }

  drain(connection: KafkaConnection): void {
    connection.drained();
    this.#host.flush();
  }

  disconnect(connection: KafkaConnection): void {
    connection.ended();
    this.#host.flush();
  }

  tick(ms: number): void {
    this.#now += ms;
    this.#wall += ms;
    const tick = { kind: "tick", now: this.#now, wall: this.#wall } as const;
    this.#control.step(tick, this.#effects);
    this.#progress();
    this.#host.input(tick);
    this.runUntilIdle();
  }

  /** Syncs both disks and runs callbacks until the node is idle. */
  runUntilIdle(): void {
    do {
      this.#sync();
      for (const run of this.#soon.splice(0)) run();
    } while (this.#soon.length > 0 || this.#unsynced);
    this.#disk.memory.forgetViews();
  }

  get #unsynced(): boolean {
    const { memory } = this.#disk;
    const meta = this.#meta;
    return memory.durable < memory.tail || meta.durable < meta.tail || this.#snapshots.length > 0;
  }

  #sync(): void {
    const { memory } = this.#disk;
    const meta = this.#meta;
    while (this.#unsynced) {
      memory.sync();
      meta.sync();
      for (const index of this.#snapshots.splice(0)) {
        this.#control.step({ kind: "snapshot-done", index }, this.#effects);
      }
      this.#progress();
    }
    this.#host.onDiskProgress();
  }

  #progress(): void {
    const { memory } = this.#disk;
    const meta = this.#meta;
    const written = meta.tail;
    const durable = ticket(meta.durable);
    this.#control.step({ kind: "appended", written, durable, credit: meta.credit }, this.#effects);
    this.#host.input({
      kind: "appended",
      written: memory.tail,
      durable: ticket(memory.durable),
      credit: memory.credit,
    });
  }

  propose(request: number, command: Command): void {
    this.#control.step({ kind: "propose", request, command }, this.#effects);
  }

  readonly #effects: ControlEffects = {
    append: (at, batch) => this.#meta.append(metadataSlot, firstTerm, offset(at), 1, -1, batch),
    committed: (batches) =>
      this.#host.input({ kind: "metadata", batches: new Uint8Array(batches) }),
    outcome: (request, outcome) => {
      if (request !== 0) this.#host.completeProposal(request, outcome);
    },
    snapshot: (index) => void this.#snapshots.push(index),
    readSnapshot: () => null,
    trim: () => {},
    send: () => {},
    setPeers: () => {},
    log: () => {},
    fatal: (event) => {
      throw new NodeCrash(`fatal error in the control node: ${event}`);
    },
  };
}
