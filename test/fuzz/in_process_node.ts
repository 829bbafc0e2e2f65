// A node without sockets, threads or files. It runs the production frame decoder, codec, batch
// validation, host, data node and control node over in-memory disks and sockets. Everything runs
// synchronously, so a run is reproducible.

import { requestBytesMax } from "../../src/limits/limits.ts";
import type { Input } from "../../src/contracts/host/node_contract.ts";
import { decompressedBatchBytesMax } from "../../src/limits/limits.ts";
import { type ListenerPools, planMemory } from "../../src/limits/memory_plan.ts";
import { TimeSlices } from "../../src/server/admission/time_slices.ts";
import { executeTask } from "../../src/server/validation/batch_tasks.ts";
import { Host, type HostDisk } from "../../src/server/host/host.ts";
import { KafkaConnection, type KafkaSocket } from "../../src/server/listeners/kafka/connection.ts";
import { AssemblyPool } from "../../src/server/sockets/frame_decoder.ts";
import { library } from "../../src/storage/library.ts";
import { resolveLibrary } from "../../src/storage/storage.ts";
import { ScriptedNode, startNode } from "../sim/scripted.ts";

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

  override acquire(atLeast: number): Uint8Array {
    const buffer = super.acquire(atLeast);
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
  shutdown(): void {
    this.closed = true;
  }
  terminate(): void {}

  take(): Uint8Array {
    const written = this.#written;
    if (written.length === 0) return nothing;
    this.#written = [];
    return written.length === 1 ? (written[0] ?? nothing) : Buffer.concat(written);
  }
}

/** A simulated node whose data thread is the production `Host`, on the simulated disk. */
class HostedNode extends ScriptedNode implements HostDisk {
  readonly host: Host = new Host(this.settings, this, this, this, silent, (message) => {
    throw new NodeCrash(message);
  });

  override get image(): ScriptedNode["image"] {
    return this.host.node.broker.image;
  }

  override step(input: Input): void {
    this.host.input(input);
    this.store.poisonReadBuffers();
  }

  override lookup(
    ...[request, { slot, by, value, from, limit }]: Parameters<HostDisk["lookup"]>
  ): void {
    const found = this.store.lookup(slot, by, value, from, limit);
    const task = { kind: "lookup", batch: found.records, by, value, from } as const;
    const result = task.batch.length === 0 ? task : executeTask(task, decompressedBatchBytesMax);
    if (typeof result === "string") throw new Error(`an accepted batch is ${result}`);
    const outcome = { ...found, records: result.batch };
    this.post({ kind: "looked-up", request, outcome });
  }
}

const silent = { debug() {}, info() {}, warn() {}, error() {} };

export class InProcessNode {
  readonly pool = new CountingPool();
  readonly host: Host;
  readonly #node: ScriptedNode;
  /** Callbacks for the next event loop turn. */
  #soon: (() => void)[] = [];
  /** The delay that each callback requested, in ms. */
  readonly delays: number[] = [];

  constructor(kafka: Readonly<Record<string, string>>) {
    this.#node = startNode(kafka, { createNode: (...args) => new HostedNode(...args) });
    this.host = (this.#node as HostedNode).host;
    this.host.validator.tryInline = (task) => executeTask(task, decompressedBatchBytesMax);
    // With the real clock, the speed of the machine would decide which requests wait.
    this.host.slices = new TimeSlices(this.host, () => 0);
    this.host.defer = (run, delayMs) => {
      this.#soon.push(run);
      this.delays.push(delayMs);
    };
    // Puts the generated record timestamps in the past.
    this.tick(100_000);
  }

  /** Why connections were closed, and how often. */
  get rejections(): ReadonlyMap<string, number> {
    return this.host.counters.rejections;
  }

  createTopic(name: string, partitions: number): void {
    this.#node.cluster.createTopic(name, partitions);
    this.runUntilIdle();
  }

  connect(peer: MemorySocket, memory: ListenerPools = planMemory(4e9)): KafkaConnection {
    // proof: a connection uses only these members of a socket
    const connection = new KafkaConnection(this.host, peer as unknown as KafkaSocket, this.pool, {
      listener: undefined,
      advertised: null,
      bytesMax: requestBytesMax,
      memory,
      onTooLarge() {},
      onOwnerFull() {},
      isPlaintext: false,
      sasl: null,
    });
    connection.updateOwner();
    return connection;
  }

  /** Delivers a copy of `chunk`, because the connection takes ownership of it. */
  receive(connection: KafkaConnection, chunk: Uint8Array): void {
    connection.onData(new Uint8Array(chunk));
    this.host.flush();
  }

  drain(connection: KafkaConnection): void {
    connection.onDrain();
    this.host.flush();
  }

  disconnect(connection: KafkaConnection): void {
    connection.onClose();
    this.host.flush();
  }

  tick(ms: number): void {
    this.#node.tick(ms);
    this.runUntilIdle();
  }

  /** Syncs both disks and runs callbacks until the node is idle. */
  runUntilIdle(): void {
    for (let steps = -1; steps !== this.host.counters.steps || this.#soon.length > 0;) {
      steps = this.host.counters.steps;
      this.#node.runUntilIdle();
      this.host.flush();
      for (const run of this.#soon.splice(0)) run();
    }
  }
}
