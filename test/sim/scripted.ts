// The simulated cluster for tests that script an exact sequence of events. The nodes are complete
// and use Raft, but there is no latency, data threads see time pass only in `tick`, and the test
// decides when the failure detector notices a node.

import { type Command, isOffline, type Outcome } from "../../src/contracts/host/commands.ts";
import { type NodeId, nodeId } from "../../src/base/ids.ts";
import type { Call, Input } from "../../src/contracts/host/node_contract.ts";
import type { Settings } from "../../src/contracts/host/settings.ts";
import type { ClusterImage } from "../../src/core/metadata/metadata.ts";
import { peerProbeIntervalMs } from "../../src/limits/limits.ts";
import type { peerApis } from "../../src/server/requests/request.ts";
import { Cluster } from "./cluster.ts";
import { DataThread } from "./node/data_thread.ts";
import { tickMs } from "./node/event_loop.ts";
import { type Drive, type SimNode, wallClockStartMs } from "./node/node.ts";
import { addressOf } from "./node/transport.ts";
import { SimRandom } from "./random.ts";
import type { RemoteSettings } from "../../src/contracts/host/remote_tasks.ts";
import type { SimBucket } from "./bucket.ts";

type ApiName = keyof typeof peerApis;

export interface ScriptedOptions {
  /** Static broker configs. */
  readonly kafka?: Readonly<Record<string, string>>;
  readonly replicationFactor?: number;
  readonly writeQuorum?: number;
  readonly durability?: Settings["durability"];
  readonly strategy?: Settings["copysetStrategy"];
  /** Puts each node in its own rack: "r1", "r2" and so on. */
  readonly hasRacks?: boolean;
  /** The rack of each node, one letter each, such as "aabc". */
  readonly racks?: string;
  /** The machine of each node, one letter each. */
  readonly machines?: string;
  /** The nodes that store no replicas. */
  readonly coordinators?: readonly number[];
  readonly blockShift?: number;
  readonly ringBytes?: number;
  readonly remote?: RemoteSettings;
  readonly authorization?: NonNullable<Settings["authorization"]>;
  readonly memory?: NonNullable<Settings["memory"]>;
  /** The highest level that the nodes support at first. */
  readonly featureLevel?: number;
  readonly clusterId?: string;
  /** The data directory of node 1. */
  readonly drive?: Drive;
  readonly createNode?: (...args: ConstructorParameters<typeof ScriptedNode>) => ScriptedNode;
}

/** Leaderships move only when the test causes it. */
const stayingLeaders = { "auto.leader.rebalance.enable": "false" };

/** Starts a cluster of one node. */
export function startNode(
  kafka: ScriptedOptions["kafka"] = {},
  options: ScriptedOptions = {},
): ScriptedNode {
  return new ScriptedCluster(1, { kafka, ...options }).node(1);
}

/** One process of a node. Requests skip the wire, and responses are recorded. */
export class ScriptedNode extends DataThread {
  readonly cluster: ScriptedCluster;
  /** The response is null for a request that has none (acks=0). */
  readonly responses: { readonly call: Call; readonly response: unknown }[] = [];
  readonly logs: { readonly level: string; readonly event: string }[] = [];
  readonly closed: { readonly connection: number; readonly reason: string }[] = [];
  /** Set this to an array to hold back disk reads until `releaseReads`. */
  heldReads: (() => Input)[] | null = null;
  /** Makes the control thread report this thread as hung. */
  appearsHung = false;
  #nextRoundAt = 0;

  constructor(cluster: ScriptedCluster, machine: SimNode, settings: Settings) {
    super(machine, settings);
    this.cluster = cluster;
    // A test decides when leaders move, and counts only the messages that it causes.
    this.node.broker.peerProbes.tick = () => {};
  }

  get wall(): number {
    return this.cluster.wall;
  }

  /** While false, records and metadata commit only in `sync`. */
  get autoSync(): boolean {
    return !this.machine.drive.metadata.isSyncHeld;
  }

  set autoSync(isEnabled: boolean) {
    this.machine.drive.metadata.isSyncHeld = !isEnabled;
    this.machine.process?.control.disk.flush();
  }

  sync(): void {
    this.store.syncAll();
    this.loop.schedule(0, () => this.step(this.store.progress));
    if (this.autoSync) return;
    this.autoSync = true;
    this.cluster.deliver();
    this.autoSync = false;
  }

  /** Queues a request. */
  send(name: ApiName, version: number, request: unknown, connection = 1): Call {
    const call = this.createCall(name, version, request, connection);
    this.post({ kind: "request", call });
    return call;
  }

  /** Sends a request and settles. Returns undefined if the response is still pending. */
  request<R = unknown>(
    name: ApiName,
    version: number,
    request: unknown,
    connection = 1,
  ): R | undefined {
    const call = this.send(name, version, request, connection);
    this.runUntilIdle();
    // The controller plans a limited amount of these per tick.
    if (/^(Create(Topics|Partitions)|DeleteTopics|(Incremental)?AlterConfigs)$/.test(name))
      for (let i = 0; i < 30 && this.responseTo(call) === undefined; i += 1)
        this.cluster.tickControl();
    return this.responseTo<R>(call);
  }

