// The control Worker: carries the ControlNode on the metadata store. It has a heap, a loop and a
// store of its own, so that a busy data thread never delays it.

import { assert } from "../../base/assert.ts";
import { hostname } from "node:os";
import { isWildcard } from "../../base/address.ts";
import {
  leaderEpoch,
  memberId,
  type NodeId,
  noTopicId,
  offset,
  partitionIndex,
  ticket,
  type Ticket,
} from "../../base/ids.ts";
import type { Outcome } from "../../base/commands.ts";
import { featureLevelMax } from "../../core/metadata/metadata.ts";
import {
  type ControlEffects,
  type ControlInput,
  controlLimits,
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
  PeersStart,
  Registration,
  ToControl,
} from "../control/control_messages.ts";
import { damageFields } from "../disk/corruption.ts";
import { FullCollection } from "../lifecycle/periodic_gc.ts";
import type { Log } from "../observability/log.ts";
import { Pace } from "../lifecycle/ticker.ts";
import { type Loss, type PeerAddress, Peers, type PeerSink } from "../peers/peers.ts";
import { Pulse } from "../observability/event_loop_monitor.ts";

declare const self: Worker;

type Level = "debug" | "info" | "warn" | "error";

/** The journal is a stream of one epoch: terms stand in its records. */
const epoch = leaderEpoch(1);
/** Bytes of the log that one read brings at start. */
const replayBytes = 1024 * 1024;
const registerRemedy =
  "start most of the nodes; one that was removed joins again with an empty data directory";
const controllerRemedy = "start most of the nodes, or mend the network between them and this one";
/** A stop waits so long for what was proposed: without a majority nobody answers. */
const answersMsMax = 1000;
/** A start that waits so long for the other nodes says so. */
const silentStartMs = 2000;
/** Requests of our own; no client asks here. */
const registerRequest = 0;

function tell(message: FromControl): void {
  self.postMessage(message);
}

class ControlServer implements ControlEffects, PeerSink {
  readonly #start: ControlStart;
  readonly #store: Store;
  readonly #node: ControlNode;
  readonly #peers: Peers | null;
  readonly #pulse: Pulse;
  readonly #fullCollection = new FullCollection();
  #stream = 0;
  #end = 0;
  #next = 0;
  /** The journal is read again. */
  #replayDone = false;
  /** Null until the data thread is there. */
  #own: Registration | null = null;
  #registration: "none" | "asked" | "done" = "none";
  /** When a start that still waits for the others says so; infinite: it has, or need not. */
  #tellWaitAt = Number.POSITIVE_INFINITY;
  #cluster: string | null = null;
  #hasController = true;
  /** The metadata cannot be used: no input may follow. */
  #dead = false;
  #stopping = false;
  #stopBy = 0;
  #nextRequest = 1;
  /** Index of the snapshot under way, by request. */
  readonly #snapshots = new Map<number, number>();
  readonly #pace: Pace;
  #dataTicks = -1;
  #dataTickedAt = 0;
  #tail: Ticket = ticket(0);
  #durable: Ticket = ticket(0);

