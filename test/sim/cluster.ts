// A cluster of complete nodes on a simulated network, disks and clock. It has no workload and no
// faults of its own: simulation.ts adds random ones, and the broker tests script them.

import type { Outcome } from "../../src/contracts/host/commands.ts";
import { type NodeId, type Slot, nodeId } from "../../src/base/ids.ts";
import type { Settings } from "../../src/contracts/host/settings.ts";
import { ClusterImage } from "../../src/core/metadata/metadata.ts";
import { controlLimits } from "../../src/core/node/node.ts";
import { readMetadata } from "../../src/wire/metadata_records.ts";
import { Clock } from "./clock.ts";
import type { DiskLatency } from "./disk.ts";
import { Network } from "./network.ts";
import { DataThread } from "./node/data_thread.ts";
import { SimNode } from "./node/node.ts";
import type { SimRandom } from "./random.ts";
import { SimBucket } from "./bucket.ts";

export interface ClusterOptions {
  readonly settings: Partial<Settings>;
  /** Draws the milliseconds that one operation takes. */
  readonly latency: { network(): number; read(): number; disk(): DiskLatency };
  /** The disk time of reading one batch that is not in the page cache. */
  readonly cacheMissMs: number;
  readonly ringBytes: number;
  readonly rebuildDelayMs: number;
  readonly controlLimits: typeof controlLimits;
  /** The nodes that store no replicas. */
  readonly coordinators: readonly number[];
  rackOf(node: NodeId): string | null;
  /** The first node on the same machine. */
  machineOf(node: NodeId): NodeId;
  createDataThread(node: SimNode, settings: Settings): DataThread;
}

const defaults: ClusterOptions = {
  settings: {},
  latency: { network: () => 0, read: () => 0, disk: () => ({ write: 0, sync: 0 }) },
  cacheMissMs: 0,
  ringBytes: 64 * 1024 * 1024,
  rebuildDelayMs: 600_000,
  controlLimits,
  coordinators: [],
  rackOf: () => null,
  machineOf: (node) => node,
  createDataThread: (node, settings) => new DataThread(node, settings),
};

/** Sees events inside the nodes. An observer must not change them or draw random numbers. */
export interface Observer {
  onLog?(node: SimNode, level: string, event: string, fields: object): void;
  /** A control thread has committed metadata, or restored a snapshot, starting at this index. */
  onCommitted?(node: SimNode, batches: Uint8Array, index: number, isSnapshot: boolean): void;
  /** A proposal has completed. `indexAtProposal` was the latest committed index at its start. */
  onOutcome?(data: DataThread, outcome: Outcome, indexAtProposal: number): void;
  /** A node is about to trim its log of this partition. */
  onTrim?(data: DataThread, slot: Slot): void;
  /** A node is about to delete the batches of `epoch` and older ones from this offset on. */
  onTruncate?(data: DataThread, slot: Slot, epoch: number, from: number): void;
}

export class Cluster {
  readonly clock = new Clock();
  readonly random: SimRandom;
  readonly network: Network;
  readonly bucket: SimBucket;
  readonly options: ClusterOptions;
  /** Node ids start at 1. */
  readonly nodes: SimNode[] = [];
  /** The nodes that every node's configuration lists. */
  readonly bootstrapNodes: readonly NodeId[];
  /** The latest metadata that any node has committed. */
  readonly image: ClusterImage;
  readonly observers: Observer[] = [];

  /** Creates the nodes without starting them. */
  constructor(nodeCount: number, random: SimRandom, options: Partial<ClusterOptions> = {}) {
    this.random = random;
    this.bucket = new SimBucket(this.clock, random);
    this.options = { ...defaults, ...options };
    this.network = new Network(this.clock, random, () => this.options.latency.network());
    this.bootstrapNodes = Array.from({ length: nodeCount }, () => this.addNode().id);
    this.image = new ClusterImage(this.createSettings(nodeId(1)));
  }

  addNode(): SimNode {
    const node = new SimNode(nodeId(this.nodes.length + 1), this);
    this.nodes.push(node);
    return node;
  }

  node(id: number): SimNode {
    const node = this.nodes[id - 1];
    if (node === undefined) throw new Error(`there is no node ${id}`);
    return node;
  }

  /** A node that considers itself the controller. During a partition there can be several. */
  get controller(): SimNode | undefined {
    return this.nodes.find(({ id, process }) => process?.control.core.leader === id);
  }

  /** The settings for a new process. */
  createSettings(id: NodeId): Settings {
    const { random, bootstrapNodes } = this;
    return {
      nodeId: id,
      clusterId: this.node(id).drive.id,
      version: "0.0.0-test",
      bootId: random.uint32(),
      segmentBytes: 64 * 1024 * 1024,
      scrubBytesPerSecond: 1_000_000,
      scrubIntervalMs: 60_000,
      durability: "fsync",
      replicationFactor: Math.min(3, bootstrapNodes.length),
      writeQuorum: Math.min(2, bootstrapNodes.length),
      copysetStrategy: "per_partition",
      seed: [random.uint32(), random.uint32(), random.uint32(), random.uint32()],
      ...this.options.settings,
      kafka: new Map([...(this.options.settings.kafka ?? []), ...this.node(id).file]),
    };
  }

  onCommitted(node: SimNode, batches: Uint8Array): void {
    let firstIndex = -1;
    let isSnapshot = false;
    readMetadata(batches, (record, index) => {
      if (firstIndex < 0) firstIndex = index;
      isSnapshot ||= record.kind === "snapshot";
      if (!isSnapshot && index > this.image.index) this.image.apply(record, index);
    });
    for (const observer of this.observers)
      observer.onCommitted?.(node, batches, firstIndex, isSnapshot);
  }
}
