// The liveness mode: after the random faults, some nodes fail and stay faulty until the workloads have
// finished on the others. The rule that it checks is in test/sim/README.md.
//
// What must keep working follows from the run's parameters and the location of each node, never from
// the cluster's own status. A copyset that the cluster could have placed better is a violation.

import { type NodeId, type Slot, slot as slotOf } from "../../src/base/ids.ts";
import { diskRecoveryMsMin, diskSlowFactor, proposalWaitMs } from "../../src/limits/limits.ts";
import { copysetCount, memberAt, type Placement } from "../../src/contracts/log/copyset.ts";
import { unsealedEpoch } from "../../src/contracts/log/epochs.ts";
import { isImpaired } from "../../src/core/metadata/metadata.ts";
import { duringOutage, findMembershipProblem } from "./checkers/convergence.ts";
import { probePartition } from "./checkers/logs.ts";
import { Connection } from "./client.ts";
import { type Fault, faults, inject } from "./faults.ts";
import type { SimNode } from "./node/node.ts";
import { addressOf, type Channel } from "./node/transport.ts";
import type { Scenario } from "./scenario.ts";
import { fail } from "./violation.ts";

/** Bounds in virtual time. A request to a faulty node may take the broker's timeout of 5 s. */
const placementTimeoutMs = 20_000;
const failoverTimeoutMs = 5000;
const progressTimeoutMs = 12_000;

const slowDiskDelayMs = 1500;

/** Injects one of `choices` again and again. */
function repeated(...choices: readonly Fault[]): Fault {
  return (node, scenario) => {
    const { random, cluster } = scenario;
    const faultMs = random.pick([300, 700, 2000]);
    const recoveryMs = random.pick([50, 300, 1000]);
    let repair: ReturnType<Fault> = null;
    let hasEnded = false;
    const toggle = (): void => {
      if (hasEnded) return;
      const previous = repair;
      repair = previous === null ? random.pick(choices)(node, scenario) : null;
      previous?.();
      cluster.clock.schedule(
        (repair ? faultMs : recoveryMs) * (0.5 + random.below(100) / 100),
        toggle,
      );
    };
    toggle();
    return () => {
      hasEnded = true;
      repair?.();
    };
  };
}

/** A node with one of these can lead nothing. */
const disablingFaults: Readonly<Record<string, Fault>> = {
  dead: (node, scenario) =>
    inject(scenario.random.pick(["powerCut", "diskLoss", "crash"]), node, scenario) ??
    inject("crash", node, scenario),
  stalled: faults.stalledDisk,
  slow(node) {
    node.diskDelayMs = slowDiskDelayMs;
    return () => {
      node.diskDelayMs = 0;
    };
  },
  full: (node, scenario) => inject("diskFull", node, scenario),
};

export const outageFaults: Readonly<Record<string, Fault>> = {
  ...disablingFaults,
  pausing: repeated(faults.pause, faults.suspend),
  restarting: repeated(faults.crash),
  oneWay(node, { cluster, random }) {
    // The failure detector does not watch the data channel, so that one is never cut alone.
    const channels: readonly Channel[] = random.chance(300) ? ["control"] : ["control", "data"];
    const addresses = (nodes: readonly SimNode[]): number[] =>
      nodes.flatMap(({ id }) => channels.map((channel) => addressOf(id, channel)));
    const direction = random.pick(["inbound", "outbound", "both"] as const);
    return cluster.network.partition(addresses([node]), addresses(cluster.nodes), direction);
  },
};

