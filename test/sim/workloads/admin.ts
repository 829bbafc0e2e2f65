// An operator who moves leaders and replicas, drains nodes and changes the copyset strategy. The
// cluster may reject any of these. The other workloads check that none of them harms clients.
//
// L3  a drain that is not canceled ends, unless too few other nodes are left for a partition

import { type Command, isDrained, isLeaving } from "../../../src/contracts/host/commands.ts";
import { copysetStrategies, hasReplica } from "../../../src/contracts/log/copyset.ts";
import { storageNodes } from "../../../src/core/metadata/metadata.ts";
import { type NodeId, partitionIndex, type Slot } from "../../../src/base/ids.ts";
import { Client } from "../client.ts";
import type { Scenario, Task } from "../scenario.ts";

const topicResource = 2;
/** Above the timeout of a proposal, and below the 20 s that the admin has before an outage. */
const idleWaitMs = 18_000;

export function admin(scenario: Scenario): void {
  scenario.spawn("admin", run(scenario));
  scenario.spawn("quorum monitor", monitorQuorum(scenario));
}

function* monitorQuorum(scenario: Scenario): Task {
  while (scenario.isActive) {
    for (const { id, isReady, process } of scenario.cluster.nodes)
      if (isReady && process?.control.core.leader === id)
        process.control.propose({ kind: "describe-quorum" }, () => {});
    yield* scenario.think();
  }
}

/** An operator who relies on racks or machines spreads the replicas over them. */
function pickReplicas({ random, cluster, parameters }: Scenario, extra: number): number[] {
  const ids = random.sample(cluster.nodes, cluster.nodes.length).map(({ id }) => id);
  const domainOf = (id: NodeId) =>
    parameters.outage === "rack" ? cluster.options.rackOf(id) : cluster.options.machineOf(id);
  const rank = (id: NodeId): number =>
    parameters.outage === "rack" || parameters.outage === "machine"
      ? ids.filter((each) => domainOf(each) === domainOf(id)).indexOf(id)
      : 0;
  return ids.toSorted((a, b) => rank(a) - rank(b)).slice(0, parameters.replicationFactor + extra);
}

function* run(scenario: Scenario): Task {
  const { random, cluster } = scenario;
  const client = new Client(scenario);
  /** For operations that have no Kafka API. */
  const propose = (command: Command): void => {
    scenario.trace?.(`admin ${JSON.stringify(command)}`);
    const { isReady, process } = client.anyNode();
    if (isReady) process?.control.propose(command, () => {});
  };

  while (scenario.areOperatorsActive) {
    const { id, name, slots } = random.pick([...cluster.image.topics()]);
    const partition = partitionIndex(random.below(slots.length));
    const node = client.anyNode();
    scenario.count("adminOperations");
    switch (
      random.pick(["transfer", "elect", "reassign", "strategy", "drain", "describe"] as const)
    ) {
      case "transfer":
        propose({ kind: "transfer", partitions: [{ topic: id, partition, leader: node.id }] });
        break;
      case "elect":
        yield* client.request(node, "ElectLeaders", 2, {});
        break;
      case "reassign": {
        // The list of a striped partition is its nodeset. The outages assume a spread one.
        const { strategy } = cluster.image.placementOf(slots[partition] as Slot).table;
        const isStriped = strategy !== "per_partition" && scenario.parameters.outage === "none";
        const replicas = pickReplicas(scenario, isStriped ? 1 : 0);
        // Null cancels a reassignment.
        const partitions = [
          { partitionIndex: partition, replicas: random.chance(200) ? null : replicas },
        ];
        yield* client.request(node, "AlterPartitionReassignments", 0, {
          topics: [{ name, partitions }],
        });
        break;
      }
      case "strategy": {
        const configs = [
          { name: "pyralog.copyset.strategy", value: random.pick(copysetStrategies) },
        ];
        yield* client.request(node, "IncrementalAlterConfigs", 1, {
          resources: [{ resourceType: topicResource, resourceName: name, configs }],
        });
        break;
      }
      case "drain": {
        scenario.count("drains");
        const isMachine = scenario.parameters.machines > 0 && random.chance(500);
        propose({ kind: "drain", node: node.id, isMachine });
        if (canKeepDrains(scenario) && random.chance(600)) break;
        cluster.clock.schedule(random.below(1000), () =>
          propose({ kind: "undrain", node: node.id, isMachine }),
        );
        break;
      }
      case "describe":
        yield* client.request(node, "Metadata", 12, { topics: null });
        break;
    }
    yield* scenario.think(4);
  }

  // A delayed drain can commit until its node has finished its proposals, and then the controller.
  const probeAt = cluster.clock.now + idleWaitMs;
  yield* awaitProposals(scenario, probeAt);
  yield* awaitProposals(scenario, probeAt);
  if (canKeepDrains(scenario)) yield* awaitDrains(scenario);
  yield* scenario.waitFor(() => {
    const draining = [...cluster.image.nodes()].find(({ state }) => isLeaving(state));
    if (draining === undefined) return null;
    propose({ kind: "undrain", node: draining.node, isMachine: false });
    return `node ${draining.node} is ${draining.state}`;
  });
}

/** Outages and disk mistakes begin once every node is active. */
function canKeepDrains({ parameters }: Scenario): boolean {
  return parameters.outage === "none" && parameters.diskMistakes.length === 0;
}

function* awaitDrains(scenario: Scenario): Task {
  const { image } = scenario.cluster;
  const drained = () => [...image.nodes()].filter(({ state }) => isDrained(state));
  yield* scenario.waitFor(() => {
    const staying = storageNodes(image.nodes()).filter(({ state }) => !isDrained(state));
    for (const { node } of drained())
      for (const topic of image.topics())
        for (const slot of topic.partitionSlots()) {
          const isLeader = image.isLedBy(slot, node);
          const isReplica = image.placementsOf(slot).some((each) => hasReplica(each, node));
          if ((isLeader || isReplica) && image.placementOf(slot).table.width <= staying.length)
            return `L3: drained node ${node} keeps ${topic.name}/${image.slotPartition(slot)}`;
        }
    return null;
  });
  for (const { node } of drained())
    scenario.count(image.slotsOn(node).length === 0 ? "drainsFinished" : "drainsBlocked");
}

/**
 * Waits until each healthy node has been idle. Under load, they may never be idle all at once, and one
 * may never be idle at all. From `probeAt`, it proposes an empty command, which completes after all
 * earlier ones.
 */
function awaitProposals(scenario: Scenario, probeAt: number): Task {
  const { clock, nodes } = scenario.cluster;
  const busy = new Set(nodes);
  return scenario.waitFor(() => {
    for (const node of busy)
      if (
        !nodes.includes(node) ||
        scenario.faultyNodes.has(node) ||
        node.process?.control.core.isIdle
      )
        busy.delete(node);
      else if (clock.now >= probeAt && node.isReady)
        node.process?.control.propose({ kind: "transfer", partitions: [] }, ({ kind }) => {
          if (kind !== "rejected") busy.delete(node);
        });
    return busy.size === 0 ? null : "pending proposals";
  });
}
