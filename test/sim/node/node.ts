// One simulated machine: a drive, a clock, and a Pyralog process that can be killed and restarted.

import type { NamedAddress } from "../../../src/base/address.ts";
import type { NodeId } from "../../../src/base/ids.ts";
import { featureLevelMax } from "../../../src/core/metadata/metadata.ts";
import type { Cluster } from "../cluster.ts";
import type { DiskLatency } from "../disk.ts";
import { ChunkStore } from "./chunk_store.ts";
import { ControlThread } from "./control_thread.ts";
import type { DataThread } from "./data_thread.ts";
import { EventLoop } from "./event_loop.ts";
import { LogStore } from "./log_store.ts";
import { MetadataStore } from "./metadata_store.ts";
import type { Channel } from "./transport.ts";

export const wallClockStartMs = 1_700_000_000_000;

/** The contents of a data directory. */
export interface Drive {
  readonly id: string;
  readonly log: LogStore;
  readonly chunks: ChunkStore;
  readonly metadata: MetadataStore;
  bootCount: number;
}

/** Encoded message sizes, without transport framing or Kafka request headers. */
class Traffic {
  messagesIn = 0;
  messagesOut = 0;
  bytesIn = 0;
  bytesOut = 0;
}

export class SimNode {
  readonly id: NodeId;
  readonly cluster: Cluster;
  /** Totals over all of this node's processes. */
  readonly traffic = { client: new Traffic(), data: new Traffic(), control: new Traffic() };
  drive: Drive;
  process: { readonly control: ControlThread; readonly data: DataThread } | null = null;
  /** What the next process registers. A lower level stands for an older release. */
  featureLevelMax = featureLevelMax;
  /** `cluster.replace_node`. */
  isReplacement = false;
  /** Processes that have exited because they could not register. */
  rejectionCount = 0;
  hasPower = true;
  /** Whether the previous process ended in a power failure. */
  lostPageCache = false;

  // Injected faults.
  monotonicSkewMs = 0;
  wallSkewMs = 0;
  /** The furthest that the wall clock has been ahead. */
  wallSkewMsMax = 0;
  /** The calls of `setWallSkew` that have changed the clock. `atMs` is the true Unix time. */
  readonly wallSteps: { readonly atMs: number; readonly skewMs: number }[] = [];
  /** The broker configs in which the next process differs from the other nodes. */
  readonly file = new Map<string, string>();
  diskDelayMs = 0;
  /** The rate at which the disk writes partition data. */
  diskBytesPerMs = Infinity;
  reportDelayMs = 0;
  chunkWorkerDelayMs = 0;
  failsSnapshots = false;
  /** The named listeners that the node registers when it next starts. */
  listeners: readonly NamedAddress[] = [];
  bitFlipsPerMille = 0;
  failedAppendsPerMille = 0;

  /** Disk operations complete through these, so pausing one stalls them. */
  readonly #io: Readonly<Record<"read" | "write", EventLoop>>;
  #startedAtMs = 0;

  constructor(id: NodeId, cluster: Cluster) {
    this.id = id;
    this.cluster = cluster;
    this.#io = { read: new EventLoop(cluster.clock), write: new EventLoop(cluster.clock) };
    this.drive = this.createDrive();
  }

  get port(): number {
    return 9091 + this.id;
  }

