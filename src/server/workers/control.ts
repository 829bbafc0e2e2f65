// The control Worker runs the ControlNode on the metadata store. It has its own heap, event loop
// and store, so a busy data thread never delays it.

import { f64At } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { metadataCopyBytes } from "../../limits/limits.ts";
import { hostname } from "node:os";
import { formatAddress, isWildcard } from "../../base/address.ts";
import {
  leaderEpoch,
  memberId,
  type NodeId,
  noTopicId,
  offset,
  partitionIndex,
  toLogPosition,
  type LogPosition,
} from "../../base/ids.ts";
import { noLinks } from "../../base/link_progress.ts";
import type { Outcome } from "../../contracts/host/commands.ts";
import {
  featureLevelMax,
  featureLevelMin,
  findDiskConflict,
} from "../../core/metadata/metadata.ts";
import {
  type ControlEffects,
  type ControlInput,
  controlLimitsOf,
  ControlNode,
} from "../../core/node/node.ts";
import {
  type Completion,
  CompletionKind,
  Status,
  Store,
  type StreamEntry,
} from "../../storage/storage.ts";
import type {
  ControlStart,
  FromControl,
  PeerConfig,
  Registration,
  ToControl,
} from "../host/control/control_messages.ts";
import { ControlOutbox } from "../host/control/control_outbox.ts";
import { corruptionFields } from "../host/disk/corruption.ts";
import { deferJit, holdJit } from "../runtime/jit.ts";
import { isMemoryShort } from "../runtime/memory_watch.ts";
import { PeriodicGc } from "../runtime/periodic_gc.ts";
import type { Log } from "../observability/log.ts";
import { Activity, StallDetector } from "../process/stall_detector.ts";
import { StallReporter } from "../process/stall_reporter.ts";
import { Ticker } from "../process/ticker.ts";
import {
  type BootstrapServers,
  type DisconnectReason,
  type PeerAddress,
  PeerTransport,
  type PeerSink,
} from "../peers/peers.ts";
import { EventLoopMonitor } from "../observability/event_loop_monitor.ts";
import type { PeerCredentials } from "../config/security.ts";

declare const self: Worker;

type Level = "debug" | "info" | "warn" | "error";

/** The journal's stream has a single epoch; Raft terms are stored in its records. */
const epoch = leaderEpoch(1);
/** Bytes per read during replay. */
const replayBytes = 1024 * 1024;
const controllerRemedy =
  "start a majority of the nodes, or check that this node can connect to their peer ports, and they to this node's";
/** How long shutdown waits for pending proposals, which never complete without a quorum. */
const proposalDrainMsMax = 1000;
/** A node that is not registered after this long logs a warning. */
const registrationWarningMs = 2000;
const waitLogIntervalMs = 30_000;
/** Request ID of the registration. The data thread's IDs start at 1. */
const registerRequest = 0;

const outbox = new ControlOutbox((message, transfer) => self.postMessage(message, transfer));

function post(message: FromControl): void {
  outbox.post(message);
}

class ControlServer implements ControlEffects, PeerSink {
  readonly #start: ControlStart;
  readonly #store: Store;
  readonly #node: ControlNode;
  readonly #peers: PeerTransport | null;
  readonly #loopMonitor: EventLoopMonitor;
  readonly #stallReporter: StallReporter;
  readonly #periodicGc = new PeriodicGc();
  #stream = 0;
  #end = 0;
  #next = 0;
  #replayDone = false;
  /** Null until the data thread has started. */
  #registrationFields: Registration | null = null;
  #registration: "none" | "pending" | "done" = "none";
  /** When to warn about a slow registration; infinite if no warning is due. */
  #warnAt = Number.POSITIVE_INFINITY;
  #cluster: string | null = null;
  #knownPeers: readonly PeerAddress[] = [];
  #waitLoggedAt = performance.now() + registrationWarningMs - waitLogIntervalMs;
  #hasController = true;
  /** The metadata is unusable, so all further inputs are ignored. */
  #hasFailed = false;
  #stopping = false;
  #isStopped = false;
  #stopBy = 0;
  #nextRequest = 1;
  /** The store writes one snapshot at a time. */
  #writing: { readonly index: number; readonly bytes: Uint8Array } | null = null;
  /** The latest durable snapshot. Reading it again would block this thread on a stalled disk. */
  #snapshot: Uint8Array | null = null;
  readonly #ticker: Ticker;
  #tail: LogPosition = toLogPosition(0);
  #durable: LogPosition = toLogPosition(0);

