// The metadata log of the replication component test: a linearizable object that uses the
// production planner and image. Nodes apply its changes in order, with arbitrary delay.

import type { PartitionName, PlannedCommand } from "../../../../src/contracts/host/commands.ts";
import {
  type CopysetStrategy,
  nodesetOf,
  type Placement,
  samePlacement,
} from "../../../../src/contracts/log/copyset.ts";
import {
  type Durability,
  type EpochRecord,
  epochRecord,
  type PartitionEpochs,
  unsealedEpoch,
  listEpochs,
} from "../../../../src/contracts/log/epochs.ts";
import { type NodeId, type Offset, partitionIndex, type Slot } from "../../../../src/base/ids.ts";
import type { Random } from "../../../../src/base/random.ts";
import {
  featureLevelMax,
  ClusterImage,
  type MetadataChange,
  type Node,
  plan,
} from "../../../../src/core/metadata/metadata.ts";
import type { Proposal } from "../../../../src/core/replication/effects.ts";
import type { NodeRecord } from "../../../../src/core/replication/replicator.ts";
import type { MetadataRecord } from "../../../../proto/records/metadata.ts";

export type Change =
  | { readonly kind: "partition"; readonly slot: Slot; readonly epochs: PartitionEpochs }
  | { readonly kind: "node"; readonly record: NodeRecord };

export interface TopicRules {
  readonly width: number;
  readonly writeQuorum: number;
  readonly durability: Durability;
  /** Log2 of the block size. It is tiny, so that a few batches span many copysets. */
  readonly shift: number;
}

/** Notified before any node applies the change. */
export interface EpochObserver {
  /** An epoch's end offset was decided. */
  onSealed(slot: Slot, record: EpochRecord, partition: PartitionEpochs): void;
  /** A sealed epoch was reassigned. */
  onReassigned(slot: Slot, record: EpochRecord, partition: PartitionEpochs): void;
}

const clusterId = "AAAAAAAAAAAAAAAAAAAAAQ";

export class Metadata {
  readonly log: Change[] = [];
  readonly image: ClusterImage;
  readonly partitions: PartitionEpochs[] = [];
  /** All epochs by partition, including those that the image has dropped. */
  readonly history: Map<number, EpochRecord>[] = [];
  readonly rules: TopicRules;
  rejected = 0;
  softBumps = 0;
  /** Number of reassigned epochs. */
  reassignedEpochs = 0;
  seals = 0;
  sealsWithSpares = 0;
  losses = 0;
  readonly #random: Random;
  readonly #observer: EpochObserver;
  /** The original placement of each epoch, by partition. */
  readonly opened: Map<number, Placement>[] = [];
  readonly #bootCounts = new Map<NodeId, number>();

  constructor(rules: TopicRules, random: Random, observer: EpochObserver) {
    this.rules = rules;
    this.#random = random;
    this.#observer = observer;
    this.image = new ClusterImage({
      nodeId: 0 as NodeId,
      clusterId,
      version: "",
      bootId: 1,
      segmentBytes: 1,
      kafka: new Map([["pyralog.write.quorum.floor", "none"]]),
      seed: [1, 2, 3, 4],
      durability: rules.durability,
      replicationFactor: rules.width,
      writeQuorum: rules.writeQuorum,
      copysetStrategy: "per_partition",
    });
  }

  partition(slot: Slot): PartitionEpochs {
    const partition = this.partitions[slot];
    if (partition === undefined) throw new Error("partition not found");
    return partition;
  }

  current(slot: Slot): EpochRecord {
    const partition = this.partition(slot);
    const record = epochRecord(partition, partition.current);
    if (record === undefined) throw new Error("the current epoch is missing from the chain");
    return record;
  }

  node(node: NodeId): NodeRecord | undefined {
    return this.image.nodeOf(node);
  }

  nodes(): readonly NodeRecord[] {
    return [...this.image.nodes()].map(recordOf);
  }

