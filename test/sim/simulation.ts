// The cluster simulator: complete nodes under random workloads and faults, determined by one seed.
//
// 1. The nodes bootstrap a cluster and the workloads start.
// 2. Faults are injected for `durationMs`. Safety is checked on every response and commit.
// 3. In some runs an outage follows, and the workloads must complete while it lasts (outage.ts).
//    In others, an operator restores, forgets or clones a disk (disk_mistakes.ts).
// 4. All faults end. The workloads must complete and the cluster must converge.
// 5. The checkers verify the final state.
// 6. With tiny pools, a burst must only slow its clients down (overload.ts).
// 7. All topics are deleted, and every memory pool must be empty (pools.ts).
//
// To cover a new feature, add to `workloads` or `checkers` below, or to `faults` in faults.ts.

import { checkChunks } from "./checkers/compaction.ts";
import { awaitConvergence, checkUnfencing } from "./checkers/convergence.ts";
import { checkErrorLogs } from "./checkers/error_logs.ts";
import { checkFalseFailures } from "./checkers/false_failures.ts";
import { awaitCatchUp, checkIsr } from "./checkers/isr.ts";
import { checkLeaderEpochs } from "./checkers/leader_epochs.ts";
import { checkLimbo } from "./checkers/limbo.ts";
import { checkLogs } from "./checkers/logs.ts";
import { checkMetadata } from "./checkers/metadata.ts";
import { checkProducerLoads } from "./checkers/producer_loads.ts";
import { checkStopping } from "./checkers/stopping.ts";
import { checkStriping, fillDisks } from "./checkers/striping.ts";
import type { Observer } from "./cluster.ts";
import { faults, injectFaults } from "./faults.ts";
import { countLostDomains, outageFaults, runOutage } from "./outage.ts";
import { overload } from "./overload.ts";
import { drawParameters } from "./parameters.ts";
import { checkIdlePools } from "./pools.ts";
import { SimRandom } from "./random.ts";
import { Scenario, type Task } from "./scenario.ts";
import { commandOf, type Overrides, type Trace } from "./simulators.ts";
import { admin } from "./workloads/admin.ts";
import { compaction } from "./workloads/compaction.ts";
import { conditionalWrites } from "./workloads/conditional_writes.ts";
import { keyReads } from "./workloads/key_reads.ts";
import { consumerGroups } from "./workloads/consumer_groups.ts";
import { consumers, deleteRecords } from "./workloads/consumers.ts";
import { fetchSessions } from "./workloads/fetch_sessions.ts";
import { groups } from "./workloads/groups.ts";
import { httpPolls } from "./workloads/http_polls.ts";
import { mirror } from "./workloads/mirror.ts";
import { offsets } from "./workloads/offsets.ts";
import { producers } from "./workloads/producers.ts";
import { checkRebalance, rebalance } from "./workloads/rebalance.ts";
import { heldQueue } from "./workloads/queues/held_queue.ts";
import { orderedQueue } from "./workloads/queues/ordered_queue.ts";
import { trackedQueue } from "./workloads/queues/tracked_queue.ts";
import { checkRetention, retention } from "./workloads/retention.ts";
import { share } from "./workloads/queues/share.ts";
import { prepareUpgrade } from "./workloads/upgrade.ts";
import { createTopic, topicChurn } from "./workloads/topics.ts";
import { uncleanElections } from "./workloads/unclean_elections.ts";
import { transactions } from "./workloads/transactions.ts";
import { checkRemoteStorage } from "./checkers/remote_storage.ts";
import { checkTruncation } from "./checkers/truncation.ts";
import { diskMistakes, planDiskMistakes } from "./disk_mistakes.ts";
import { delays } from "./workloads/delays.ts";

/** Spawns client tasks, which loop while `scenario.isActive`. */
type Workload = (scenario: Scenario) => void;

export interface Checker extends Observer {
  /** Runs after the workloads have finished and the cluster has converged. It may spawn tasks. */
  verify?(): void;
}

/** Each run has producers, plus a random subset of these. */
export const workloads: Readonly<Record<string, Workload>> = {
  consumers,
  deleteRecords,
  fetchSessions,
  groups,
  consumerGroups,
  httpPolls,
  offsets,
  admin,
  rebalance,
  topicChurn,
  compaction,
  transactions,
  mirror,
  share,
  retention,
};

