// Several nodes without sockets, threads or files: shipping data nodes on disks in memory, messages
// that arrive in order, and one metadata log in the place of the Raft group. Everything happens at
// once, so a test says what it does and looks at the end; a simulation sets `autoSettle` to false and
// a schedule of its own, and decides itself what happens when.

import type { Command, Outcome, PlannedCommand } from "../../src/base/commands.ts";
import { type NodeId, nodeId } from "../../src/base/ids.ts";
import { Random } from "../../src/base/random.ts";
import type { Settings } from "../../src/base/settings.ts";
import { ClusterImage, plan } from "../../src/core/metadata/metadata.ts";
import { encodeMetadata, readMetadata } from "../../src/wire/metadata_records.ts";
import { DataSide } from "./data_side.ts";
import { MemoryDisk } from "./memory_disk.ts";
import { InOrder, type Schedule } from "./schedule.ts";

const tickMs = 10;

export interface ManyNodesOptions {
  readonly kafka?: Readonly<Record<string, string>>;
  readonly replicationFactor?: number;
  readonly writeQuorum?: number;
  readonly strategy?: Settings["copysetStrategy"];
  /** Each node stands in a rack of its own, "r1" and so on. */
  readonly hasRacks?: boolean;
  /** For each life of a node. */
  readonly schedule?: (id: number) => Schedule;
}

export class OneOfMany extends DataSide {
  readonly #cluster: ManyNodes;
  isUp = true;

  constructor(cluster: ManyNodes, settings: Settings, disk: MemoryDisk, schedule: Schedule) {
    super(settings, disk, schedule, null);
    this.#cluster = cluster;
  }

  /** Metadata and messages come to a process, not to a disk. */
  receive(input: Parameters<DataSide["node"]["step"]>[0]): void {
    this.schedule.push(input.kind === "peer" ? `peer ${input.from}` : "control", () => input);
  }

  propose(request: number, command: Command): void {
    this.#cluster.propose(this, request, command);
  }

  transmit(to: NodeId, head: Uint8Array, payload: Uint8Array): void {
    const message = new Uint8Array(head.byteLength + payload.byteLength);
    message.set(head);
    message.set(payload, head.byteLength);
    const target = this.#cluster.nodes.get(to);
    if (target?.isUp !== true || !this.isUp) return;
    if (this.#cluster.isCut(this.settings.nodeId, to)) return;
    target.receive({ kind: "peer", from: this.settings.nodeId, message });
  }

  settle(): void {
    this.#cluster.settle();
  }
}

export class ManyNodes {
  readonly nodes = new Map<NodeId, OneOfMany>();
  readonly image: ClusterImage;
  readonly #log: Uint8Array[] = [];
  readonly #random = new Random([4, 3, 2, 1], 9);
  readonly #options: ManyNodesOptions;
  readonly #cuts = new Set<string>();
  /** What nodes propose while nothing happens by itself. */
  readonly #proposals: (() => void)[] = [];
  #lives = 0;
  /** False: messages, disks and proposals wait until somebody moves them. */
  autoSettle = true;
  now = 1_000;
  wall = 1_700_000_000_000;

  constructor(count: number, options: ManyNodesOptions = {}) {
    this.#options = options;
    this.image = new ClusterImage(this.#settings(1));
    for (let id = 1; id <= count; id += 1) this.start(id, new MemoryDisk(), 1);
  }

  #settings(id: number): Settings {
    const { kafka = {}, replicationFactor = 3, writeQuorum = 2, strategy } = this.#options;
    return {
      nodeId: nodeId(id),
      clusterId: "AAAAAAAAAAAAAAAAAAAAAQ",
      version: "0.0.0-test",
      bootId: this.#lives,
      segmentBytes: 64 * 1024 * 1024,
      durability: "fsync",
      replicationFactor,
      writeQuorum,
      copysetStrategy: strategy ?? "per_partition",
      kafka: new Map(Object.entries(kafka)),
      seed: [id, 2, 3, 4],
    };
  }

