// The faults of the cluster simulator.

import { nodesetOf } from "../../src/contracts/log/copyset.ts";
import { restartWaitMs } from "../../src/limits/limits.ts";
import { stopCleanly } from "./node/clean_stop.ts";
import type { SimNode } from "./node/node.ts";
import { addressOf, type Channel } from "./node/transport.ts";
import { effectiveWriteQuorum } from "./parameters.ts";
import type { Scenario } from "./scenario.ts";

/** Injects a fault at a running node. Returns how to end it, or null if it is not allowed now. */
export type Fault = (node: SimNode, scenario: Scenario) => (() => void) | null;

const noRepair = (): void => {};
const channelSets: readonly (readonly Channel[])[] = [
  ["control", "data"],
  ["control", "data"],
  ["control"],
  ["data"],
];

export const faults = {
  crash: (node) => {
    node.crash();
    return () => node.start();
  },

  powerCut: (node, scenario) => cutPower([node], scenario),

  clusterPowerCut: (_, scenario) => cutPower(scenario.cluster.nodes, scenario),

  diskLoss(node, scenario) {
    if (!canLoseVoterState(scenario) || effectiveWriteQuorum(scenario.parameters) < 2) return null;
    scenario.lossyFaults += 1;
    node.crash();
    node.replaceDrive();
    return () => node.start();
  },

  journalCorruption(node, scenario) {
    if (!canLoseVoterState(scenario)) return null;
    scenario.lossyFaults += 1;
    node.crash();
    // A node refuses to start without its newest record, which holds its term and vote.
    const older = node.drive.metadata.journal.slice(0, -1);
    for (const record of scenario.random.sample(older, 1)) record.isCorrupt = true;
    return () => node.start();
  },

  /** Clients can still reach both sides. */
  partition(node, { cluster, random }) {
    const channels = random.pick(channelSets);
    const addresses = (nodes: readonly SimNode[]): number[] =>
      nodes.flatMap(({ id }) => channels.map((channel) => addressOf(id, channel)));
    const side = cluster.nodes.filter((other) => other === node || random.chance(150));
    const others = random.chance(250) ? [random.pick(cluster.nodes)] : cluster.nodes;
    const direction = random.pick(["both", "both", "inbound", "outbound"] as const);
    return cluster.network.partition(addresses(side), addresses(others), direction);
  },

  connectionReset({ process }, { cluster, random }) {
    for (const channel of random.pick(channelSets))
      for (const { id } of random.sample(cluster.nodes, 2)) process?.[channel].transport.reset(id);
    return noRepair;
  },

  /** Stalls one or both threads, as garbage collection or SIGSTOP would. TCP still acknowledges. */
  pause: ({ process }, { random }) => {
    const loops = random.pick(channelSets).map((channel) => process?.[channel].loop);
    for (const loop of loops) loop?.pause();
    return () => {
      for (const loop of loops) loop?.resume();
    };
  },

  /** Freezes the whole machine, as a VM migration does. Its network returns a little later. */
  suspend: ({ id, process }, { cluster }) => {
    const addresses = (node: number): number[] => [
      addressOf(node, "control"),
      addressOf(node, "data"),
    ];
    const heal = cluster.network.partition(
      addresses(id),
      cluster.nodes.flatMap((node) => addresses(node.id)),
      "both",
    );
    process?.control.loop.pause();
    process?.data.loop.pause();
    return () => {
      process?.control.loop.resume();
      process?.data.loop.resume();
      cluster.clock.schedule(200, heal);
    };
  },

  slowDisk(node, { random }) {
    node.diskDelayMs = random.pick([30, 150, 700]);
    return () => {
      node.diskDelayMs = 0;
    };
  },

  stalledDisk: (node, { random }) => {
    node.stallDisk({ stallsReads: random.chance(500) });
    return () => node.resumeDisk();
  },

  /** Reports of what is on disk reach the controller late, when they may no longer be true. */
  lateReports(node, { random }) {
    node.reportDelayMs = random.pick([300, 1500]);
    return () => {
      node.reportDelayMs = 0;
    };
  },

  bucketFaults(_, { cluster, parameters, random }) {
    if (parameters.bucket === 0) return null;
    cluster.bucket.faultsPerMille = random.pick([100, 300, 1000]);
    return () => {
      cluster.bucket.faultsPerMille = 0;
    };
  },

  slowChunkWorker(node, { random }) {
    node.chunkWorkerDelayMs = random.pick([100, 700]);
    return () => {
      node.chunkWorkerDelayMs = 0;
    };
  },

  /** The engine may reject an append despite its credit, for example while it switches segments. */
  failedAppends(node) {
    node.failedAppendsPerMille = 300;
    return () => {
      node.failedAppendsPerMille = 0;
    };
  },

  /** Corrupts outgoing replication messages. */
  bitFlips(node) {
    node.bitFlipsPerMille = 100;
    return () => {
      node.bitFlipsPerMille = 0;
    };
  },

  diskFull(node) {
    const { process, drive } = node;
    const setFull = (isFull: boolean): void => {
      drive.log.failsOpens = isFull;
      drive.log.failsDeletes = isFull;
      drive.chunks.isFull = isFull;
      node.failsSnapshots = isFull;
      process?.data.post({ kind: "disk-state", isWritable: !isFull });
    };
    setFull(true);
    return () => setFull(false);
  },

  /** The wall clock steps in either direction, or the monotonic clock jumps forward. */
  clockJump(node, scenario) {
    const { random } = scenario;
    if (random.chance(500)) node.setWallSkew(random.below(120_000) - 60_000);
    else {
      node.monotonicSkewMs += random.below(5000);
      scenario.monotonicJumpAt = scenario.cluster.clock.now;
    }
    return noRepair;
  },

  /** The node restarts from a file whose defaults delete at once. Another node keeps the right one. */
  wrongFile(node, { cluster, random }) {
    if (!cluster.nodes.some((each) => each !== node && each.isReady && each.file.size === 0))
      return null;
    const names = ["log.retention.ms", "log.retention.bytes", "log.cleaner.delete.retention.ms"];
    node.file.set(random.pick(names), "1");
    node.crash();
    return () => node.start();
  },

  stop: (node, scenario) => stop([node], scenario),

  clusterStop: (_, scenario) => stop(scenario.cluster.nodes, scenario),

  addNode(_, { cluster, parameters }) {
    if (cluster.nodes.length >= Math.min(50, parameters.nodes + parameters.addedNodesMax))
      return null;
    cluster.addNode().start();
    return noRepair;
  },
} satisfies Record<string, Fault>;