  responseTo<R = unknown>(call: Call): R | undefined {
    return this.responses.findLast((each) => each.call === call)?.response as R | undefined;
  }

  disconnect(connection: number): void {
    this.post({ kind: "closed", connection });
    this.runUntilIdle();
  }

  runUntilIdle(): void {
    this.cluster.runUntilIdle();
  }

  /** Advances both threads of a single node by `ms` in one tick. */
  tick(ms: number): void {
    const { clock } = this.machine.cluster;
    this.machine.process?.control.disk.flush();
    this.machine.monotonicSkewMs += Math.max(0, ms - tickMs);
    clock.runTo(clock.now + Math.min(ms, tickMs));
    this.cluster.tick(ms, ms);
  }

  /** Loses all unsynced data and returns the restarted node. */
  powerCut(): ScriptedNode {
    return this.cluster.restart(this.machine.id);
  }

  releaseReads(): void {
    const heldReads = this.heldReads ?? [];
    this.heldReads = null;
    for (const read of heldReads) this.readLater(read);
    this.runUntilIdle();
  }

  override start(): void {
    this.step(this.cluster.currentTickOf(this.machine.id));
    this.step(this.store.progress);
  }

  override step(input: Input): void {
    if (input.kind === "tick") this.#readClocks(input.now);
    super.step(input);
  }

  /** Stands in for the pongs: as often as probes would bring them, and at once for an unknown clock. */
  #readClocks(now: number): void {
    const { clock } = this.node.broker.partitions;
    const isRound = now >= this.#nextRoundAt;
    if (isRound) this.#nextRoundAt = now + peerProbeIntervalMs;
    if (!isRound && !clock.isUncertain) return;
    for (const { node } of this.image.nodes())
      if (isRound || !clock.hasReadingOf(node)) clock.onReading(node, this.cluster.wallOf(node));
  }

  override msSinceTick(): number {
    return this.appearsHung ? 60_000 : 0;
  }

  protected override flush(): void {
    // `runUntilIdle` and `sync` do the writing.
  }

  protected override readLater(read: () => Input): void {
    if (this.heldReads === null) super.readLater(read);
    else this.heldReads.push(read);
  }

  override transmit(to: NodeId, parts: readonly Uint8Array[]): void {
    const { id, cluster } = this.machine;
    if (!cluster.network.isBlocked(addressOf(id, "data"), addressOf(to, "data")))
      super.transmit(to, parts);
  }

  override reply(call: Call, response: unknown): void {
    this.responses.push({ call, response: structuredClone(response) });
  }

  override close(connection: number, reason: string): void {
    this.closed.push({ connection, reason });
  }

  override log(level: string, event: string): void {
    this.logs.push({ level, event });
  }
}

export class ScriptedCluster {
  /** The latest process of each node. */
  readonly nodes = new Map<NodeId, ScriptedNode>();
  readonly #cluster: Cluster;
  #elapsedMs = 0;