  /** A process on this disk, which registers; its first start brings a new disk. */
  start(id: number, disk: MemoryDisk, starts: number): OneOfMany {
    this.#lives += 1;
    const settings = this.#settings(id);
    const known = this.image.nodeOf(settings.nodeId);
    const diskId = starts === 1 ? `disk ${this.#lives}` : (known?.memberId ?? "");
    const schedule = this.#options.schedule?.(id) ?? new InOrder();
    const node = new OneOfMany(this, settings, disk, schedule);
    this.nodes.set(settings.nodeId, node);
    // A process knows the time before it hears of anybody.
    this.#tick(node);
    while (node.step());
    for (const batches of this.#log) node.receive({ kind: "metadata", batches });
    this.decide({
      kind: "register",
      node: settings.nodeId,
      host: "127.0.0.1",
      port: 9000 + id,
      peerHost: "127.0.0.1",
      peerPort: 7000 + id,
      dataPort: 7100 + id,
      rack: this.#options.hasRacks === true ? `r${id}` : null,
      isLossy: false,
      lostCache: false,
      bootId: settings.bootId,
      diskId,
      bootCount: starts,
      logPosition: disk.durable,
      clusterId: settings.clusterId,
    });
    this.settle();
    return node;
  }

  node(id: number): OneOfMany {
    const node = this.nodes.get(nodeId(id));
    if (node === undefined) throw new Error("the node exists");
    return node;
  }

  /** Nothing that one sends arrives at the other. */
  cut(a: number, b: number): void {
    this.#cuts.add(`${a} ${b}`).add(`${b} ${a}`);
  }

  heal(): void {
    this.#cuts.clear();
  }

  isCut(a: number, b: number): boolean {
    return this.#cuts.has(`${a} ${b}`);
  }

  /** The process is gone; what it had not synced is too. */
  kill(id: number): void {
    this.node(id).isUp = false;
  }

  /** The node is taken for dead: others lead what it led. */
  fence(id: number): void {
    const { incarnation } = this.image.nodeOf(nodeId(id)) ?? { incarnation: 0 };
    this.decide({ kind: "fence", node: nodeId(id), incarnation });
    this.settle();
  }

  /** `kept`: where its log ends, if not behind what was durable. */
  restart(id: number, kept?: number): OneOfMany {
    const starts = this.image.nodeOf(nodeId(id))?.bootCount ?? 0;
    return this.start(id, this.node(id).disk.afterPowerCut(kept), starts + 1);
  }

  /** Decides a command and tells everybody what it has changed. */
  decide(command: PlannedCommand): ReturnType<typeof plan>["outcome"] {
    const { records, outcome } = plan(this.image, command, this.#random);
    if (records.length === 0) return outcome;
    const batches = encodeMetadata(records, this.image.index + 1, this.wall);
    const refusal = readMetadata(batches, (record, at) => void this.image.apply(record, at));
    if (refusal !== null) throw new Error("what was encoded can be read");
    this.#log.push(batches);
    for (const node of this.nodes.values())
      if (node.isUp) node.receive({ kind: "metadata", batches });
    return outcome;
  }

  createTopic(name: string, partitions: number): void {
    const made = { name, partitions, replicationFactor: -1, assignments: [], configs: [] };
    const topics = [{ ...made, internal: false }];
    this.decide({ kind: "create-topics", topics, validateOnly: false });
  }

  propose(from: OneOfMany, request: number, command: Command): void {
    const decide = (): void => {
      const outcome = command.kind === "describe-quorum" ? this.#quorum() : this.decide(command);
      from.receive({ kind: "proposed", request, outcome });
    };
    if (this.autoSettle) decide();
    else this.#proposals.push(decide);
  }

  /** There is none: whoever asks hears that everything is decided that he was told of before. */
  #quorum(): Outcome {
    const committed = this.image.index + 1;
    const nobody = { voters: [], learners: [] };
    return { kind: "describe-quorum", leader: nodeId(1), term: 1, committed, ...nobody };
  }

  /** Decides the oldest proposal that waits. */
  decideNext(): void {
    this.#proposals.shift()?.();
  }

  /** Runs until nobody has anything left to do. */
  settle(): void {
    if (!this.autoSettle) return;
    for (let worked = true; worked; ) {
      worked = this.#proposals.length > 0;
      while (this.#proposals.length > 0) this.decideNext();
      for (const node of this.nodes.values()) {
        if (!node.isUp) continue;
        while (node.step()) worked = true;
        if (node.disk.durable === node.disk.tail) continue;
        this.sync(node);
        worked = true;
      }
    }
  }

  sync(node: OneOfMany): void {
    node.disk.sync();
    this.#progress(node);
  }

  #progress(node: OneOfMany): void {
    const { tail, durable, credit } = node.disk;
    node.receive({ kind: "appended", written: tail, durable: durable as typeof tail, credit }); // proof: a tail that was synced
  }

  #tick(node: OneOfMany): void {
    node.receive({ kind: "tick", now: this.now, wall: this.wall });
    this.#progress(node);
  }

  tick(ms: number): void {
    for (let left = ms; left > 0; left -= tickMs) {
      this.now += Math.min(left, tickMs);
      this.wall += Math.min(left, tickMs);
      for (const node of this.nodes.values()) if (node.isUp) this.#tick(node);
      this.settle();
    }
  }
}