  constructor(start: ControlStart) {
    const { settings, peers, electionTimeoutMs, heartbeatMs, rebuildDelayMs } = start;
    this.#start = start;
    this.#store = Store.of(start.libraryPath, start.store);
    this.#peers = peers === null ? null : this.#listen(peers);
    const own =
      this.#peers === null || peers === null ? null : new AdvertisedPeerAddress(this.#peers, peers);
    this.#stallReporter = new StallReporter(start.dataActivity, settings.nodeId);
    const stalls = new StallDetector(start.dataActivity);
    this.#node = new ControlNode(settings, {
      member: memberId(start.diskId),
      isReplacement: start.isReplacement,
      hasPeers: (peers?.servers.length ?? 0) > 0,
      address: () => own?.now() ?? { host: "", port: 0 },
      dataAgeMs: () => stalls.stalledMs(performance.now()),
      dataIndex: () => f64At(start.dataActivity, Activity.metadataIndex),
      diskWaitMs: () => f64At(start.dataActivity, Activity.diskWaitMs),
      silentPeerCount: () => f64At(start.dataActivity, Activity.silentPeerCount),
      pollHost: (node) => this.#peers?.pollHost(node) ?? false,
      linkMeter: () => this.#peers ?? noLinks,
      pauseGraceMs: start.pauseGraceMs,
      electionTimeoutMs,
      heartbeatMs,
      rebuildDelayMs,
      limits: controlLimitsOf(settings.memory),
    });
    this.#loopMonitor = new EventLoopMonitor(start.loopStats);
    this.#ticker = new Ticker(
      (now, intervalMs) => this.#tick(now, intervalMs),
      () => this.#node.hasPeers || !this.#node.isIdle,
    );
  }

  #listen({ host, port, credentials, clusterName }: PeerConfig): PeerTransport {
    const { settings, diskId } = this.#start;
    const levels = { featureLevelMax, featureLevel: featureLevelMin };
    const name = clusterName ? { text: clusterName, isJoining: true } : undefined;
    const self = {
      node: settings.nodeId,
      disk: diskId,
      cluster: null,
      name,
      ...credentials,
      ...levels,
    };
    const logAt =
      (level: Level): Log[Level] =>
      (event, fields) =>
        this.log(level, event, fields);
    const log = {
      debug: logAt("debug"),
      info: logAt("info"),
      warn: logAt("warn"),
      error: logAt("error"),
    };
    return PeerTransport.listen({ self, channel: "control", host, port, sink: this, log });
  }

  begin(): void {
    const bytes = this.#store.snapshotRead()?.bytes;
    if (bytes !== undefined && bytes.byteLength > 0) {
      this.#snapshot = bytes;
      this.#node.step({ kind: "snapshot-read", bytes }, this);
    }
    const entry = this.#store.openStream(noTopicId, partitionIndex(0));
    if (entry === null)
      return post({ kind: "failed", message: "the metadata store cannot be opened" });
    this.#stream = entry.stream;
    this.#end = entry.end;
    // The cluster ID is known only after the replay, but the journal's first record has it.
    if (entry.end > 1) this.#peers?.becomeMember();
    this.#store.attach(() => this.#poll());
    this.#replayFrom(entry, Math.max(entry.logStart, 1));
    this.#poll();
  }

  /** Processes one input, then registers the node if that has become possible. */
  #step(input: ControlInput): void {
    if (this.#hasFailed) return;
    this.#node.step(input, this);
    if (this.#replayDone) this.#maybeRegister();
    this.#peers?.flush();
  }

  register(registration: Registration): void {
    this.#registrationFields = registration;
    if (this.#replayDone) this.#maybeRegister();
    this.#peers?.flush();
  }

  /** Proposes this boot's registration once the cluster ID is known. */
  #maybeRegister(): void {
    const { clusterId } = this.#node;
    if (this.#registrationFields === null || this.#hasFailed) return;
    if (clusterId === null || clusterId === "" || this.#registration !== "none") return;
    if (this.#cluster === null) {
      this.#peers?.join(clusterId, this.#node.image.featureLevel);
      this.#warnAt = performance.now() + registrationWarningMs;
    }
    this.#cluster = clusterId;
    this.#registration = "pending";
    const { settings } = this.#start;
    const { host: peerHost, port: peerPort } = this.#node.address;
    const own = { bootId: settings.bootId, peerHost, peerPort, clusterId };
    const command = { kind: "register", ...this.#registrationFields, ...own } as const;
    this.#node.step({ kind: "propose", request: registerRequest, command }, this);
  }

  renew(credentials: PeerCredentials): void {
    this.#peers?.renew(credentials);
  }

  isolate(nodes: ReadonlySet<NodeId>): void {
    this.#peers?.isolate(nodes);
  }

  propose(message: Extract<ToControl, { kind: "propose" }>): void {
    // The data thread closes the store once this thread has stopped, and may still end requests.
    if (this.#isStopped) return;
    this.#ticker.touch();
    this.#step({ kind: "propose", request: message.request, command: message.command });
  }

  copyMetadata(): void {
    outbox.postMetadata("metadata-copy", this.#node.copyMetadata(this.#snapshot));
  }

  announceStop(): void {
    this.#step({ kind: "stopping" });
  }

  stop(): void {
    this.#stopping = true;
    this.#stopBy = performance.now() + proposalDrainMsMax;
    this.#step({ kind: "leave" });
    this.#maybeFinishStop();
  }

  #replayFrom(entry: Pick<StreamEntry, "stream" | "end">, from: number): void {
    if (this.#hasFailed) return;
    this.#next = from;
    if (from >= entry.end) return this.#finishReplay();
    const request = this.#newRequest();
    const status = this.#store.readAsync(
      request,
      entry.stream,
      offset(from),
      offset(entry.end),
      replayBytes,
      true,
    );
    if (status !== Status.ok)
      post({ kind: "failed", message: `the metadata log cannot be read at index ${from}` });
  }

  #finishReplay(): void {
    this.#replayDone = true;
    this.#step({ kind: "start" });
    if (this.#hasFailed) return;
    // Before connecting, so that a cluster that has replaced this node's cluster rejects it.
    const { clusterId, image } = this.#node;
    if (clusterId) this.#peers?.join(clusterId, image.featureLevel);
    this.setPeers(this.#knownPeers);
    this.#ticker.start();
  }

  /** A proposal takes a long time to expire, so warn the operator earlier. */
  #warnIfUnregistered(now: number): void {
    if (now < this.#warnAt) return;
    this.#warnAt = Number.POSITIVE_INFINITY;
    if (this.#registration !== "done") this.#logNotRegistered("no response from a controller");
  }

  /** A node with an empty data directory opens no client listener until it is in a cluster. */
  #logWaitForCluster(now: number, servers: BootstrapServers): void {
    if (this.#node.clusterId !== null || now < this.#waitLoggedAt + waitLogIntervalMs) return;
    this.#waitLoggedAt = now;
    if (servers.kind === "ambiguous")
      return this.log("warn", "waiting-for-cluster", {
        reason: servers.reason,
        remedy:
          "to form a new cluster, list each initial node once in cluster.bootstrap_servers, by its own name and not that of a Service or load balancer",
      });
    const reason =
      servers.kind === "found"
        ? "no controller has admitted this node"
        : "not all bootstrap servers are reachable";
    const remedy =
      "start the other nodes, and open these peer ports to this node. cluster.bootstrap_servers must list peer addresses if the nodes set server.peer_addr, and Kafka addresses if they do not. A new cluster needs all listed nodes, and an existing one a majority of its disks; if those are lost, see pyralog recover --help";
    const peers = (this.#start.peers?.servers ?? []).map(formatAddress).join(", ");
    this.log("info", "waiting-for-cluster", { reason, peers, remedy });
  }

  #logNotRegistered(reason: string): void {
    if (!this.#node.isRemoved)
      this.log("warn", "not-registered", { reason, remedy: controllerRemedy });
  }

  #tick(now: number, intervalMs: number): void {
    if (this.#hasFailed) return;
    // The data thread has stopped its ticks before it stops this thread.
    if (!this.#stopping) this.#stallReporter.check(now);
    this.#warnIfUnregistered(now);
    this.#loopMonitor.recordTick(now, intervalMs);
    this.#periodicGc.tick(() => isMemoryShort(this.#start.settings.memory?.limit));
    if (this.#cluster === null && this.#peers !== null) {
      const servers = this.#peers.nodesAt(this.#start.peers?.servers ?? []);
      if (servers.kind === "found")
        this.#step({ kind: "servers-discovered", nodes: servers.nodes });
      this.#logWaitForCluster(now, servers);
    }
    this.#step({ kind: "tick", now: Math.floor(now), wall: Date.now() });
    this.#reportControllerState();
    const quorum = this.#node.pollQuorum();
    if (quorum !== null) post({ kind: "quorum-state", quorum });
    this.#maybeFinishStop();
  }

  /** Skipped before registration, which has its own warning. */
  #reportControllerState(): void {
    const state = this.#registration === "done" ? this.#node.pollControllerState() : null;
    if (state === null) return;
    post({ kind: "controller-state", state });
    const { hasController } = state;
    if (hasController === this.#hasController) return;
    this.#hasController = hasController;
    if (hasController) return this.log("info", "controller-available", {});
    const reason = "no active controller";
    this.log("warn", "no-controller", { reason, remedy: controllerRemedy });
  }

  #poll(): void {
    if (this.#hasFailed) return;
    for (let more = true; more;) {
      const progress = this.#store.poll();
      more = progress.more;
      if (progress.failure !== 0) {
        return post({
          kind: "failed",
          message: `a write or sync of the metadata log failed (error ${progress.failure}). Check the disk; the next start re-validates the log.`,
        });
      }
      this.#durable = progress.durable;
      for (const completion of progress.completions) this.#complete(completion);
      const { written, durable, credit } = progress;
      this.#step({ kind: "appended", written, durable, credit });
    }
    this.#maybeFinishStop();
  }

  #complete(completion: Completion): void {
    if (completion.kind === CompletionKind.read) {
      const bytes = this.#store.takeSlot(completion.slot, completion.bytes);
      if (completion.status === Status.corrupt) return this.#replayAfter(this.#next);
      if (completion.status !== Status.ok || bytes.byteLength === 0) {
        return post({
          kind: "failed",
          message: `the metadata log cannot be read at index ${this.#next}: the data is corrupt or missing`,
        });
      }
      this.#node.step({ kind: "replay", batches: bytes }, this);
      return this.#replayFrom({ stream: this.#stream, end: this.#end }, completion.nextOffset);
    }
    if (completion.kind === CompletionKind.corruption) {
      const fields = { ...corruptionFields("meta", completion) };
      return post({ kind: "log", level: "error", event: "corruption", fields });
    }
    if (completion.kind !== CompletionKind.snapshot || this.#writing === null) return;
    const { index, bytes } = this.#writing;
    if (completion.status === Status.ok) this.#snapshot = bytes;
    this.#writing = null;
    const kind = completion.status === Status.ok ? "snapshot-done" : "snapshot-failed";
    this.#step({ kind, index });
  }

  /** Continues after a corrupt journal record. The later records show what is missing. */
  #replayAfter(at: number): void {
    this.log("error", "journal-corrupt", { record: at });
    this.#node.step({ kind: "replay-corrupt", offset: at }, this);
    this.#replayFrom({ stream: this.#stream, end: this.#end }, at + 1);
  }

  #newRequest(): number {
    const request = this.#nextRequest;
    this.#nextRequest += 1;
    return request;
  }

  /** Completes a shutdown once every append is durable. */
  #maybeFinishStop(): void {
    if (!this.#stopping || this.#durable < this.#tail) return;
    if (!this.#node.isIdle && this.#hasController && performance.now() < this.#stopBy) return;
    this.#stopping = false;
    this.#isStopped = true;
    this.#ticker.stop();
    this.#store.detach();
    this.#peers?.close();
    post({ kind: "stopped" });
  }

  append(at: number, batch: Uint8Array): LogPosition {
    const before = offset(at - 1);
    const position = this.#store.append(this.#stream, epoch, offset(at), 1, before, true, batch);
    assert(position !== null, "an append within the credit is staged");
    this.#tail = position;
    return this.#tail;
  }

  committed(batches: Uint8Array): void {
    outbox.postMetadata("metadata", [batches]);
  }

  outcome(request: number, outcome: Outcome): void {
    if (request !== registerRequest) return post({ kind: "outcome", request, outcome });
    if (outcome.kind === "register" && outcome.result.code === 0) {
      this.#registration = "done";
      return post({ kind: "ready" });
    }
    // There is no controller at the moment. The next step retries.
    if (outcome.kind === "rejected") {
      this.#registration = "none";
      return this.#logNotRegistered(outcome.result.message ?? "");
    }
    const result = outcome.kind === "register" ? outcome.result.message : null;
    const message = `this node could not be registered: ${result ?? outcome.kind}`;
    // The check at startup misses an owner whose registration was not yet known to be committed.
    const { settings, diskId } = this.#start;
    const isWrongDisk = findDiskConflict(this.#node.image, settings.nodeId, diskId) !== null;
    post({ kind: isWrongDisk ? "wrong-disk" : "rejected", message });
  }

  snapshot(index: number, bytes: Uint8Array): void {
    const fail = (): void => queueMicrotask(() => this.#step({ kind: "snapshot-failed", index }));
    if (this.#writing !== null) return fail();
    this.#writing = { index, bytes };
    const request = this.#newRequest();
    const copyFrom = (position: number): void => {
      const end = Math.min(bytes.byteLength, position + metadataCopyBytes);
      if (this.#store.snapshotWrite(request, index, bytes, position, end) !== Status.ok) {
        this.#writing = null;
        fail();
      } else if (end < bytes.byteLength) setImmediate(() => this.#isStopped || copyFrom(end));
    };
    copyFrom(0);
  }

  readSnapshot(): Uint8Array | null {
    return this.#snapshot;
  }

  trim(at: number): void {
    this.#store.trim(this.#stream, offset(at));
  }

  send(to: NodeId, message: Uint8Array): void {
    this.#peers?.send(to, [message]);
  }

  setPeers(nodes: readonly PeerAddress[]): void {
    this.#knownPeers = nodes;
    const bootstrap = this.#start.peers?.servers.map((each) => ({ ...each, node: null })) ?? [];
    // Deferred, because closing a connection is an input and steps must not nest.
    queueMicrotask(() => this.#peers?.setPeers([...nodes, ...bootstrap]));
  }

  onFrame(from: NodeId, frame: Uint8Array): void {
    this.#step({ kind: "frame", from, bytes: new Uint8Array(frame) });
  }

  /** The two processes would keep evicting each other's connections, so the registered one stays. */
  onSameDisk(address: PeerAddress): void {
    if (this.#registration === "done" || this.#hasFailed) return;
    this.fatal("node-rejected", {
      reason: `the node at ${formatAddress(address)} runs on a copy of the same data directory: stop one of them, or give this one a new server.node_id and an empty data directory`,
    });
  }

  onConnect(node: NodeId): void {
    const disk = this.#peers?.identityOf(node)?.disk;
    if (disk !== undefined) this.#step({ kind: "peer-up", node, member: memberId(disk) });
  }

  onDisconnect(node: NodeId, reason: DisconnectReason): void {
    if (this.#registration === "done") holdJit();
    this.#step({ kind: "peer-down", node, isRejected: reason === "refused" });
  }

  onInboundClosed(node: NodeId): void {
    this.#step({ kind: "inbound-closed", node });
  }

  log(
    level: "debug" | "info" | "warn" | "error",
    event: string,
    fields: Readonly<Record<string, string | number>>,
  ): void {
    post({ kind: "log", level, event, fields });
  }

  fatal(event: string, fields: Readonly<Record<string, string | number>>): void {
    this.#hasFailed = true;
    if (event === "node-rejected")
      return post({
        kind: "wrong-disk",
        message: `this node could not be registered: ${fields["reason"]}`,
      });
    if (event === "unsupported-level")
      return post({ kind: "rejected", message: String(fields["reason"]) });
    const details = Object.entries(fields).map(([name, value]) => `${name} ${value}`);
    post({
      kind: "failed",
      message: `the metadata log cannot be used: ${event} (${details.join(", ")})`,
    });
  }
}

/** The peer address that this node advertises. */
class AdvertisedPeerAddress {
  readonly #peers: PeerTransport;
  readonly #host: string;
  /** The bootstrap hosts that are named like this machine. Stale DNS can lead the others here too. */
  readonly #namesakes: readonly string[];

  constructor(peers: PeerTransport, { advertisedHost, host, servers }: PeerConfig) {
    this.#peers = peers;
    this.#host = advertisedHost ?? host;
    this.#namesakes = servers
      .map((each) => each.host)
      .filter((each) => each.split(".")[0] === hostname().split(".")[0]);
  }

  /** A wildcard is replaced by this node's entry in the bootstrap list, or by its host name. */
  now(): { readonly host: string; readonly port: number } {
    const { port } = this.#peers;
    if (!isWildcard(this.#host)) return { host: this.#host, port };
    const own = this.#peers.ownAddresses.find(({ host }) =>
      this.#namesakes.length > 0 ? this.#namesakes.includes(host) : !isWildcard(host),
    );
    return own ?? { host: hostname(), port };
  }
}

deferJit();

let server: ControlServer | null = null;

self.onmessage = (event: MessageEvent<ToControl>) => {
  const message = event.data;
  switch (message.kind) {
    case "start":
      server = new ControlServer(message);
      return server.begin();
    case "register":
      return server?.register(message.registration);
    case "propose":
      return server?.propose(message);
    case "renew":
      return server?.renew(message.credentials);
    case "isolate":
      return server?.isolate(message.nodes);
    case "stopping":
      return server?.announceStop();
    case "copy-metadata":
      return server?.copyMetadata();
    case "stop":
      return server?.stop();
  }
};