/** SIGTERM reaches each node at its own time. A node that has not exited by the repair is killed. */
function stop(nodes: readonly SimNode[], { cluster, random }: Scenario): () => void {
  const skewMsMax = random.pick([1, 20, 200]);
  const running = nodes.flatMap((node) => (node.isReady ? [[node, node.process] as const] : []));
  let isOver = false;
  for (const [node, process] of running)
    cluster.clock.schedule(random.below(skewMsMax), () => {
      if (!isOver && node.process === process) stopCleanly(node);
    });
  return () => {
    isOver = true;
    for (const [node, process] of running) {
      if (process?.data.isStopping !== true) continue;
      if (node.process === process) node.crash();
      node.start();
    }
  };
}

function cutPower(nodes: readonly SimNode[], scenario: Scenario): (() => void) | null {
  const { durability, allowDataLoss } = scenario.parameters;
  if (durability === "os") {
    const isTolerated =
      scenario.lossyFaults + nodes.length < effectiveWriteQuorum(scenario.parameters);
    if (!isTolerated && allowDataLoss === 0) return null;
    scenario.lossyFaults += nodes.length;
    scenario.mayHaveLostData ||= !isTolerated;
  }
  for (const node of nodes) node.cutPower(scenario.random.pick([0, 0, 0.3, 0.7, 1]));
  return () => {
    for (const node of nodes.filter(({ process }) => process === null)) {
      node.start();
      // The first start after an outage often fails, for example because the network is not up yet.
      if (scenario.random.chance(200)) node.exitAndRestart("startup failed");
    }
  };
}

/** Raft survives the loss of one member's disk, provided that three voters are established. */
function canLoseVoterState({ cluster, lossyFaults, parameters }: Scenario): boolean {
  return lossyFaults === 0 && parameters.nodes >= 3 && cluster.nodes.every((node) => node.isReady);
}

