// The placement of striped partitions (ADR 97).
//
// N1  a nodeset is bounded, and a dedicated coordinator is in no copyset
// N2  new copysets avoid fenced nodes and impaired disks if the other nodes suffice
// N3  a reassignment takes batches only from nodes that leave
// N4  a sealed epoch switches to new copysets only when all their members have its batches
// N6  a node drops no batch that is placed on it, or that it has reported as copied
// N7  in the end, a node stores no batch of a sealed epoch that is placed elsewhere

import { type NodeId, type Slot, topicId } from "../../../src/base/ids.ts";
import { isLeaving, isOffline } from "../../../src/contracts/host/commands.ts";
import {
  copysetAt,
  isReplicaAt,
  nodesetOf,
  samePlacement,
} from "../../../src/contracts/log/copyset.ts";
import {
  epochContaining,
  type PartitionEpochs,
  reassignedPlacement,
  listEpochs,
} from "../../../src/contracts/log/epochs.ts";
import { copysetsOf } from "../../../src/core/metadata/placement/failure_domains.ts";
import type { Node } from "../../../src/core/metadata/metadata.ts";
import { isImpaired, isStopping } from "../../../src/core/metadata/placement/node_roles.ts";
import type { Cluster } from "../cluster.ts";
import type { Scenario, Task } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";

export function checkStriping(scenario: Scenario): Checker {
  const { cluster, parameters } = scenario;
  const { image } = cluster;
  const previous = new Map<Slot, PartitionEpochs>();
  const left = new Set<NodeId>();
  const pinned = new Set<Slot>();
  const hasDomains = parameters.racks > 0 || parameters.machines > 0;
  let checkedIndex = 0;

  function checkNodeset(slot: Slot, { placement: { table } }: PartitionEpochs): void {
    const nodes = nodesetOf(table).map((node) => image.nodeOf(node));
    if (nodes.some((node) => node?.isCoordinatorOnly)) fail("N1: a coordinator has replicas");
    if (table.pinned !== undefined) pinned.add(slot);
    if (table.strategy === "per_partition" || pinned.has(slot)) return;
    if (nodes.length > 1 + Math.max(parameters.nodesetSize, table.width + 1))
      fail(`N1: a nodeset has ${nodes.length} nodes`);
    const healthy = [...image.nodes()].filter(
      (node) =>
        node.state === "active" &&
        !node.isDiskImpaired &&
        !node.isIsolated &&
        !node.isCoordinatorOnly,
    );
    // A partition whose replicas are all offline waits for them.
    if (hasDomains || healthy.length < table.width) return;
    if (nodes.every((node) => isOffline(node?.state ?? "lost"))) return;
    // So does one whose leader cannot be replaced, because the other nodes are stopping (L1).
    if (!healthy.some(({ node }) => image.isLedBy(slot, node)) && healthy.every(isStopping)) return;
    // A draining leader keeps its placements until their portion moves (ADR 341), if their nodes work.
    const isDeferred = image.nodeOf(image.leaderOf(slot))?.state === "draining";
    const mayStay = (node: Node): boolean =>
      healthy.includes(node) || (isDeferred && node.state === "draining" && !isImpaired(node));
    const faulty = nodes.find((node) => node === undefined || !mayStay(node));
    if (faulty !== undefined) fail(`N2: new records still go to node ${faulty.node}`);
  }

  function checkMoves(slot: Slot, { reassignment }: PartitionEpochs): void {
    if (hasDomains || pinned.has(slot) || image.uncleanElectionOf(slot) !== undefined) return;
    for (const { from, to } of reassignment?.moves ?? []) {
      scenario.count("stripedMoves");
      if (from.table.width > to.table.width) continue;
      const targets = copysetsOf(to.table);
      for (const [i, copyset] of copysetsOf(from.table).entries())
        for (const node of copyset)
          if (!left.has(node) && targets[i]?.includes(node) !== true)
            fail(`N3: batches move from node ${node}, which is not leaving`);
    }
  }

  function checkSwitch(slot: Slot, before: PartitionEpochs, after: PartitionEpochs): void {
    const switched = listEpochs(after).filter(({ epoch, placement }) => {
      const old = listEpochs(before).find(
        (each) => each.epoch === epoch && each.state === "sealed",
      );
      return old !== undefined && !samePlacement(old.placement, placement);
    });
    if (switched.length === 0 || image.uncleanElectionOf(slot) !== undefined) return;
    for (const [base, { storedOn }] of storedBatches(cluster, slot)) {
      const owner = epochContaining(after, base);
      if (owner === undefined || !switched.includes(owner)) continue;
      scenario.count("reassignedBatches");
      for (const node of copysetAt(owner.placement, base))
        if (!storedOn.includes(node)) fail(`N4: node ${node} lacks the batch at ${base}`);
    }
  }

  /** The drops since the last call happened while `previous` was the committed metadata. */
  function checkDrops(): void {
    for (const { id, drive } of cluster.nodes)
      for (const { key, base } of drive.log.dropped.splice(0)) {
        scenario.count("droppedBatches");
        const slot = slotOfKey(cluster, key);
        const epochs = slot === undefined ? undefined : previous.get(slot);
        const source = epochs === undefined ? undefined : epochContaining(epochs, base)?.placement;
        if (epochs === undefined || source === undefined || base < epochs.logStart) continue;
        const hasReported = epochs.reassignment?.caughtUp.includes(id) === true;
        const target = (hasReported ? reassignedPlacement(epochs, source) : null) ?? source;
        if (isReplicaAt(source, base, id) || isReplicaAt(target, base, id))
          fail(`N6: node ${id} has dropped its batch at ${base}`);
      }
  }

  return {
    onCommitted() {
      if (image.index === checkedIndex) return;
      checkedIndex = image.index;
      checkDrops();
      for (const { node, state } of image.nodes()) if (isLeaving(state)) left.add(node);
      for (const topic of image.topics())
        for (const slot of topic.partitionSlots()) {
          const before = previous.get(slot);
          const after = image.epochsOf(slot);
          previous.set(slot, after);
          checkNodeset(slot, after);
          if (after.reassignment?.since !== before?.reassignment?.since) checkMoves(slot, after);
          if (before === undefined || scenario.lossyFaults > 0) continue;
          checkSwitch(slot, before, after);
        }
    },
    verify() {
      checkDrops();
      scenario.spawn(
        "unowned batches",
        scenario.waitFor(() => findUnowned(cluster)),
      );
    },
  };
}

