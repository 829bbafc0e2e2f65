// Liveness: after the faults end, the cluster must return to full health by itself.

import { isOffline } from "../../../src/contracts/host/commands.ts";
import type { NodeId, Slot } from "../../../src/base/ids.ts";
import { voterCountFor } from "../../../src/core/controller/voters.ts";
import { proposalRetryMs } from "../../../src/limits/limits.ts";
import type { Cluster } from "../cluster.ts";
import type { Scenario, Task } from "../scenario.ts";
import { fail } from "../violation.ts";

/** Enough for a controller election and the failure detector's rejoin delay. */
const unfenceTimeoutMs = 5000;

/**
 * The controller first records a node's unreported gaps, one portion in each `proposalRetryMs`. A portion
 * of the simulator can be a single gap, so a node gets that much longer each time its gaps become fewer.
 */
export function checkUnfencing(scenario: Scenario): Task {
  const { clock, nodes, image } = scenario.cluster;
  const firstDeadline = clock.now + unfenceTimeoutMs;
  const waits = new Map<NodeId, { gapCount: number; deadline: number }>();
  return scenario.waitFor(() => {
    let problem: string | null = null;
    for (const { id, isReady } of nodes) {
      if (!isReady || !isOffline(image.nodeOf(id)?.state ?? "fenced")) continue;
      const gapCount = [...image.unreportedGaps.of(image, id)].length;
      const last = waits.get(id) ?? { gapCount, deadline: firstDeadline };
      const deadline = last.deadline + (gapCount < last.gapCount ? proposalRetryMs : 0);
      waits.set(id, { gapCount, deadline });
      problem = `node ${id} is still fenced`;
      if (clock.now >= deadline) fail(`liveness: ${problem}`);
    }
    return problem;
  });
}

/** The status of a task that has nothing left to do until the outage ends. */
export const duringOutage = "the end of the outage";

export function awaitConvergence(scenario: Scenario): Task {
  const { cluster, faultyNodes } = scenario;
  return scenario.waitFor(() =>
    faultyNodes.size > 0
      ? duringOutage
      : (findMembershipProblem(cluster) ?? findBusyNode(cluster) ?? findPartitionProblem(cluster)),
  );
}

function findBusyNode({ nodes, image }: Cluster): string | null {
  for (const { id, process } of nodes) {
    if (process?.data.image.index !== image.index) return `node ${id} has stale metadata`;
    if (!process.control.core.isIdle) return `node ${id} has pending proposals`;
  }
  return null;
}

export function findMembershipProblem({ nodes, image, options }: Cluster): string | null {
  const expectedVoters = voterCountFor(
    nodes.map(({ id }) => ({ rack: options.rackOf(id), machine: options.machineOf(id) })),
  );
  for (const { id, process, isReady } of nodes) {
    const registration = image.nodeOf(id);
    if (process === null || !isReady) return `node ${id} is not ready`;
    const control = process.control.core;
    if (control.leader === null) return `node ${id} has no controller`;
    if (registration?.state !== "active") return `node ${id} is ${registration?.state}`;
    if (registration.isLimbo) return `node ${id} is in limbo`;
    if (registration.isUnproven) return `node ${id} is unproven`;
    const [problem] = process.data.node.broker.clusterHealth.problems("cluster");
    if (problem?.code.match(/^(leader|failover)/))
      return `node ${id} reports that ${problem.partitions[0]} ${problem.reason}`;
    const { voters } = control.members;
    if (voters.some((voter) => !nodes.some(({ drive }) => drive.id === voter)))
      return "a lost disk is still a voter";
    if (voters.length !== expectedVoters) return `there are ${voters.length} voters`;
    const racksOf = (some: typeof nodes) =>
      new Set(some.map((each) => options.rackOf(each.id))).size;
    const voterRacks = racksOf(
      nodes.filter(({ drive }) => voters.some((each) => each === drive.id)),
    );
    if (voterRacks < Math.min(voters.length, racksOf(nodes)))
      return `the voters are in only ${voterRacks} racks`;
    const machinesOf = (some: typeof nodes) =>
      new Set(some.map((each) => options.machineOf(each.id))).size;
    const voterMachines = machinesOf(
      nodes.filter(({ drive }) => voters.some((each) => each === drive.id)),
    );
    if (voterMachines < Math.min(voters.length, machinesOf(nodes)))
      return `the voters are on only ${voterMachines} machines`;
  }
  return null;
}

function findPartitionProblem({ image }: Cluster): string | null {
  for (const { name, slots } of image.topics())
    for (const [index, slot] of slots.entries()) {
      if (image.epochStateOf(slot as Slot) !== "open") return `${name}/${index} is recovering`;
      if (image.reassignmentOf(slot as Slot) !== null)
        return `${name}/${index} is being reassigned`;
      const [gap] = image.gaps.of(slot as Slot);
      if (gap !== undefined) return `${name}/${index} is out of sync on node ${gap.node}`;
    }
  const { state, waitingFor } = image.rebalance;
  return state === "running" ? `the rebalance is waiting for ${waitingFor ?? "its moves"}` : null;
}
