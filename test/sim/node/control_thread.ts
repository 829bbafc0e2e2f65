// Runs the production ControlNode (Raft, controller and failure detector) on the simulated network
// and disk. It performs the I/O that src/server/workers/control.ts performs in production.

import type { Command, Outcome } from "../../../src/contracts/host/commands.ts";
import { memberId, type NodeId, type LogPosition } from "../../../src/base/ids.ts";
import type { Settings } from "../../../src/contracts/host/settings.ts";
import { fileDefaultsOf } from "../../../src/core/metadata/metadata.ts";
import {
  type ControlEffects,
  type ControlInput,
  ControlNode,
  type PeerEndpoint,
} from "../../../src/core/node/node.ts";
import { Disk } from "../disk.ts";
import { fail } from "../violation.ts";
import type { DataThread } from "./data_thread.ts";
import { EventLoop, tickMs } from "./event_loop.ts";
import type { SimNode } from "./node.ts";
import { Transport } from "./transport.ts";

export class ControlThread implements ControlEffects {
  readonly core: ControlNode;
  readonly loop: EventLoop;
  readonly transport: Transport;
  readonly #node: SimNode;
  readonly #data: DataThread;
  readonly disk: Disk;
  readonly #proposals = new Map<number, (outcome: Outcome) => void>();
  #nextRequest = 0;
  #needsRegistration = false;
  #isWritingSnapshot = false;

  constructor(node: SimNode, settings: Settings, data: DataThread) {
    const { clock, options, bootstrapNodes } = node.cluster;
    this.#node = node;
    this.#data = data;
    this.loop = new EventLoop(clock);
    this.transport = new Transport(node, "control", this);
    this.disk = new Disk(node.drive.metadata, {
      latency: () => node.diskLatency(),
      schedule: (delayMs, done) => node.scheduleIo("write", this.loop, delayMs, done),
      onProgress: () => this.#step(node.drive.metadata.progress),
    });
    this.core = new ControlNode(settings, {
      member: memberId(node.drive.id),
      isReplacement: node.isReplacement,
      hasPeers: bootstrapNodes.some((id) => id !== node.id),
      address: () => ({ host: "127.0.0.1", port: 7000 + node.id }),
      dataAgeMs: () => data.msSinceTick(),
      dataIndex: () => data.image.index,
      diskWaitMs: () => data.node.broker.partitions.diskWatch.waitMs,
      silentPeerCount: () => data.node.broker.peerProbes.silentPeerCount,
      pollHost: (peer) => this.transport.pollHost(peer),
      linkMeter: () => this.transport,
      pauseGraceMs: 2000,
      electionTimeoutMs: 500,
      heartbeatMs: 50,
      rebuildDelayMs: options.rebuildDelayMs,
      limits: options.controlLimits,
    });
  }

  start(): void {
    const { snapshot, journal, progress } = this.#node.drive.metadata;
    if (snapshot !== null) this.#step({ kind: "snapshot-read", bytes: snapshot });
    for (const { offset, batch, isCorrupt } of journal)
      this.#step(
        isCorrupt ? { kind: "replay-corrupt", offset } : { kind: "replay", batches: batch },
      );
    this.#step(progress);
    this.#needsRegistration = true;
    this.#step({ kind: "start" });
    for (const peer of this.#node.cluster.bootstrapNodes) this.transport.addPeer(peer);
    this.loop.repeat(tickMs, () => this.#tick());
  }

  /** `done` runs on the data thread, after the metadata that the command produced. */
  propose(command: Command, done: (outcome: Outcome) => void): void {
    const request = this.#nextRequest++;
    const { image, observers } = this.#node.cluster;
    const { index } = image;
    this.#proposals.set(request, (outcome) => {
      for (const observer of observers) observer.onOutcome?.(this.#data, outcome, index);
      done(outcome);
    });
    this.post({ kind: "propose", request, command });
  }