  /** The process's monotonic clock. */
  get nowMs(): number {
    return Math.floor(this.cluster.clock.now - this.#startedAtMs) + this.monotonicSkewMs;
  }

  /** Steps the wall clock to this distance from the true time. */
  setWallSkew(ms: number): void {
    if (ms !== this.wallSkewMs)
      this.wallSteps.push({ atMs: this.wallMs - this.wallSkewMs, skewMs: ms });
    this.wallSkewMs = ms;
    this.wallSkewMsMax = Math.max(this.wallSkewMsMax, ms);
  }

  get wallMs(): number {
    return wallClockStartMs + Math.floor(this.cluster.clock.now) + this.wallSkewMs;
  }

  get isReady(): boolean {
    return this.process?.data.isReady === true;
  }

  createDrive(): Drive {
    const { random, options } = this.cluster;
    return {
      id: random.id(),
      log: new LogStore(options.ringBytes),
      chunks: new ChunkStore(),
      metadata: new MetadataStore(),
      bootCount: 0,
    };
  }

  /** What an operator does after a disk has failed. */
  replaceDrive(): void {
    this.drive = this.createDrive();
    this.isReplacement = true;
  }

  /** An atomic snapshot of the volume. */
  copyDrive(): Drive {
    const { log, metadata } = this.drive;
    const chunks = new ChunkStore();
    for (const file of this.drive.chunks.files) chunks.files.set(...file);
    return { ...this.drive, chunks, log: log.copy(), metadata: metadata.copy() };
  }

  diskLatency(): DiskLatency {
    const { write, sync } = this.cluster.options.latency.disk();
    return { write, sync: sync + this.diskDelayMs };
  }

  /** Completes a disk operation of the thread that `loop` runs, once the disk is not stalled. */
  scheduleIo(kind: "read" | "write", loop: EventLoop, delayMs: number, done: () => void): void {
    this.#io[kind].schedule(delayMs, () => loop.run(done));
  }

  get isDiskStalled(): boolean {
    return this.#io.write.isPaused;
  }

  /** No write or sync completes until `resumeDisk`. Reads do on a frozen file system. */
  stallDisk({ stallsReads = false } = {}): void {
    this.#io.write.pause();
    if (stallsReads) this.#io.read.pause();
  }

  resumeDisk(): void {
    this.#io.write.resume();
    this.#io.read.resume();
  }

  /** Starts a process unless one is running. Startup writes to the disk, so it waits for a stall. */
  start(): void {
    if (this.process !== null || !this.cluster.nodes.includes(this)) return;
    if (this.isDiskStalled) return this.#io.write.run(() => this.start());
    this.log("debug", "start", {});
    this.hasPower = true;
    this.drive.bootCount += 1;
    this.#startedAtMs = this.cluster.clock.now;
    this.monotonicSkewMs = 0;
    const settings = this.cluster.createSettings(this.id);
    const data = this.cluster.options.createDataThread(this, settings);
    this.process = { data, control: new ControlThread(this, settings, data) };
    data.start();
    this.process.control.start();
  }

  /** Kills the process. Staged data is lost, and the page cache survives. */
  crash(): void {
    this.#stop(false, 1);
  }

  /** Also loses the page cache, except for the first `survivingFraction` of it. */
  cutPower(survivingFraction: number): void {
    this.#stop(true, survivingFraction);
  }

  /** The process exits with an error, and its supervisor restarts it. */
  exitAndRestart(reason: string): void {
    this.log("warn", "exit", { reason });
    this.crash();
    this.cluster.clock.schedule(100, () => this.start());
  }

  reject(reason: string): void {
    this.rejectionCount += 1;
    this.exitAndRestart(`registration rejected: ${reason}`);
  }

  #stop(isPowerCut: boolean, survivingFraction: number): void {
    const { process } = this;
    if (process === null) return;
    this.process = null;
    this.hasPower = !isPowerCut;
    this.lostPageCache = isPowerCut;
    if (isPowerCut) this.drive.log.cache.clear();
    for (const store of [this.drive.log, this.drive.metadata])
      store.recover(store.durable + survivingFraction * (store.written - store.durable));
    for (const channel of ["control", "data"] as const) {
      process[channel].loop.isStopped = true;
      process[channel].transport.close();
      for (const peer of this.cluster.nodes) peer.process?.[channel].transport.onPeerExit(this.id);
    }
    for (const connection of process.data.connections) connection.onServerExit();
  }

  /** Also adds the message's contents to the trace hash. */
  countSent(channel: Channel | "client", message: Uint8Array): void {
    this.traffic[channel].messagesOut += 1;
    this.traffic[channel].bytesOut += message.byteLength;
    this.cluster.clock.mix(Bun.hash.xxHash32(message));
  }

  countReceived(channel: Channel | "client", message: Uint8Array): void {
    this.traffic[channel].messagesIn += 1;
    this.traffic[channel].bytesIn += message.byteLength;
  }

  log(level: string, event: string, fields: object): void {
    for (const observer of this.cluster.observers) observer.onLog?.(this, level, event, fields);
  }
}
