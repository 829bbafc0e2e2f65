// One node without sockets, threads or files: the shipping data node and control node on disks in
// memory. Time moves and disks sync only when the test says so.

import { decodeMessage } from "../../src/core/replication/replication.ts";
import type { Command, Outcome } from "../../src/base/commands.ts";
import {
  type LeaderEpoch,
  memberId,
  nodeId,
  type NodeId,
  noTopicId,
  offset,
  type Slot,
  type Ticket,
} from "../../src/base/ids.ts";
import type { Settings } from "../../src/base/settings.ts";
import { type ControlEffects, controlLimits, ControlNode } from "../../src/core/node/node.ts";
import { DataSide } from "./data_side.ts";
import type { Fingerprint } from "./fingerprint.ts";
import { MemoryDisk } from "./memory_disk.ts";
import { InOrder, type Schedule } from "./schedule.ts";

const metadataSlot = 0 as Slot; // proof: the metadata disk has one stream

export interface OneNodeOptions {
  readonly disk?: MemoryDisk;
  readonly meta?: MemoryDisk;
  readonly starts?: number;
  readonly seed?: Settings["seed"];
  readonly schedule?: Schedule;
  /** Told of all that comes in and goes out. */
  readonly fingerprint?: Fingerprint;
}

export class OneNode extends DataSide {
  readonly control: ControlNode;
  meta: MemoryDisk;
  now = 1_000;
  wall = 1_700_000_000_000;
  /** False: nothing becomes durable until `sync`. */
  autoSync = true;

  constructor(kafka: Readonly<Record<string, string>> = {}, options: OneNodeOptions = {}) {
    const { disk = new MemoryDisk(), meta = new MemoryDisk() } = options;
    const settings: Settings = {
      nodeId: nodeId(1),
      clusterId: "AAAAAAAAAAAAAAAAAAAAAQ",
      version: "0.0.0-test",
      bootId: options.starts ?? 1,
      segmentBytes: 64 * 1024 * 1024,
      durability: "fsync",
      replicationFactor: 1,
      writeQuorum: 1,
      copysetStrategy: "per_partition",
      kafka: new Map(Object.entries(kafka)),
      seed: options.seed ?? [1, 2, 3, 4],
    };
    super(settings, disk, options.schedule ?? new InOrder(), options.fingerprint ?? null);
    this.meta = meta;
    this.control = new ControlNode(settings, {
      member: memberId(noTopicId),
      hasPeers: false,
      address: () => ({ host: "", port: 0 }),
      dataAgeMs: () => 0,
      electionTimeoutMs: 500,
      heartbeatMs: 50,
      rebuildDelayMs: 600_000,
      limits: controlLimits,
    });
    this.#start();
  }

  /** The same disks after a power cut, with a new process on them. */
  powerCut(): OneNode {
    return new OneNode(Object.fromEntries(this.settings.kafka), {
      disk: this.disk.afterPowerCut(),
      meta: this.meta.afterPowerCut(),
      starts: this.settings.bootId + 1,
    });
  }

  #start(): void {
    const control = this.#controlEffects;
    this.meta.open(metadataSlot, "metadata");
    const part = {
      slot: metadataSlot,
      offset: offset(1),
      limit: offset(Number.MAX_SAFE_INTEGER),
      bytesMax: Number.MAX_SAFE_INTEGER,
    };
    const replay = this.meta.read(part, Number.MAX_SAFE_INTEGER, true);
    if (replay.records.byteLength > 0)
      this.control.step({ kind: "replay", batches: replay.records }, control);
    this.tick(0);
    this.control.step({ kind: "start" }, control);
    const register = {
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
      bootId: this.settings.bootId,
      diskId: noTopicId,
      bootCount: this.settings.bootId,
      logPosition: 0,
      clusterId: this.settings.clusterId,
    } as const;
    this.control.step({ kind: "propose", request: 0, command: register }, control);
    this.settle();
  }

  /** Runs until nothing is left to do. */
  settle(): void {
    for (;;) {
      let worked = false;
      while (this.step()) worked = true;
      if (
        this.autoSync &&
        (this.disk.durable < this.disk.tail || this.meta.durable < this.meta.tail)
      ) {
        this.sync();
        worked = true;
      }
      if (!worked) return;
    }
  }

  sync(): void {
    this.disk.sync();
    this.meta.sync();
    this.progress();
  }

  tick(ms: number): void {
    this.pass(ms);
    this.settle();
  }

  /** Time passes; what that brings waits for its step. */
  pass(ms: number): void {
    this.now += ms;
    this.wall += ms;
    this.control.step({ kind: "tick", now: this.now, wall: this.wall }, this.#controlEffects);
    const { now, wall } = this;
    this.schedule.push("disk", () => ({ kind: "tick", now, wall }));
    this.progress();
  }

  /** Tells both nodes how far their disks are: the data node when it takes the report. */
  progress(): void {
    const { disk, meta } = this;
    this.control.step(
      { kind: "appended", written: meta.tail, durable: ticketOf(meta), credit: meta.credit },
      this.#controlEffects,
    );
    this.schedule.push("disk", () => ({
      kind: "appended",
      written: disk.tail,
      durable: ticketOf(disk),
      credit: disk.credit,
    }));
  }

  /** The client is gone. */
  disconnect(connection: number): void {
    this.schedule.push("client", () => ({ kind: "closed", connection }));
    this.settle();
  }

  propose(request: number, command: Command): void {
    this.control.step({ kind: "propose", request, command }, this.#controlEffects);
  }
  /** Other registered nodes are not simulated. Reflecting pings and pongs makes them reachable. */
  transmit(to: NodeId, head: Uint8Array): void {
    const message = head.slice();
    const kind = decodeMessage(message, metadataSlot)?.kind;
    if (kind === "word-ask" || kind === "word")
      this.schedule.push("control", () => ({ kind: "peer", from: to, message }));
  }

  readonly #controlEffects: ControlEffects = {
    append: (at, batch) =>
      this.meta.append(metadataSlot, 1 as LeaderEpoch, offset(at), 1, -1, batch), // proof: the one epoch
    committed: (batches) => {
      const own = new Uint8Array(batches);
      this.schedule.push("control", () => ({ kind: "metadata", batches: own }));
    },
    outcome: (request, outcome: Outcome) => {
      if (request !== 0)
        this.schedule.push("control", () => ({ kind: "proposed", request, outcome }));
    },
    snapshot: () => {
      throw new Error("a short test takes no snapshot");
    },
    readSnapshot: () => null,
    trim: () => {},
    send: () => {},
    setPeers: () => {},
    log: () => {},
    fatal: (event) => {
      throw new Error(`fatal: ${event}`);
    },
  };
}

function ticketOf(disk: MemoryDisk): Ticket {
  return disk.durable as Ticket; // proof: a tail that was synced
}