/** Each of these runs if the parameter of its name is 1. */
export const optionalWorkloads = [
  ["heldQueue", heldQueue],
  ["conditionalWrites", conditionalWrites],
  ["keyReads", keyReads],
  ["orderedQueue", orderedQueue],
  ["trackedQueue", trackedQueue],
  ["delays", delays],
] as const;

function checkCalmRun({ cluster, hasFaults, parameters }: Scenario): Checker {
  const isCalm = parameters.topology !== null && !hasFaults && parameters.wrongClock === 0;
  return isCalm ? checkFalseFailures(cluster, () => false) : {};
}

const checkers: readonly ((scenario: Scenario) => Checker)[] = [
  checkMetadata,
  checkErrorLogs,
  checkCalmRun,
  checkTruncation,
  checkLimbo,
  checkIsr,
  checkLeaderEpochs,
  checkStopping,
  checkStriping,
  checkRebalance,
  checkLogs,
  checkProducerLoads,
  checkRetention,
  checkChunks,
  checkRemoteStorage,
  uncleanElections,
];

function* startWorkloads(scenario: Scenario): Task {
  yield* createTopic(scenario, scenario.topic, {}, () => producers(scenario));
  if (scenario.parameters.strategy !== "per_partition")
    scenario.spawn("disk space", fillDisks(scenario));
  for (const name of scenario.parameters.workloads) workloads[name]?.(scenario);
  for (const [name, start] of optionalWorkloads)
    if (scenario.parameters[name] === 1) start(scenario);
}

/** Runs one seed and returns its counters. Throws on a violation. */
export function simulate(seed: number, overrides: Overrides = {}, trace: Trace = null) {
  const random = new SimRandom(seed);
  const parameters = drawParameters(random, overrides, {
    faults: Object.keys(faults),
    diskMistakes: Object.keys(diskMistakes),
    outageFaults: Object.keys(outageFaults),
    workloads: [...Object.keys(workloads), "uncleanElections"],
  });
  const scenario = new Scenario(parameters, random, trace);
  const { cluster } = scenario;
  const { clock, nodes } = cluster;
  const activeCheckers = checkers.map((create) => create(scenario));
  cluster.observers.push(...activeCheckers);
  trace?.(JSON.stringify(parameters));

  const upgrade = parameters.upgrade === 1 ? prepareUpgrade(scenario) : null;
  for (const node of nodes) clock.schedule(random.below(100), () => node.start());
  if (parameters.earlyFaults === 0) {
    scenario.spawn(
      "bootstrap",
      scenario.waitFor(() => (nodes.every((node) => node.isReady) ? null : "registration")),
    );
    scenario.finishTasks();
  }
  if (upgrade !== null) scenario.spawn("upgrade", upgrade);
  scenario.spawn("setup", startWorkloads(scenario));
  if (parameters.outage !== "none") countLostDomains(scenario);
  const makeDiskMistakes = planDiskMistakes(scenario);
  injectFaults(scenario);
  awaitCatchUp(scenario);
  makeDiskMistakes();
  if (parameters.outage !== "none") runOutage(scenario);

  scenario.areOperatorsActive = false;
  scenario.isActive = false;
  scenario.spawn("unfencing", checkUnfencing(scenario));
  scenario.finishTasks();
  scenario.spawn("convergence", awaitConvergence(scenario));
  scenario.finishTasks();

  for (const checker of activeCheckers) checker.verify?.();
  scenario.finishTasks();
  // The checkers do not expect further records, or the internal topics to disappear.
  cluster.observers.length = 0;
  if (parameters.tinyPools !== null) scenario.spawn("overload", overload(scenario));
  scenario.finishTasks();
  scenario.spawn("idle pools", checkIdlePools(scenario));
  scenario.finishTasks();
  return {
    traceHash: clock.traceHash,
    strategy: parameters.strategy,
    durability: parameters.durability,
    topology: parameters.topology ?? "uniform",
    nodes: nodes.length,
    virtualMs: Math.round(clock.now),
    steps: clock.steps,
    runsWithDataLoss: Number(scenario.mayHaveLostData),
    ...scenario.counters,
    limitsReached: [...scenario.limitsReached].sort(),
    traffic: nodes.map(({ id, traffic }) => ({ node: id, ...traffic })),
  };
}

/** Like `simulate`, but its error has the command that repeats the run. */
export function simulateOrExplain(seed: number, overrides: Overrides = {}) {
  try {
    return simulate(seed, overrides);
  } catch (cause) {
    throw new Error(`reproduce: ${commandOf("cluster", seed, overrides)}`, { cause });
  }
}