/** Counts the rebuilds, spares and new topics that find no active node in a rack or machine. */
export function countLostDomains(scenario: Scenario): void {
  const { cluster } = scenario;
  const isEmpty = (domain: readonly SimNode[]): boolean =>
    domain.every(({ id }) => cluster.image.nodeOf(id)?.state !== "active");
  const seen = new Set<string>();
  cluster.observers.push({
    onCommitted() {
      const { size } = seen;
      for (const { id } of cluster.image.topics()) seen.add(id);
      // A striped table follows the healthy nodes without a rebalance.
      const isStriped = scenario.parameters.strategy !== "per_partition";
      for (const slot of isStriped ? [] : slotsOf(scenario))
        seen.add(`${slot}: ${cluster.image.placementOf(slot).table.members.toSorted().join()}`);
      if (seen.size === size || !domainsOf(scenario).some(isEmpty)) return;
      scenario.trace?.(`placed without a domain: ${[...seen].slice(size).join("; ")}`);
      scenario.count("lostDomains");
    },
    onLog(_node, _level, event, fields) {
      if (event !== "node-lost" || !("node" in fields)) return;
      const domain = domainsOf(scenario).find((nodes) =>
        nodes.some(({ id }) => id === fields.node),
      );
      if (domain !== undefined && isEmpty(domain)) scenario.count("lostDomains");
    },
  });
}

function domainsOf({ cluster: { nodes, options }, parameters }: Scenario): SimNode[][] {
  const domainOf = ({ id }: SimNode) =>
    parameters.outage === "rack" ? options.rackOf(id) : options.machineOf(id);
  return [...Map.groupBy(nodes, domainOf).values()];
}

/** Ends the workloads during the outage, and then ends the outage. */
export function runOutage(scenario: Scenario): void {
  const { cluster, parameters, random, trace } = scenario;
  const { clock } = cluster;
  scenario.areOperatorsActive = false;
  // The last faults end with a delay, such as a restart after a failed start.
  clock.runTo(clock.now + 200);
  scenario.runUntil(placementTimeoutMs, () =>
    scenario.tasks.some(({ name }) => name === "admin")
      ? "the admin has not finished"
      : (findMembershipProblem(cluster) ?? findImpairedNode(scenario)),
  );
  const outage = new Outage(scenario);
  scenario.runUntil(placementTimeoutMs, () => outage.findPlacementProblem());
  const promised = outage.findPromisedSlots();
  const isEverythingPromised = outage.isTolerated && promised.size === slotsOf(scenario).length;
  scenario.count(isEverythingPromised ? "toleratedOutages" : "partialOutages");

  const disabled = new Set<NodeId>();
  const repairs = outage.faulty.map((node) => {
    const name = random.pick(parameters.outageFaults);
    trace?.(`outage: node ${node.id} is ${name}`);
    scenario.count(name);
    scenario.faultyNodes.set(node, name);
    if (name in disablingFaults) disabled.add(node.id);
    return outageFaults[name]?.(node, scenario);
  });
  scenario.runUntil(failoverTimeoutMs + slowDiskMaskedMs(scenario), () =>
    findDisabledLeader(scenario, disabled, (slot) => isEverythingPromised || promised.has(slot)),
  );
  clock.runTo(clock.now + parameters.outageMs);

  trace?.("the workloads finish");
  scenario.isActive = false;
  const topic = cluster.image.topicByName(scenario.topic.name);
  for (const partition of scenario.topic.partitions) {
    const slot = topic?.slotOf(partition.index);
    if (isEverythingPromised || (slot !== undefined && promised.has(slot)))
      scenario.spawn(`probe of ${partition.name}`, probePartition(scenario, partition));
  }
  awaitTasks(scenario, (name) => isEverythingPromised || name.startsWith("probe"));

  trace?.("the outage ends");
  scenario.faultyNodes.clear();
  for (const repair of repairs) repair?.();
}

/**
 * A node that is cut off from the controller holds a request for up to `proposalWaitMs`
 * (docs/reference/known_limits.md), which extends the bound while a client waits there. A task that
 * gets further in a finite job extends only its own, because liveness promises no speed
 * (test/sim/README.md).
 */