  /** Plans the command and applies the resulting records. */
  run(command: PlannedCommand, lossPossible = false): void {
    const { records } = plan(this.image, command, this.#random);
    if (records.length === 0) this.rejected += 1;
    for (const record of records) {
      const applied = this.image.apply(this.#withShift(record), this.image.index + 1, (change) =>
        this.#onChange(change, lossPossible),
      );
      if (applied === "skipped") this.rejected += 1;
    }
  }

  #withShift(record: MetadataRecord): MetadataRecord {
    if (!("placements" in record)) return record;
    const { shift } = this.rules;
    return { ...record, placements: record.placements.map((each) => ({ ...each, shift })) };
  }

  #onChange(change: MetadataChange, lossPossible: boolean): void {
    if (change.kind === "node-changed") {
      const node = this.image.nodeOf(change.node);
      if (node !== undefined) this.log.push({ kind: "node", record: recordOf(node) });
    }
    if (change.kind !== "epochs-changed") return;
    const { slot } = change;
    const epochs = this.image.epochsOf(slot);
    const before = this.partitions[slot];
    this.partitions[slot] = epochs;
    if (before !== undefined) this.#detectSeal(slot, before, epochs, lossPossible);
    const history = this.history[slot] ?? new Map<number, EpochRecord>();
    this.history[slot] = history;
    const opened = this.opened[slot] ?? new Map<number, Placement>();
    this.opened[slot] = opened;
    for (const record of listEpochs(epochs)) {
      const { epoch, placement, state } = record;
      const previous = history.get(epoch);
      history.set(epoch, record);
      if (!opened.has(epoch)) opened.set(epoch, placement);
      if (previous === undefined || samePlacement(previous.placement, placement)) continue;
      if (state !== "sealed") throw new Error("an open epoch was reassigned");
      this.reassignedEpochs += 1;
      this.#observer.onReassigned(slot, record, epochs);
    }
    this.log.push({ kind: "partition", slot, epochs });
  }

  /** Notifies the observer if the change sealed an epoch. */
  #detectSeal(
    slot: Slot,
    before: PartitionEpochs,
    after: PartitionEpochs,
    lossPossible: boolean,
  ): void {
    const oldEpoch = unsealedEpoch(before);
    const newEpoch = unsealedEpoch(after);
    if (oldEpoch === undefined || newEpoch === undefined)
      throw new Error("the partition has no unsealed epoch");
    if (oldEpoch.epoch === newEpoch.epoch) {
      if (oldEpoch.start !== newEpoch.start)
        throw new Error("an epoch's end offset must only be set once");
      return;
    }
    const end = newEpoch.start as Offset; // proof: an epoch without an end has a start
    const { placement } = epochRecord(after, oldEpoch.epoch) ?? oldEpoch;
    const sealed: EpochRecord = { ...oldEpoch, state: "sealed", end, lossPossible, placement };
    for (const [epoch, one] of this.history[slot] ?? [])
      if (epoch > oldEpoch.epoch && one.start < 0)
        this.history[slot]?.set(epoch, { ...one, state: "sealed", start: end, end });
    this.history[slot]?.set(oldEpoch.epoch, sealed);
    this.#observer.onSealed(slot, sealed, before);
  }

  nameOf(slot: Slot): PartitionName {
    const topic = this.image.slotTopic(slot);
    if (topic === undefined) throw new Error("the partition has no topic");
    return { topic: topic.id, partition: partitionIndex(0) };
  }

  /** Each partition has its own topic, so that its strategy can change independently. */
  create(slot: Slot, strategy: CopysetStrategy): void {
    const topic = {
      name: `t${slot}`,
      partitions: 1,
      replicationFactor: -1,
      assignments: [],
      internal: false,
      configs: [{ name: "pyralog.copyset.strategy", value: strategy }],
    };
    this.run({ kind: "create-topics", topics: [topic], validateOnly: false });
  }

  register(node: NodeId, isLossy: boolean): NodeRecord {
    const bootCount = (this.#bootCounts.get(node) ?? 0) + 1;
    this.#bootCounts.set(node, bootCount);
    this.run({
      kind: "register",
      node,
      host: "h",
      port: 1,
      listeners: [],
      bootstrapUsers: [],
      peerHost: "h",
      peerPort: 1,
      dataPort: 1,
      machine: -1,
      isCoordinatorOnly: false,
      rack: null,
      version: "test",
      featureLevelMax,
      fileDefaults: null,
      failedBoot: isLossy ? Number.MAX_SAFE_INTEGER : 0,
      lostCache: false,
      isReplacement: false,
      diskId: `disk-${node}`,
      bootId: bootCount,
      bootCount,
      logPosition: bootCount,
      clusterId,
    });
    const record = this.image.nodeOf(node);
    if (record === undefined) throw new Error("the node is not registered");
    return recordOf(record);
  }

  apply(proposal: Proposal): void {
    switch (proposal.kind) {
      case "commit-seal": {
        const { slot, target, by, end, lossPossible, spares, sparesFrom, writeQuorum } = proposal;
        const seal = {
          ...this.nameOf(slot),
          target,
          epoch: by,
          end,
          lossPossible,
          spares,
          sparesFrom,
          writeQuorum,
        };
        const { current } = this.partition(slot);
        const wasOpen = this.current(slot).state === "open";
        this.run({ kind: "commit-seals", seals: [seal] }, lossPossible);
        if (wasOpen || current !== by || this.current(slot).state !== "open") return;
        this.seals += 1;
        if (lossPossible) this.losses += 1;
        if (spares.length > 0) this.sealsWithSpares += 1;
        return;
      }
      case "soft-bump": {
        const { slot, epoch, incarnation, end } = proposal;
        const before = this.partition(slot).current;
        const bump = { isTransactional: false, ...this.nameOf(slot), epoch, incarnation, end };
        this.run({ kind: "soft-bumps", bumps: [bump] });
        if (this.partition(slot).current > before) this.softBumps += 1;
        return;
      }
      case "resign": {
        const resign = { ...this.nameOf(proposal.slot), epoch: proposal.epoch };
        return this.run({ kind: "resigns", resigns: [resign] });
      }
      case "caught-up": {
        const { node, incarnation, slot, since } = proposal;
        const partitions = [{ ...this.nameOf(slot), since }];
        return this.run({ kind: "caught-up", node, incarnation, partitions });
      }
      case "repaired":
        return this.run(proposal);
    }
  }

  trim(slot: Slot, offset: Offset, intoBatch: number): void {
    this.run({ kind: "trim", trims: [{ ...this.nameOf(slot), offset, intoBatch, target: 0 }] });
  }

  /** Reassigns the partition to these nodes. */
  place(slot: Slot, nodes: readonly NodeId[]): void {
    this.run({ kind: "reassign", partitions: [{ ...this.nameOf(slot), nodes }] });
  }

  transfer(slot: Slot, leader: NodeId): void {
    this.run({ kind: "transfer", partitions: [{ ...this.nameOf(slot), leader }] });
  }

  setStrategy(slot: Slot, value: CopysetStrategy): void {
    this.configure(slot, "pyralog.copyset.strategy", value);
  }

  configure(slot: Slot, name: string, value: string): void {
    const operation = { name, operation: "set", value } as const;
    const change = { name: `t${slot}`, replace: false, operations: [operation] };
    const changes = [{ resource: "topic", ...change }] as const;
    this.run({ kind: "alter-configs", changes, validateOnly: false });
  }

  members(slot: Slot): readonly NodeId[] {
    return nodesetOf(this.partition(slot).placement.table);
  }
}

function recordOf(record: Node): NodeRecord {
  const { node, incarnation, state, isLimbo, isUnproven } = record;
  return { node, incarnation, state, isLimbo, isUnproven, bootCount: record.bootCount };
}
