// An operator's mistakes with volumes (ADR 130). They follow the random faults, one at a time and while
// the workloads run. The other nodes are reachable from the start of the affected node until its repair.

import { conflictingReplicas } from "../../src/core/metadata/metadata.ts";
import { findMembershipProblem } from "./checkers/convergence.ts";
import { awaitCatchUp } from "./checkers/isr.ts";
import type { SimNode } from "./node/node.ts";
import { addressOf } from "./node/transport.ts";
import type { Scenario } from "./scenario.ts";
import { fail } from "./violation.ts";

/** `snapshot` is a copy of the node's drive from an earlier moment. */
type Mistake = (scenario: Scenario, node: SimNode, snapshot: SimNode["drive"]) => void;

const timeoutMs = 40_000;

export const diskMistakes: Readonly<Record<string, Mistake>> = {
  restore(scenario, node, snapshot) {
    const heal = makeOneNodeLag(scenario, node);
    node.crash();
    node.drive = snapshot;
    heal();
    run(scenario, scenario.random.below(500));
    node.start();
  },

  /** No node remembers what the restored one has acknowledged. */
  restoreAfterPowerCut(scenario, node, snapshot) {
    const { cluster, random } = scenario;
    const heal = makeOneNodeLag(scenario, node);
    for (const each of cluster.nodes) each.cutPower(random.pick([0, 0.5, 1]));
    node.drive = snapshot;
    heal();
    for (const each of cluster.nodes) cluster.clock.schedule(random.below(300), () => each.start());
  },

  unmountedVolume(scenario, node) {
    const { drive } = node;
    node.crash();
    node.drive = node.createDrive();
    expectRejection(scenario, node);
    node.drive = drive;
    scenario.nodeWithWrongDisk = null;
    node.start();
  },

  clone(scenario, node) {
    const clone = scenario.cluster.addNode();
    clone.drive = node.copyDrive();
    expectRejection(scenario, clone);
    scenario.cluster.nodes.pop();
  },

  /** Overlapping faults, which may lose records. The intact replica keeps them until the operator acts. */
  restoreDuringOutage(scenario, node, snapshot) {
    const { cluster, random } = scenario;
    const late = random.pick(cluster.nodes.filter((each) => each !== node));
    scenario.mayHaveLostData = true;
    run(scenario, 500);
    for (const each of cluster.nodes) each.cutPower(0);
    node.drive = snapshot;
    for (const each of cluster.nodes) if (each !== late) each.start();
    run(scenario, 8000);
    late.start();
    run(scenario, 2000);
    discardConflicts(scenario, late);
  },
};

function run({ cluster: { clock } }: Scenario, ms: number): void {
  clock.runTo(clock.now + ms);
}

/** Some records and metadata then commit only with the acknowledgment of `node`. */
function makeOneNodeLag(scenario: Scenario, node: SimNode): () => void {
  const { cluster, random } = scenario;
  const addresses = ({ id }: SimNode): number[] => [
    addressOf(id, "control"),
    addressOf(id, "data"),
  ];
  const lagging = random.pick(cluster.nodes.filter((each) => each !== node));
  const heal = cluster.network.partition(
    addresses(lagging),
    cluster.nodes.flatMap(addresses),
    "both",
  );
  run(scenario, random.pick([0, 150, 600]));
  return heal;
}

function expectRejection(scenario: Scenario, node: SimNode): void {
  const { rejectionCount } = node;
  node.start();
  scenario.runUntil(timeoutMs, () => {
    if (node.isReady) fail(`node ${node.id} registered with a wrong disk`);
    return node.rejectionCount > rejectionCount ? null : `node ${node.id} is not rejected`;
  });
}

/** Applies the remedy that health prints. */
function discardConflicts(scenario: Scenario, node: SimNode): void {
  const { image } = scenario.cluster;
  const partitions = [...image.topics()].flatMap((topic) =>
    [...topic.partitionSlots()]
      .filter((slot) => conflictingReplicas(image, slot).length > 0)
      .map((slot) => ({ topic: topic.id, partition: image.slotPartition(slot) })),
  );
  scenario.count("replicaConflicts", partitions.length);
  node.process?.control.propose({ kind: "elect-unclean", partitions }, () => {});
}

/** Call before the random faults, during which the snapshot is taken. Returns the phase to run. */
export function planDiskMistakes(scenario: Scenario): () => void {
  const { cluster, random, parameters } = scenario;
  if (parameters.diskMistakes.length === 0) return () => {};
  // No random fault may destroy another disk.
  scenario.lossyFaults += 1;
  const node = random.pick(cluster.nodes);
  let snapshot = node.copyDrive();
  cluster.clock.schedule(random.below(parameters.durationMs), () => (snapshot = node.copyDrive()));
  return () => {
    scenario.areOperatorsActive = false;
    for (const name of parameters.diskMistakes) {
      scenario.runUntil(timeoutMs, () => findMembershipProblem(cluster));
      scenario.trace?.(`disk mistake ${name} at node ${node.id}`);
      scenario.count(name);
      scenario.nodeWithWrongDisk = name === "clone" ? null : node.id;
      diskMistakes[name]?.(scenario, node, snapshot);
      run(scenario, 200);
      awaitCatchUp(scenario);
    }
  };
}