  post(input: ControlInput): void {
    this.loop.schedule(0, () => this.#step(input));
  }

  #step(input: ControlInput): void {
    this.core.step(input, this);
    if (this.#needsRegistration && this.core.clusterId) this.#register(this.core.clusterId);
  }

  #register(clusterId: string): void {
    const { id, drive, lostPageCache, cluster } = this.#node;
    const machine = cluster.options.machineOf(id);
    const isCoordinatorOnly = cluster.options.coordinators.includes(id);
    this.#needsRegistration = false;
    const command: Command = {
      kind: "register",
      node: id,
      host: "127.0.0.1",
      port: this.#node.port,
      listeners: this.#node.listeners,
      bootstrapUsers: [],
      peerHost: this.core.address.host,
      peerPort: this.core.address.port,
      dataPort: 7100 + id,
      rack: cluster.options.rackOf(id),
      machine: machine === id ? -1 : machine,
      isCoordinatorOnly,
      version: "test",
      featureLevelMax: this.#node.featureLevelMax,
      fileDefaults: fileDefaultsOf(this.#data.settings),
      failedBoot: 0,
      lostCache: lostPageCache,
      isReplacement: this.#node.isReplacement,
      bootId: this.#data.settings.bootId,
      diskId: drive.id,
      bootCount: drive.bootCount,
      logPosition: drive.log.durable,
      clusterId,
    };
    this.propose(command, (outcome) => {
      if (outcome.kind !== "register") this.#needsRegistration = true;
      else if (outcome.result.code === 0) this.#data.isReady = true;
      else this.#node.reject(`${outcome.result.message}`);
    });
  }

  #tick(): void {
    const { id, cluster, nowMs, wallMs } = this.#node;
    const nodes = cluster.bootstrapNodes;
    if (
      this.core.clusterId === null &&
      nodes.every((peer) => peer === id || this.transport.isConnected(peer))
    )
      this.#step({ kind: "servers-discovered", nodes });
    this.#step({ kind: "tick", now: nowMs, wall: wallMs });
    const quorum = this.core.pollQuorum();
    if (quorum !== null) this.#data.post({ kind: "quorum-state", quorum });
    const state = this.#data.isReady ? this.core.pollControllerState() : null;
    if (state !== null) this.#data.post({ kind: "controller-state", state });
  }

  // Transport events.

  onConnect(peer: SimNode): void {
    this.#step({ kind: "peer-up", node: peer.id, member: memberId(peer.drive.id) });
  }

  onDisconnect(node: NodeId, isRejected: boolean): void {
    this.#step({ kind: "peer-down", node, isRejected });
  }

  onInboundClosed(node: NodeId): void {
    this.#step({ kind: "inbound-closed", node });
  }

  onMessage(from: NodeId, bytes: Uint8Array): void {
    this.#step({ kind: "frame", from, bytes });
  }

  // Effects.

  append(offset: number, batch: Uint8Array): LogPosition {
    this.disk.flush();
    return this.#node.drive.metadata.append(offset, batch);
  }

  trim(offset: number): void {
    this.#node.drive.metadata.trim(offset);
    this.disk.flush();
  }

  committed(batches: Uint8Array): void {
    const copy = new Uint8Array(batches);
    this.#node.cluster.onCommitted(this.#node, copy);
    this.#data.post({ kind: "metadata", batches: copy });
  }

  outcome(request: number, outcome: Outcome): void {
    const done = this.#proposals.get(request) ?? fail(`proposal ${request} completed twice`);
    this.#proposals.delete(request);
    this.#data.loop.schedule(0, () => done(outcome));
  }

  snapshot(index: number, bytes: Uint8Array): void {
    // The engine writes one snapshot at a time.
    if (this.#isWritingSnapshot)
      return this.loop.schedule(0, () => this.#step({ kind: "snapshot-failed", index }));
    this.#isWritingSnapshot = true;
    const copy = new Uint8Array(bytes);
    this.#node.scheduleIo("write", this.loop, 4 * this.#node.diskLatency().sync, () => {
      this.#isWritingSnapshot = false;
      if (this.#node.failsSnapshots) return this.#step({ kind: "snapshot-failed", index });
      this.#node.drive.metadata.snapshot = copy;
      this.#step({ kind: "snapshot-done", index });
    });
  }

  readSnapshot(): Uint8Array | null {
    return this.#node.drive.metadata.snapshot;
  }

  send(to: NodeId, message: Uint8Array): void {
    this.transport.send(to, new Uint8Array(message));
  }

  setPeers(nodes: readonly PeerEndpoint[]): void {
    for (const { node } of nodes) this.transport.addPeer(node);
  }

  log(level: string, event: string, fields: object): void {
    this.#node.log(level, event, fields);
  }

  fatal(event: string, fields: object): void {
    if (event === "node-rejected")
      return this.loop.schedule(0, () => this.#node.reject(JSON.stringify(fields)));
    fail(`node ${this.#node.id} exited with ${event} ${JSON.stringify(fields)}`);
  }
}
