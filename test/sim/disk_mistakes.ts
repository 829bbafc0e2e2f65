// An operator's mistakes with volumes (ADR 130). They follow the random faults, one at a time and while
// the workloads run. A restored node reaches the other nodes once after its start, which is the limit that
// docs/concepts/durability.md states. Only `restoreDuringOutage` exceeds it.

import { type Command, isOffline } from "../../src/contracts/host/commands.ts";
import { hasMember } from "../../src/contracts/log/copyset.ts";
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

  /** Any node fails while the restored one repairs itself, and may be rebuilt or drained (ADR 323). */
  restoreAndFailure(scenario, other, oldSnapshot) {
    const { cluster, random } = scenario;
    setRepairRate(scenario, "1");
    // A controller's recent copy is the one that no other node recognizes as old.
    const node = (random.chance(800) ? cluster.controller : undefined) ?? other;
    const snapshot = node === other && random.chance(500) ? oldSnapshot : node.copyDrive();
    scenario.nodeWithWrongDisk = node.id;
    const heal = makeOneNodeLag(scenario, node, [300, 800, 1500]);
    node.crash();
    node.drive = snapshot;
    heal();
    run(scenario, random.below(500));
    node.start();
    scenario.runUntil(timeoutMs, () => findUnknownEnd(scenario, node));
    run(scenario, random.pick([0, 0, 200]));

    const victim = random.pick(cluster.nodes);
    scenario.trace?.(`node ${victim.id} fails during the repair of node ${node.id}`);
    victim.cutPower(random.pick([0, 1]));
    const stateOf = () => cluster.image.nodeOf(victim.id) ?? fail("the node is registered");
    scenario.runUntil(timeoutMs, () => (isOffline(stateOf().state) ? null : "the fence"));
    const drained = random.chance(300) ? random.pick(cluster.nodes).id : null;
    if (drained !== null) commit(scenario, { kind: "drain", node: drained, isMachine: false });
    const { incarnation } = stateOf();
    if (random.chance(700))
      commit(scenario, { kind: "declare-lost", node: victim.id, incarnation });
    setRepairRate(scenario, "90000000");
    run(scenario, random.pick([500, 1500, 3000]));
    victim.start();
    if (drained !== null) commit(scenario, { kind: "undrain", node: drained, isMachine: false });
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
function makeOneNodeLag(scenario: Scenario, node: SimNode, lengthsMs = [0, 150, 600]): () => void {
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
  run(scenario, random.pick(lengthsMs));
  return heal;
}

/** Proposes the command until it has an outcome. */
function commit(scenario: Scenario, command: Command): void {
  let state = "due";
  scenario.runUntil(timeoutMs, () => {
    const process = scenario.cluster.controller?.process;
    if (state === "due" && process) {
      state = "proposed";
      process.control.propose(
        command,
        ({ kind }) => (state = kind === "rejected" ? "due" : "done"),
      );
    }
    return state === "done" ? null : `the command ${command.kind}`;
  });
}

function setRepairRate(scenario: Scenario, value: string): void {
  const operations = [{ name: "pyralog.repair.rate", operation: "set", value }] as const;
  const changes = [{ resource: "broker", name: "", replace: false, operations }] as const;
  commit(scenario, { kind: "alter-configs", changes, validateOnly: false });
}

/** Names a partition of which the node has yet to learn how far it was committed before the restore. */
function findUnknownEnd({ cluster }: Scenario, node: SimNode): string | null {
  const broker = node.process?.data.node.broker;
  const member = broker?.partitions.roles.replicator?.member;
  if (!node.isReady || broker === undefined || member === undefined) return "the restored node";
  for (const topic of broker.image.topics())
    for (const [index, local] of [...topic.partitionSlots()].entries()) {
      const slot = cluster.image.topicById(topic.id)?.slotOf(index);
      if (slot === undefined) continue;
      const isMember = hasMember(cluster.image.targetPlacementOf(slot).table, node.id);
      if (isMember && (member.replicas[local]?.unprovenEpoch ?? 0) >= cluster.image.targetOf(slot))
        return `node ${node.id} does not learn the end of ${topic.name}/${index}`;
    }
  return null;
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