function awaitTasks(scenario: Scenario, isPromised: (task: string) => boolean): void {
  const { clock } = scenario.cluster;
  let deadline = clock.now + progressTimeoutMs;
  const deadlineMax = deadline + 2 * proposalWaitMs;
  scenario.runUntil(Infinity, () => {
    const stuck = scenario.tasks.filter(
      ({ name, status }) => isPromised(name) && !status.includes(duringOutage),
    );
    if (stuck.length === 0) return null;
    for (const [{ process }, fault] of scenario.faultyNodes) {
      if (!process) continue;
      // Between its pauses, a node may not be connected for long enough to receive the metadata log.
      const isBehind = process.data.image.index < scenario.cluster.image.index;
      const isCutOff = fault === "oneWay" || (fault === "pausing" && isBehind);
      const remainingMs = fault === "oneWay" ? failoverTimeoutMs : progressTimeoutMs;
      for (const connection of isCutOff ? process.data.connections : [])
        if (connection instanceof Connection && connection.isWaiting)
          deadline = Math.max(deadline, clock.now + remainingMs);
    }
    const names = stuck.map(({ name, status }) => name + status);
    const problem = `no progress during the outage: ${names.join(", ")}`;
    const isAdvancing = clock.now < scenario.progressAtOf(stuck) + progressTimeoutMs;
    return clock.now < Math.min(deadline, deadlineMax) || isAdvancing
      ? problem
      : fail(`liveness: ${problem}`);
  });
}

/** The nodes that will fail, and what the rule promises without them. */
class Outage {
  readonly faulty: readonly SimNode[];
  /** Whether well-placed replicas keep every partition available. */
  readonly isTolerated: boolean;
  readonly #scenario: Scenario;