  constructor(start: ControlStart) {
    const { settings, peers, electionTimeoutMs, heartbeatMs, rebuildDelayMs } = start;
    this.#start = start;
    this.#store = Store.of(start.libraryPath, start.store);
    this.#peers = peers === null ? null : this.#listen(peers);
    const own = this.#peers === null ? null : new OwnAddress(this.#peers, peers?.host ?? "");
    this.#node = new ControlNode(settings, {
      member: memberId(start.diskId),
      hasPeers: (peers?.servers.length ?? 0) > 0,
      address: () => own?.now() ?? { host: "", port: 0 },
      dataAgeMs: () => this.#dataAgeMs(),
      electionTimeoutMs,
      heartbeatMs,
      rebuildDelayMs,
      limits: controlLimits,
    });
    this.#pulse = new Pulse(start.beats);
    this.#pace = new Pace(
      (now, intervalMs) => this.#tick(now, intervalMs),
      () => this.#node.hasCompany || !this.#node.idle,
    );
  }

  /** By this thread's clock: how long ago the data thread has counted on. */
  #dataAgeMs(): number {
    const [ticks = 0] = this.#start.dataTicks;
    const now = performance.now();
    if (ticks !== this.#dataTicks) {
      this.#dataTicks = ticks;
      this.#dataTickedAt = now;
    }
    return now - this.#dataTickedAt;
  }

  #listen({ host, port, secret }: PeersStart): Peers {
    const { settings, diskId } = this.#start;
    const levels = { levelKnown: featureLevelMax, levelUsed: 0 };
    const self = { node: settings.nodeId, disk: diskId, cluster: null, secret, ...levels };
    const say =
      (level: Level): Log[Level] =>
      (event, fields) =>
        this.log(level, event, fields);
    const log = { debug: say("debug"), info: say("info"), warn: say("warn"), error: say("error") };
    return Peers.listen({ self, channel: "control", host, port, sink: this, log });
  }

  begin(): void {
    const snapshot = this.readSnapshot();
    if (snapshot !== null) this.#node.step({ kind: "snapshot-read", bytes: snapshot }, this);
    const entry = this.#store.openStream(noTopicId, partitionIndex(0));
    if (entry === null)
      return tell({ kind: "failed", message: "the metadata store cannot be opened" });
    this.#stream = entry.stream;
    this.#end = entry.end;
    this.#store.attach(() => this.#poll());
    this.#replayFrom(entry, Math.max(entry.logStart, 1));
    this.#poll();
  }

  /** One input, and what follows from where the node stands then. */
  #step(input: ControlInput): void {
    if (this.#dead) return;
    this.#node.step(input, this);
    if (this.#replayDone) this.#belong();
    this.#peers?.flush();
  }

  register(registration: Registration): void {
    this.#own = registration;
    if (this.#replayDone) this.#belong();
    this.#peers?.flush();
  }

  /** Registers this life of the node, as soon as it belongs to a cluster. */
  #belong(): void {
    const { clusterId } = this.#node;
    if (this.#own === null || this.#dead) return;
    if (clusterId === null || clusterId === "" || this.#registration !== "none") return;
    this.#registration = "asked";
    if (this.#cluster === null) {
      this.#peers?.join(clusterId, this.#node.image.featureLevel);
      this.#tellWaitAt = performance.now() + silentStartMs;
    }
    this.#cluster = clusterId;
    const { settings } = this.#start;
    const { host: peerHost, port: peerPort } = this.#node.address;
    const own = { life: settings.life, peerHost, peerPort, clusterId };
    const command = { kind: "register", ...this.#own, ...own } as const;
    this.#node.step({ kind: "propose", request: registerRequest, command }, this);
  }

  cut(nodes: ReadonlySet<NodeId>): void {
    this.#peers?.cut(nodes);
  }

  propose(message: Extract<ToControl, { kind: "propose" }>): void {
    this.#pace.touch();
    this.#step({ kind: "propose", request: message.request, command: message.command });
  }

  stop(): void {
    this.#stopping = true;
    this.#stopBy = performance.now() + answersMsMax;
    this.#step({ kind: "leave" });
    this.#maybeStopped();
  }

  #replayFrom(entry: Pick<StreamEntry, "stream" | "end">, from: number): void {
    if (this.#dead) return;
    this.#next = from;
    if (from >= entry.end) return this.#replayed();
    const request = this.#newRequest();
    const status = this.#store.readLater(
      request,
      entry.stream,
      offset(from),
      offset(entry.end),
      replayBytes,
      true,
    );
    if (status !== Status.ok)
      tell({ kind: "failed", message: `the metadata log cannot be read at index ${from}` });
  }

  #replayed(): void {
    this.#replayDone = true;
    this.#step({ kind: "start" });
    this.know([]);
    this.#pace.start();
  }

  /** What waits is refused only after a long time, and a person looks at a node that says nothing. */
  #tellWait(now: number): void {
    if (now < this.#tellWaitAt) return;
    this.#tellWaitAt = Number.POSITIVE_INFINITY;
    if (this.#registration !== "done")
      this.#notRegistered("no leader of the metadata has answered");
  }

  #notRegistered(because: string): void {
    this.log("warn", "not-registered", { because, remedy: registerRemedy });
  }

  #tick(now: number, intervalMs: number): void {
    if (this.#dead) return;
    this.#tellWait(now);
    this.#pulse.beat(now, intervalMs);
    this.#fullCollection.beat();
    if (this.#cluster === null && this.#peers !== null) {
      const nodes = this.#peers.answering(this.#start.peers?.servers ?? []);
      if (nodes !== null) this.#step({ kind: "listed", nodes });
    }
    this.#step({ kind: "tick", now: Math.floor(now), wall: Date.now() });
    this.#tellController();
    this.#maybeStopped();
  }

  /** A node that has not registered yet serves nobody, and says so by itself. */
  #tellController(): void {
    const { hasController } = this.#node;
    if (hasController === this.#hasController || this.#registration !== "done") return;
    this.#hasController = hasController;
    tell({ kind: "controller-state", hasController });
    if (hasController) return this.log("info", "controller-heard", {});
    const because = "no leader of the metadata is heard";
    this.log("warn", "no-controller", { because, remedy: controllerRemedy });
  }

  #poll(): void {
    if (this.#dead) return;
    for (let more = true; more; ) {
      const progress = this.#store.poll();
      more = progress.more;
      if (progress.failure !== 0) {
        return tell({
          kind: "failed",
          message: `a write or sync of the metadata log failed (error ${progress.failure})`,
        });
      }
      this.#durable = progress.durable;
      for (const completion of progress.completions) this.#complete(completion);
      const { written, durable, credit } = progress;
      this.#step({ kind: "appended", written, durable, credit });
    }
    this.#maybeStopped();
  }

  #complete(completion: Completion): void {
    if (completion.kind === CompletionKind.read) {
      const bytes = this.#store.takeSlot(completion.slot, completion.bytes);
      if (completion.status === Status.damaged) return this.#replayBehind(this.#next);
      if (completion.status !== Status.ok || bytes.byteLength === 0) {
        return tell({
          kind: "failed",
          message: `the metadata log cannot be read at index ${this.#next}: its bytes are damaged or missing`,
        });
      }
      this.#node.step({ kind: "replay", batches: bytes }, this);
      return this.#replayFrom({ stream: this.#stream, end: this.#end }, completion.nextOffset);
    }
    if (completion.kind === CompletionKind.damage) {
      const fields = { ...damageFields("meta", completion) };
      return tell({ kind: "log", level: "error", event: "damaged", fields });
    }
    if (completion.kind !== CompletionKind.snapshot) return;
    const index = this.#snapshots.get(completion.request);
    if (index === undefined) return;
    this.#snapshots.delete(completion.request);
    const kind = completion.status === Status.ok ? "snapshot-done" : "snapshot-failed";
    this.#step({ kind, index });
  }

  /** A record of the journal is damaged: the ones behind it tell what is missing. */
  #replayBehind(at: number): void {
    this.log("error", "journal-damaged", { record: at });
    this.#node.step({ kind: "replay-damaged", offset: at }, this);
    this.#replayFrom({ stream: this.#stream, end: this.#end }, at + 1);
  }

  #newRequest(): number {
    const request = this.#nextRequest;
    this.#nextRequest += 1;
    return request;
  }

  /** Everything that was appended is durable, so nothing that was answered can be lost. */
  #maybeStopped(): void {
    if (!this.#stopping || this.#durable < this.#tail) return;
    if (!this.#node.idle && performance.now() < this.#stopBy) return;
    this.#stopping = false;
    this.#pace.stop();
    this.#store.detach();
    this.#peers?.close();
    tell({ kind: "stopped" });
  }

  append(at: number, batch: Uint8Array): Ticket {
    const before = offset(at - 1);
    const position = this.#store.append(this.#stream, epoch, offset(at), 1, before, true, batch);
    assert(position !== null, "an append within the credit is staged");
    this.#tail = position;
    return this.#tail;
  }

  committed(batches: Uint8Array): void {
    const bytes = new Uint8Array(batches);
    self.postMessage({ kind: "metadata", batches: bytes } satisfies FromControl, [bytes.buffer]);
  }

  outcome(request: number, outcome: Outcome): void {
    if (request !== registerRequest) return tell({ kind: "outcome", request, outcome });
    if (outcome.kind === "register" && outcome.verdict.code === 0) {
      this.#registration = "done";
      return tell({ kind: "ready" });
    }
    // Nobody leads the metadata yet, or not any more: it is asked again.
    if (outcome.kind === "refused") {
      this.#registration = "none";
      return this.#notRegistered(outcome.verdict.message ?? "");
    }
    const verdict = outcome.kind === "register" ? outcome.verdict.message : null;
    const message = `this node could not be registered: ${verdict ?? outcome.kind}`;
    tell({ kind: "refused", message });
  }

  snapshot(index: number, bytes: Uint8Array): void {
    const request = this.#newRequest();
    this.#snapshots.set(request, index);
    const status = this.#store.snapshotWrite(request, index, bytes);
    if (status === Status.ok) return;
    this.#snapshots.delete(request);
    queueMicrotask(() => this.#step({ kind: "snapshot-failed", index }));
  }

  readSnapshot(): Uint8Array | null {
    const bytes = this.#store.snapshotRead()?.bytes;
    return bytes === undefined || bytes.byteLength === 0 ? null : bytes;
  }

  trim(at: number): void {
    this.#store.trim(this.#stream, offset(at));
  }

  send(to: NodeId, message: Uint8Array): void {
    this.#peers?.send(to, [message]);
  }

  know(nodes: readonly PeerAddress[]): void {
    const named = this.#start.peers?.servers.map((each) => ({ ...each, node: null })) ?? [];
    // It may end a connection, which is an input: the step that asks for it has to be over.
    queueMicrotask(() => this.#peers?.know([...nodes, ...named]));
  }

  frame(from: NodeId, frame: Uint8Array): void {
    this.#step({ kind: "frame", from, bytes: new Uint8Array(frame) });
  }

  up(node: NodeId): void {
    const disk = this.#peers?.identityOf(node)?.disk;
    if (disk !== undefined) this.#step({ kind: "peer-up", node, member: memberId(disk) });
  }

  down(node: NodeId, why: Loss): void {
    this.#step({ kind: "peer-down", node, isRefused: why === "refused" });
  }

  log(
    level: "debug" | "info" | "warn" | "error",
    event: string,
    fields: Readonly<Record<string, string | number>>,
  ): void {
    tell({ kind: "log", level, event, fields });
  }

  fatal(event: string, fields: Readonly<Record<string, string | number>>): void {
    this.#dead = true;
    const words = Object.entries(fields).map(([name, value]) => `${name} ${value}`);
    tell({
      kind: "failed",
      message: `the metadata log cannot be used: ${event} (${words.join(", ")})`,
    });
  }
}

/** Where this node tells others to find it. */
class OwnAddress {
  readonly #peers: Peers;
  readonly #host: string;

  constructor(peers: Peers, host: string) {
    this.#peers = peers;
    this.#host = host;
  }

  /** One that listens on all addresses is found by what the configuration calls it, or by its name. */
  now(): { readonly host: string; readonly port: number } {
    const { ownAddress, port } = this.#peers;
    if (!isWildcard(this.#host)) return { host: this.#host, port };
    return ownAddress !== null && !isWildcard(ownAddress.host)
      ? ownAddress
      : { host: hostname(), port };
  }
}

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
    case "cut":
      return server?.cut(message.nodes);
    case "stop":
      return server?.stop();
  }
};