  constructor(count: number, options: ScriptedOptions = {}) {
    const {
      kafka = {},
      strategy = "per_partition",
      hasRacks,
      racks,
      machines,
      coordinators = [],
      ringBytes,
      createNode,
      drive,
      featureLevel,
      ...quorum
    } = options;
    this.#cluster = new Cluster(count, new SimRandom(1), {
      settings: {
        clusterId: "AAAAAAAAAAAAAAAAAAAAAQ",
        kafka: new Map(Object.entries({ ...(count > 1 && stayingLeaders), ...kafka })),
        copysetStrategy: strategy,
        ...quorum,
      },
      ...(ringBytes !== undefined && { ringBytes }),
      coordinators,
      rackOf: (id) => (hasRacks ? `r${id}` : (racks?.[id - 1] ?? null)),
      machineOf: (id) => nodeId(machines ? machines.indexOf(machines.charAt(id - 1)) + 1 : id),
      createDataThread: (machine, settings) => {
        const node =
          createNode?.(this, machine, settings) ?? new ScriptedNode(this, machine, settings);
        this.nodes.set(machine.id, node);
        return node;
      },
    });
    if (drive !== undefined) this.#cluster.node(1).drive = drive;
    for (const machine of this.#cluster.nodes) {
      machine.featureLevelMax = featureLevel ?? machine.featureLevelMax;
      machine.start();
    }
    this.#awaitReady();
  }

  /** The latest committed metadata. */
  get image(): ClusterImage {
    return this.#cluster.image;
  }

  get bucket(): SimBucket {
    return this.#cluster.bucket;
  }

  get wall(): number {
    return wallClockStartMs + this.#elapsedMs;
  }

  /** The node's own clock, which a test makes wrong with `machine.wallSkewMs`. */
  wallOf(id: number): number {
    return this.wall + this.#cluster.node(id).wallSkewMs;
  }

  currentTickOf(id: number): Input {
    return { kind: "tick", now: 1000 + this.#elapsedMs, wall: this.wallOf(id) };
  }

  get #running(): ScriptedNode[] {
    return [...this.nodes.values()].filter(({ loop }) => !loop.isStopped);
  }

  node(id: number): ScriptedNode {
    const node = this.nodes.get(nodeId(id));
    if (node === undefined) throw new Error(`there is no node ${id}`);
    return node;
  }

  /** Drops replication messages between two nodes until `heal`. Metadata still flows. */
  partition(a: number, b: number): void {
    this.#cluster.network.partition([addressOf(a, "data")], [addressOf(b, "data")], "both");
  }

  heal(): void {
    this.#cluster.network.heal();
    this.#awaitReady();
  }

  /** Stops the node's data thread. Its control thread keeps voting, and hides this until `fence`. */
  kill(id: number): void {
    this.node(id).loop.isStopped = true;
  }

  /** Has the failure detector fence the node, which moves its leaderships. */
  fence(id: number): void {
    this.#setFenced(id, true);
  }

  unfence(id: number): void {
    this.#setFenced(id, false);
  }

  #setFenced(id: number, isFenced: boolean): void {
    this.node(id).appearsHung = isFenced;
    this.#runUntil(() => isOffline(this.image.nodeOf(nodeId(id))?.state ?? "fenced") === isFenced);
    this.runUntilIdle();
  }

  /** Restarts the node after a power failure, or on an empty disk. */
  restart(id: number, { losesDisk = false } = {}): ScriptedNode {
    const machine = this.#cluster.node(id);
    machine.cutPower(0);
    if (losesDisk) machine.replaceDrive();
    return this.#start(machine);
  }

  /** Adds a node with the next id. */
  addNode(): ScriptedNode {
    return this.#start(this.#cluster.addNode());
  }

  #start(machine: SimNode): ScriptedNode {
    machine.start();
    this.#awaitReady();
    return this.node(machine.id);
  }

  #awaitReady(): void {
    const { network } = this.#cluster;
    const isLinked = ({ machine, transport }: ScriptedNode, peer: NodeId): boolean =>
      peer === machine.id ||
      (transport.isConnected(peer) && !transport.isStale(peer)) ||
      network.isBlocked(addressOf(machine.id, "data"), addressOf(peer, "data"));
    const peers = [...this.nodes.keys()];
    this.#runUntil(() =>
      this.#running.every(
        (node) =>
          node.isReady &&
          node.machine.process?.control.core.leader !== null &&
          peers.every((peer) => isLinked(node, peer)),
      ),
    );
    this.runUntilIdle();
  }

  /** Commits a metadata command and delivers it to the nodes. */
  commit(command: Command): Outcome | undefined {
    let result: Outcome | undefined;
    this.#running[0]?.machine.process?.control.propose(command, (outcome) => {
      result = outcome;
    });
    this.#runUntil(() => result !== undefined);
    return result;
  }

  createTopic(name: string, partitions: number): void {
    const topic = {
      name,
      partitions,
      replicationFactor: -1,
      assignments: [],
      configs: [],
      internal: false,
    };
    this.commit({ kind: "create-topics", topics: [topic], validateOnly: false });
  }

  /** Lets time pass for the control threads only, for elections and failure detection. */
  #runUntil(isDone: () => boolean): void {
    const { clock } = this.#cluster;
    const deadline = clock.now + 30_000;
    for (this.deliver(); !isDone(); clock.runTo(clock.now + tickMs))
      if (clock.now > deadline)
        throw new Error("the cluster made no progress for 30 virtual seconds");
  }

  /** Runs one tick of the control threads only. */
  tickControl(): void {
    this.#cluster.clock.runTo(this.#cluster.clock.now + tickMs);
    this.runUntilIdle();
  }

  /** Delivers all queued requests, messages and reads without syncing records. */
  deliver(): void {
    this.#cluster.clock.runTo(this.#cluster.clock.now);
  }

  /** Delivers and syncs until the cluster is idle. */
  runUntilIdle(): void {
    for (;;) {
      this.deliver();
      const unsynced = this.#running.filter(
        ({ autoSync, store, machine }) =>
          autoSync && !machine.isDiskStalled && store.durable < store.staged,
      );
      if (unsynced.length === 0) return;
      for (const node of unsynced) node.sync();
    }
  }

  /** Advances the data threads' clocks, and settles after each tick. */
  tick(ms: number, stepMs = tickMs): void {
    const endMs = this.#elapsedMs + ms;
    do {
      this.#elapsedMs = Math.min(endMs, this.#elapsedMs + stepMs);
      for (const node of this.#running) {
        if (!node.machine.isDiskStalled) node.store.write();
        node.post(this.currentTickOf(node.machine.id));
        node.loop.schedule(0, () => node.step(node.store.progress));
      }
      this.runUntilIdle();
    } while (this.#elapsedMs < endMs);
  }
}
