// An operator who starts and cancels rebalances, changes replication factors and has nodes hand over
// their leaderships. After the faults, a rebalance must complete and leave the cluster balanced.

import { type Command, noRebalance } from "../../../src/contracts/host/commands.ts";
import { nodesetOf } from "../../../src/contracts/log/copyset.ts";
import type { Slot } from "../../../src/base/ids.ts";
import { copysetsOf } from "../../../src/core/metadata/placement/failure_domains.ts";
import { awaitConvergence } from "../checkers/convergence.ts";
import type { Cluster } from "../cluster.ts";
import type { Scenario, Task } from "../scenario.ts";
import type { Checker } from "../simulation.ts";
import { fail } from "../violation.ts";

export function rebalance(scenario: Scenario): void {
  scenario.spawn("rebalance", run(scenario));
}

function propose({ random, cluster, trace }: Scenario, command: Command): void {
  trace?.(`admin ${JSON.stringify(command)}`);
  const { isReady, process } = random.pick(cluster.nodes);
  if (isReady) process?.control.propose(command, () => {});
}

function start(scenario: Scenario): void {
  const { id, version, state } = scenario.cluster.image.rebalance;
  const status = { ...noRebalance, id: id + 1, version, state: "running" } as const;
  if (state !== "running") propose(scenario, { kind: "rebalance", status, moves: [] });
}

function* run(scenario: Scenario): Task {
  const { random, cluster, parameters } = scenario;
  while (scenario.areOperatorsActive) {
    switch (random.pick(["start", "start", "cancel", "resize", "hand-over"] as const)) {
      case "start":
        start(scenario);
        break;
      case "cancel":
        propose(scenario, { kind: "cancel-rebalance", at: 0 });
        break;
      case "resize": {
        // The faults assume that every topic has at least the run's replication factor. One
        // more replica can put two of four in a rack.
        const extra = ["rack", "machine"].includes(parameters.outage) ? 0 : random.below(2);
        const replicationFactor = parameters.replicationFactor + extra;
        const topic = random.pick([...cluster.image.topics()]).id;
        propose(scenario, { kind: "set-replication-factor", topic, replicationFactor });
        break;
      }
      case "hand-over": {
        const { isReady, process } = random.pick(cluster.nodes);
        if (isReady) process?.data.post({ kind: "hand-over" });
        break;
      }
    }
    yield* scenario.think(8);
  }
}

export function checkRebalance(scenario: Scenario): Checker {
  return {
    verify() {
      if (scenario.parameters.workloads.includes("rebalance") && scenario.cluster.nodes.length > 1)
        scenario.spawn("final rebalance", verify(scenario));
    },
  };
}

function* verify(scenario: Scenario): Task {
  const { image } = scenario.cluster;
  // A rebalance ends after three rounds even if the load has changed again (docs/operations/rebalancing.md),
  // and other checkers still write and create topics. So a second one may move replicas, but no third.
  for (let attempt = 0; attempt < 3; attempt += 1) {
    const before = image.rebalance.id;
    yield* scenario.waitFor(() => {
      if (image.rebalance.id > before) return null;
      start(scenario);
      return "the rebalance has not started";
    });
    yield* awaitConvergence(scenario);
    scenario.count("rebalanceMoves", image.rebalance.movesDone);
    if (image.rebalance.movesDone === 0) return checkBalance(scenario.cluster);
  }
  fail("rebalance: every run finds more to move");
}

function checkBalance({ image, nodes, options }: Cluster): void {
  const rackCount = (ids: readonly (typeof nodes)[number]["id"][]): number =>
    new Set(ids.map((id) => options.rackOf(id))).size;
  const racks = rackCount(nodes.map(({ id }) => id));
  const machineCount = (ids: readonly (typeof nodes)[number]["id"][]): number =>
    new Set(ids.map((id) => options.machineOf(id))).size;
  const machines = machineCount(nodes.map(({ id }) => id));
  const replicas = new Map(
    nodes.flatMap(({ id }) => (options.coordinators.includes(id) ? [] : [[id, 0]])),
  );
  for (const { name, slots } of image.topics())
    for (const slot of slots) {
      const { table } = image.placementOf(slot as Slot);
      const copysets = image.placementsOf(slot as Slot).flatMap((each) => copysetsOf(each.table));
      if (copysets.some((members) => rackCount(members) < Math.min(racks, members.length)))
        fail(`rebalance: replicas of ${name} share a rack`);
      if (copysets.some((members) => machineCount(members) < Math.min(machines, members.length)))
        fail(`rebalance: replicas of ${name} share a machine`);
      if (table.strategy !== "per_partition") continue;
      for (const id of nodesetOf(table)) replicas.set(id, (replicas.get(id) ?? 0) + 1);
    }
  const counts = [...replicas.values()];
  if (
    racks === 1 &&
    machines === nodes.length &&
    Math.max(...counts) > 1 + 1.15 * Math.min(...counts)
  )
    fail(`rebalance: the nodes have ${counts.join(", ")} replicas`);
}