/** Injects a fault and counts it, so that the checkers know what it excuses. */
export function inject(name: string, node: SimNode, scenario: Scenario): ReturnType<Fault> {
  const byName: Readonly<Record<string, Fault>> = faults;
  const repair = (node.process === null ? null : byName[name]?.(node, scenario)) ?? null;
  if (repair !== null) scenario.count(name);
  return repair;
}

/** The faults that can affect all nodes of a machine at once. */
const machineFaults = [
  "crash",
  "stop",
  "powerCut",
  "suspend",
  "slowDisk",
  "stalledDisk",
  "diskFull",
];

function injectAtMachine(name: string, { id }: SimNode, scenario: Scenario): ReturnType<Fault> {
  const { nodes, options } = scenario.cluster;
  const repairs = nodes
    .filter((node) => options.machineOf(node.id) === options.machineOf(id))
    .flatMap((node) => inject(name, node, scenario) ?? []);
  if (repairs.length === 0) return null;
  scenario.count("machineFaults");
  scenario.trace?.(`the next fault affects all nodes of machine ${options.machineOf(id)}`);
  return () => {
    for (const repair of repairs) repair();
  };
}

/**
 * A leader loses its link to a replica that the controller considers healthy, and all other nodes
 * restart. An epoch recovery then waits for that replica (ADR 130).
 */
function restartWithBrokenLink({ cluster, random, trace }: Scenario): () => void {
  const { image } = cluster;
  const links = [...image.topics()].flatMap((topic) =>
    [...topic.partitionSlots()].flatMap((slot) =>
      nodesetOf(image.placementOf(slot).table)
        .filter((node) => !image.isLedBy(slot, node))
        .map((node) => [image.leaderOf(slot), node] as const),
    ),
  );
  if (links.length === 0) return noRepair;
  const [leader, replica] = random.pick(links);
  trace?.(`fault brokenLink between nodes ${leader} and ${replica}`);
  for (const node of cluster.nodes)
    if (node.id !== replica && node.isReady) node.exitAndRestart("a fault");
  const from = addressOf(leader, "data");
  const to = addressOf(replica, "data");
  return cluster.network.partition([from], [to], "both");
}

/** How long the faults that `longFaults` selects last beyond the others. */
const longFaultMs = restartWaitMs + 2000;

/** Runs the fault phase, then ends every fault that is still in effect. */
export function injectFaults(scenario: Scenario): void {
  const { cluster, random, parameters, trace } = scenario;
  const { clock } = cluster;
  const endMs = clock.now + parameters.durationMs;
  const longEndMs = endMs + parameters.longFaults * longFaultMs;
  scenario.areFaultsInjected = true;
  while (parameters.faults.length > 0) {
    const nextMs = clock.now + 1 + random.below(2 * parameters.faultIntervalMs);
    if (nextMs >= endMs - 1) break;
    clock.runTo(nextMs);
    const name = random.pick(parameters.faults);
    const node =
      (random.chance(250) ? cluster.controller : undefined) ?? random.pick(cluster.nodes);
    const isMachine = parameters.machines > 0 && machineFaults.includes(name) && random.chance(600);
    const repair = (isMachine ? injectAtMachine : inject)(name, node, scenario);
    if (!repair) continue;
    const lengthMs =
      parameters.longFaults === 1 && random.chance(100)
        ? longEndMs - 1 - clock.now
        : Math.min(random.below(random.pick([100, 800, 3000])), endMs - 1 - clock.now);
    trace?.(`fault ${name} at node ${node.id} for ${Math.round(lengthMs)} ms`);
    clock.schedule(lengthMs, repair);
  }
  clock.runTo(endMs);
  scenario.areFaultsInjected = false;
  if (parameters.longFaults === 1) {
    // Operators would move the leaders that wait, and busy clients would make the run slow.
    scenario.areOperatorsActive = false;
    scenario.restsUntilMs = longEndMs;
    // The nodes that the other faults have stopped need a moment to register.
    clock.runTo(endMs + 500);
    const repair = restartWithBrokenLink(scenario);
    clock.runTo(longEndMs);
    repair();
  }
  trace?.("faults end");
}