  constructor(scenario: Scenario) {
    const { cluster, parameters, random } = scenario;
    const { nodes } = cluster;
    const width = parameters.replicationFactor;
    this.#scenario = scenario;
    if (parameters.outage !== "nodes") {
      const domains = domainsOf(scenario);
      this.faulty = random.pick(domains);
      // The most replicas that any domain needs to hold.
      let share = 1;
      while (domains.reduce((sum, { length }) => sum + Math.min(length, share), 0) < width)
        share += 1;
      this.isTolerated = this.#survives(width, Math.min(share, this.faulty.length));
      return;
    }
    const count = random.chance(600) ? 1 : 1 + random.below((nodes.length - 1) >> 1);
    const first = (random.chance(300) ? cluster.controller : undefined) ?? random.pick(nodes);
    const faulty = [first];
    for (const node of random.sample(nodes, nodes.length))
      if (faulty.length < count && node !== first && this.#leavesController([...faulty, node]))
        faulty.push(node);
    this.faulty = faulty;
    this.isTolerated = this.#survives(width, faulty.length);
  }

  #leavesController(faulty: readonly SimNode[]): boolean {
    return this.#scenario.cluster.nodes.every(({ process }) => {
      const voters = process?.control.core.members.voters ?? [];
      const lost = faulty.filter(({ drive }) => voters.some((voter) => voter === drive.id));
      return 2 * lost.length < voters.length;
    });
  }

  /** Whether a copyset of `width` nodes must stay available without `lost` of them. */
  #survives(width: number, lost: number): boolean {
    const { parameters, cluster } = this.#scenario;
    const quorum = Math.min(width, Math.max(parameters.writeQuorum, (width >> 1) + 1));
    // Sealing an epoch needs a member of every write quorum.
    if (lost >= quorum) return false;
    const hasSpare = cluster.nodes.length - this.faulty.length >= width;
    return width - lost >= quorum || (lost === 1 && hasSpare);
  }

  #isAvailable({ table }: Placement): boolean {
    for (let copyset = 0; copyset < copysetCount(table); copyset += 1) {
      const members = Array.from({ length: table.width }, (_, i) => memberAt(table, copyset, i));
      const lost = this.faulty.filter(({ id }) => members.includes(id));
      if (!this.#survives(table.width, lost.length)) return false;
    }
    return true;
  }

  /** Earlier faults may have left replicas or voters in the wrong racks, but only for a while. */
  findPlacementProblem(): string | null {
    const { cluster } = this.#scenario;
    const { image } = cluster;
    const loss = `the loss of nodes ${this.faulty.map(({ id }) => id).join(", ")}`;
    const problem = findMembershipProblem(cluster);
    if (problem !== null) return problem;
    // A joint configuration also needs a majority of the previous voters.
    if (cluster.nodes.some(({ process }) => process?.control.core.members.outgoing.length))
      return "placement: the voters are still changing";
    if (!this.#leavesController(this.faulty)) return `placement: the voters do not survive ${loss}`;
    if (!this.isTolerated) return null;
    // A drain, a rebuild, a spare or a new topic may have left out a domain, and only a rebalance moves
    // replicas there (ADR 64).
    const { counters, parameters } = this.#scenario;
    // With tiny pools, some replica may always be behind, and a rebalance waits a minute for it.
    const isOverloaded = parameters.tinyPools !== null && image.rebalance.waitingFor !== null;
    const isRebalanceLate = isOverloaded || parameters.autoRebalanceDelayMs > placementTimeoutMs;
    const wasEmptied = "drains" in counters || "lostDomains" in counters;
    if (parameters.outage !== "nodes" && isRebalanceLate && wasEmptied) return null;
    for (const slot of slotsOf(this.#scenario)) {
      const epochs = image.epochsOf(slot);
      for (const { placement } of [epochs, unsealedEpoch(epochs) ?? epochs])
        if (!this.#isAvailable(placement))
          return `placement: ${nameOf(this.#scenario, slot)} on ${placement.table.members.join()} does not survive ${loss}`;
    }
    return null;
  }

  /** Includes sealed epochs, which may have been written while a rack was down. */
  findPromisedSlots(): ReadonlySet<Slot> {
    const { image } = this.#scenario.cluster;
    return new Set(
      slotsOf(this.#scenario).filter((slot) => {
        const epochs = image.epochsOf(slot);
        return [epochs, ...epochs.ranges].every(({ placement }) => this.#isAvailable(placement));
      }),
    );
  }
}

/** A node counts as impaired for a while after it has recovered, so the outage would be a second fault. */
function findImpairedNode({ cluster }: Scenario): string | null {
  const impaired = [...cluster.image.nodes()].find(isImpaired);
  return impaired === undefined ? null : `node ${impaired.node} is impaired`;
}

/**
 * A slow disk is impaired only if it waits several times longer than the others recently did (ADR 66).
 * So a wait from an earlier fault can mask it, until the healthy node stops reporting that wait.
 */
function slowDiskMaskedMs({ cluster, faultyNodes }: Scenario): number {
  const masks = (node: SimNode): boolean =>
    !faultyNodes.has(node) &&
    diskSlowFactor * (node.process?.control.core.reportedDiskWaitMs ?? 0) > slowDiskDelayMs;
  const isMasked = [...faultyNodes.values()].includes("slow") && cluster.nodes.some(masks);
  return isMasked ? diskRecoveryMsMin : 0;
}

export function slotsOf({ cluster }: Scenario): Slot[] {
  return [...cluster.image.topics()].flatMap(({ slots }) => Array.from(slots, slotOf));
}

function nameOf({ cluster: { image } }: Scenario, slot: Slot): string {
  return `${image.slotTopic(slot)?.name}/${image.slotPartition(slot)}`;
}

function findDisabledLeader(
  scenario: Scenario,
  disabled: ReadonlySet<NodeId>,
  isPromised: (slot: Slot) => boolean,
): string | null {
  const { image, nodes } = scenario.cluster;
  const isController = ({ id, process }: SimNode): boolean => process?.control.core.leader === id;
  if (!nodes.some((node) => isController(node) && !disabled.has(node.id)))
    return "failover: no healthy node is the controller";
  for (const slot of slotsOf(scenario))
    if (isPromised(slot) && disabled.has(image.leaderOf(slot)))
      return `failover: node ${image.leaderOf(slot)} still leads ${nameOf(scenario, slot)}`;
  return null;
}