/** Has the nodes report more or less free space. */
export function* fillDisks(scenario: Scenario): Task {
  const { cluster, random } = scenario;
  while (scenario.isActive && scenario.areOperatorsActive) {
    yield* scenario.think(0.5);
    const node = random.pick(cluster.nodes);
    const freeBytes = random.pick([5e10, 15e10, 50e10]);
    if (node.isReady && random.chance(50))
      node.process?.data.post({ kind: "disk-space", totalBytes: 1e12, freeBytes });
  }
}

function slotOfKey({ image }: Cluster, key: string): Slot | undefined {
  const [topic = "", partition] = key.split("/");
  return image.topicById(topicId(topic))?.slotOf(Number(partition));
}

function findUnowned(cluster: Cluster): string | null {
  const { image, nodes } = cluster;
  for (const { id, drive } of nodes)
    for (const [key, { batches }] of drive.log.streams) {
      const slot = slotOfKey(cluster, key);
      if (slot === undefined) continue;
      const epochs = image.epochsOf(slot);
      for (const { base, epoch, position } of batches) {
        const owner = epochContaining(epochs, base);
        if (owner?.epoch !== epoch || base < epochs.logStart || position > drive.log.durable)
          continue;
        if (!isReplicaAt(owner.placement, base, id)) return `N7: node ${id} keeps ${key}@${base}`;
      }
    }
  return null;
}

/** The retained batches on any disk, by base offset. */
function storedBatches({ image, nodes }: Cluster, slot: Slot) {
  const epochs = image.epochsOf(slot);
  const key = `${image.slotTopic(slot)?.id}/${image.slotPartition(slot)}`;
  const batches = new Map<number, { readonly storedOn: NodeId[] }>();
  for (const { id, drive } of nodes)
    for (const { base, epoch } of drive.log.streams.get(key)?.batches ?? []) {
      if (base < epochs.logStart || epochContaining(epochs, base)?.epoch !== epoch) continue;
      const storedOn = [...(batches.get(base)?.storedOn ?? []), id];
      batches.set(base, { storedOn });
    }
  return batches;
}
