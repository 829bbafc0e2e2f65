// The parameters of one cluster simulation. The seed chooses each one unless `--set` fixes it.

import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { nodeId } from "../../src/base/ids.ts";
import { controlLimits } from "../../src/core/node/node.ts";
import type { ClusterOptions } from "./cluster.ts";
import { DataThread } from "./node/data_thread.ts";
import { drawPools } from "./pools.ts";
import { drawPortions } from "./portions.ts";
import type { SimRandom } from "./random.ts";
import type { Overrides } from "./simulators.ts";
import { chooseTopology } from "./topologies.ts";
import type { RemoteSettings } from "../../src/contracts/host/remote_tasks.ts";

const outagesPerMille = 200;
export const shareLockMs = 300;

export type RunParameters = ReturnType<typeof drawParameters>;

export function drawParameters(
  random: SimRandom,
  { pools, portions, topology, diskMistakes: mistakes, ...fixed }: Overrides,
  names: Readonly<
    Record<"diskMistakes" | "faults" | "outageFaults" | "workloads", readonly string[]>
  >,
) {
  const { seed } = random;
  const isDiskSeed = seed % 10 === 4 && Object.keys(fixed).length === 0;
  const diskMistakes = chooseDiskMistakes(random, mistakes ?? (isDiskSeed ? "any" : ""));
  const overrides =
    diskMistakes.length === 0
      ? fixed
      : { ...drawRedundancy(random, names.workloads, diskMistakes), ...fixed };
  const unused = new Set(Object.keys(overrides));
  const draw = (name: string, choices: readonly (string | number)[]): string | number => {
    const choice = random.pick(choices);
    unused.delete(name);
    return overrides[name] ?? choice;
  };
  const number = (name: string, ...choices: number[]): number => {
    const value = draw(name, choices);
    if (typeof value !== "number") throw new Error(`${name} must be a number`);
    return value;
  };
  const known = <T extends string>(name: string, value: unknown, allowed: readonly T[]): T => {
    const match = allowed.find((each) => each === value);
    if (match === undefined) throw new Error(`${name} must be one of ${allowed.join(", ")}`);
    return match;
  };
  const oneOf = <T extends string>(name: string, choices: readonly T[]): T =>
    known(name, draw(name, choices), choices);
  // Swarm testing: leaving some features out of each run lets the others reach deeper states.
  const someOf = (name: string, all: readonly string[], perMille: number): string[] => {
    const list = String(draw(name, [all.filter(() => random.chance(perMille)).join()]));
    return list === "" ? [] : list.split(",").map((each) => known(name, each, all));
  };

  // Without a random draw, so that the other runs keep their seeds.
  const isMixedIn = seed % 10 === 9 && Object.keys(overrides).length === 0;
  const mixedIn = isMixedIn ? 3 + Number(seed % 30 === 29) : 0;
  const machines = Number(
    overrides["machines"] ?? (overrides["outage"] === "machine" ? 3 : mixedIn),
  );
  unused.delete("machines");
  if (!Number.isInteger(machines) || machines < 0) throw new Error("machines must be a count");

  const everyFourth = (name: string, remainder: number): number => {
    unused.delete(name);
    const isChosen = seed % 4 === remainder && Object.keys(overrides).length === 0;
    return Number(overrides[name] ?? isChosen);
  };

  // A run with fixed nodes, faults or workloads has an outage only on request.
  const isFixed = ["nodes", "faults", "workloads"].some((name) => name in overrides);
  const domain = machines > 0 ? "machine" : "rack";
  const drawnOutages = !isFixed && random.chance(outagesPerMille) ? ["nodes", domain] : ["none"];
  const outage = known("outage", draw("outage", drawnOutages), [
    "none",
    "nodes",
    "rack",
    "machine",
  ]);
  const hasOutage = outage !== "none";
  const sizes = random.chance(15) ? [10, 20, 50] : [1, 1, 2, 3, 3, 3, 3, 4, 5, 5, 7];
  const shared = [machines + 1, machines + 3, 2 * machines, 2 * machines, 3 * machines];
  const separate = hasOutage ? [3, 3, 4, 4, 5, 6, 7] : sizes;
  const nodes = number("nodes", ...(machines > 0 ? shared : separate));
  if (nodes < machines) throw new Error("each machine needs a node");
  if (outage === "machine" && machines < 3) throw new Error("that outage needs 3 machines");
  if (!Number.isInteger(nodes) || nodes < 1 || nodes > 50) throw new Error("nodes must be 1 to 50");
  if (hasOutage && nodes < 3) throw new Error("an outage needs at least 3 nodes");
  const factors = hasOutage ? [3, 3, 3, 3, 2, 2, nodes < 5 ? 3 : 5] : [3, 3, 3, 3, 3, 3, 2, 1];
  const replicationFactor = Math.min(nodes, number("replicationFactor", ...factors));
  const quorums = hasOutage ? [1, 1, 2, 2, 2, 3] : [2, 2, 2, 2, 2, 3, 1];
  const outageFaults = someOf("outageFaults", names.outageFaults, 500);
  const drawn = {
    nodes,
    /** The nodes are distributed over this many machines, in `rackOrder`. 0: each has its own. */
    machines,
    replicationFactor,
    writeQuorum: Math.min(replicationFactor, number("writeQuorum", ...quorums)),
    strategy: oneOf("strategy", copysetStrategies),
    durability: oneOf("durability", ["fsync", "os"] as const),
    partitions: number("partitions", 1, 2, 3),
    addedNodesMax: number("addedNodesMax", 1, 2, 4),
    racks: outage === "rack" ? 3 : number("racks", 0, 0, 3),
    /** The racks of six nodes are abcabc or aabbcc. */
    rackOrder: oneOf("rackOrder", ["alternating", "grouped"] as const),
    faults: someOf("faults", names.faults, 500),
    workloads: someOf("workloads", names.workloads, 800),
    /** What fails for good after the fault phase: a minority of the nodes, a rack or a machine. */
    outage,
    outageFaults: outageFaults.length > 0 ? outageFaults : names.outageFaults,
    /** How long the workloads run during the outage before they must finish. */
    outageMs: number("outageMs", 300, 1000, 2500),
    /** The length of the fault phase. */
    durationMs: number("durationMs", ...(hasOutage ? [400, 1500] : [1500, 2000, 4000])),
    /** The mean time between faults. */
    faultIntervalMs: number("faultIntervalMs", 100, 250, 600),
    /** 1: faults start before the cluster has bootstrapped. */
    earlyFaults: number("earlyFaults", 0, 0, 0, 0, 0, 0, 0, 1),
    /** 1: power failures may exceed what durability "os" tolerates. */
    allowDataLoss: number("allowDataLoss", 0, 0, 0, 1),
    /** The mean pause between a client's requests. */
    thinkMs: number("thinkMs", 30, 60, 120),
    networkMsMax: number("networkMsMax", 1, 3, 15),
    diskMsMax: number("diskMsMax", 1, 5, 20),
    ringBytes: number("ringBytes", 4096, 1 << 20),
    rebuildDelayMs: number("rebuildDelayMs", 800, 600_000),
    autoRebalanceDelayMs: number("autoRebalanceDelayMs", 300, 600_000, 600_000),
    snapshotAfterBytes: number("snapshotAfterBytes", 1500, 6000, 1 << 20),
    blockShift: number("blockShift", 1, 3, 5),
    chunkBytes: number("chunkBytes", 300, 600, 1 << 20),
    chunkPageBytes: number("chunkPageBytes", 500, 1 << 20),
    keyMapBytes: number("keyMapBytes", 400, 1 << 20),
    /** 1: the cluster has a bucket, and this share of the topics is tiered. */
    bucket: number("bucket", 0, 0, "workloads" in overrides ? 0 : 1),
    tieredPerMille: number("tieredPerMille", 500, 1000),
    /** With "majority", the write quorum can be above `writeQuorum`, which is min.insync.replicas. */
    quorumFloor: oneOf("quorumFloor", hasOutage ? ["majority"] : ["majority", "majority", "none"]),
  };
  // These follow from the others, so that runs without striping keep their seeds.
  const hasCoordinator =
    drawn.strategy === "per_record_coordinator" && nodes >= 5 && drawn.blockShift === 5;
  const isUnfixed = Object.keys(overrides).length === 0;
  const keyReads = Number(overrides["keyReads"] ?? (isUnfixed && seed % 7 === 4));
  // No partition gets enough records for a run of the full size.
  const smallRuns = keyReads === 1 && portions !== "full" && { offsetsPerRun: 3 + (seed % 6) };
  unused.delete("longFaults");
  unused.delete("heldQueue");
  unused.delete("conditionalWrites");
  unused.delete("keyReads");
  unused.delete("orderedQueue");
  unused.delete("trackedQueue");
  unused.delete("noRepeats");
  unused.delete("delays");
  unused.delete("wrongClock");
  const trackedQueue = Number(overrides["trackedQueue"] ?? (isUnfixed && seed % 10 === 6));
  const links = chooseTopology(seed, topology ?? (isUnfixed && seed % 3 === 0 ? "any" : "none"));
  // Almost every other run has some fault, which would excuse a false failure (X1).
  const isCalm = isUnfixed && links !== null && seed % 12 === 0 && !hasOutage;
  const calm = isCalm && {
    faults: [],
    workloads: drawn.workloads.filter((name) => name !== "uncleanElections"),
  };
  const parameters = {
    ...drawn,
    ...calm,
    /** Null if the links have no delay or rate of their own, and do not stall. */
    topology: links,
    // A save must fit into the ring, and a tracked queue's has several pages of 4 KiB.
    ringBytes: Math.max(drawn.ringBytes, trackedQueue * 32_768),
    ...drawPools(seed, pools),
    portions: { ...drawPortions(seed, portions), ...smallRuns },
    diskMistakes: diskMistakes.map((name) => known("diskMistakes", name, names.diskMistakes)),
    /** 1: a disk reads at most 3,000 uncached batches per second. */
    slowReads: everyFourth("slowReads", 1),
    /** 1: some faults outlast the longest waits of the protocol. */
    longFaults: Number(overrides["longFaults"] ?? (isUnfixed && seed % 10 === 7)),
    /** 1: the workload in workloads/queues/held_queue.ts runs too. */
    heldQueue: Number(overrides["heldQueue"] ?? (isUnfixed && seed % 5 === 0)),
    /** 1: the workload in workloads/conditional_writes.ts runs too. */
    conditionalWrites: Number(overrides["conditionalWrites"] ?? (isUnfixed && seed % 7 === 2)),
    /** 1: the workload in workloads/key_reads.ts runs too, and the records of every topic have keys. */
    keyReads,
    /** 1: the workload in workloads/queues/ordered_queue.ts runs too. */
    orderedQueue: Number(overrides["orderedQueue"] ?? (isUnfixed && seed % 5 === 2)),
    /** 1: the workload in workloads/queues/tracked_queue.ts runs too. */
    trackedQueue,
    /**
     * 1: the plain, the ordered and the tracked queue repeat no job. That needs the latest feature level,
     * and no topology in which a save takes longer than a lock lasts.
     */
    noRepeats: Number(overrides["noRepeats"] ?? (isUnfixed && seed % 4 !== 3 && seed % 3 === 1)),
    /** 1: the workload in workloads/delays.ts runs too. */
    delays: Number(overrides["delays"] ?? (isUnfixed && seed % 5 === 2)),
    /** 1: that workload sets one machine's clock wrong by days. Use it with three machines or more. */
    wrongClock: Number(overrides["wrongClock"] ?? 0),
    /** 1: the cluster starts at the lowest feature level, and is upgraded during the faults. */
    upgrade: everyFourth("upgrade", 3),
    nodesetSize: drawn.partitions === 1 ? 4 : 9,
    /** 1: the last node is a dedicated coordinator. */
    coordinators: Number(hasCoordinator && !hasOutage && drawn.racks + machines === 0),
  };
  if (unused.size > 0)
    throw new Error(
      `unknown parameter ${[...unused].join()}; use ${Object.keys(drawn).join(", ")}`,
    );
  return parameters;
}

/** "any" stands for a restore and maybe one other mistake, none of which may lose a record. */
function chooseDiskMistakes(random: SimRandom, list: string | number): readonly string[] {
  if (list !== "any") return list === "" ? [] : String(list).split(",");
  const restore = random.pick(["restore", "restoreAfterPowerCut", "restoreAndFailure"]);
  return [...random.pick([[], ["unmountedVolume"], ["clone"]]), restore];
}

/** A cluster that has every record and every metadata entry on two disks. */
function drawRedundancy(
  random: SimRandom,
  workloads: readonly string[],
  mistakes: readonly string[],
): Overrides {
  // A second failure needs a node to rebuild on, and markers that a load could miss.
  const hasFailure = mistakes.includes("restoreAndFailure");
  const required = hasFailure ? ["transactions"] : [];
  return {
    nodes: random.pick(hasFailure ? [3, 4, 4, 4, 5] : [3, 3, 3, 4, 5]),
    replicationFactor: random.pick([2, 3, 3]),
    durationMs: random.pick([500, 1500]),
    durability: "fsync",
    quorumFloor: "majority",
    earlyFaults: 0,
    // These runs are long, so they have few workloads. The unclean topic has a write quorum of 1.
    workloads: random
      .sample(
        workloads.filter((name) => name !== "uncleanElections" && !required.includes(name)),
        3 - required.length,
      )
      .concat(required)
      .join(),
    bucket: random.pick([0, 0, 0, 1]),
  };
}

export const remoteSettings: RemoteSettings = {
  chunkBytes: 4000,
  cacheBytes: 12_000,
  manifests: { entriesMax: 3, fanout: 3 },
  uploadIntervalMs: 200,
  snapshotIntervalMs: 400,
  snapshotRetentionMs: 100,
  cleanupIntervalMs: 300,
  retiredClusters: [],
};

/** Sizes and intervals are scaled down so that a few virtual seconds reach them. */
export function clusterOptions(parameters: RunParameters, random: SimRandom): ClusterOptions {
  const { durability, replicationFactor, writeQuorum, blockShift, racks, diskMsMax } = parameters;
  const { nodes, machines, rackOrder } = parameters;
  const machineIndexOf = (node: number): number =>
    rackOrder === "grouped" && node <= nodes
      ? Math.floor(((node - 1) * machines) / nodes)
      : (node - 1) % machines;
  const upTo = (ms: number): number => (ms * (1 + random.below(100))) / 100;
  const kafka = new Map([
    ["auto.create.topics.enable", "false"],
    ["offsets.topic.num.partitions", "2"],
    ["offsets.topic.replication.factor", `${replicationFactor}`],
    ["transaction.state.log.num.partitions", "2"],
    ["transaction.state.log.replication.factor", `${replicationFactor}`],
    ["group.initial.rebalance.delay.ms", "20"],
    ["group.min.session.timeout.ms", "100"],
    ["group.consumer.session.timeout.ms", "500"],
    ["group.consumer.assignment.interval.ms", "50"],
    ["group.share.record.lock.duration.ms", `${shareLockMs}`],
    ["log.cleaner.backoff.ms", "50"],
    ["log.cleaner.dedupe.buffer.size", `${parameters.keyMapBytes}`],
    ["log.cleaner.io.buffer.size", "1000"],
    ["pyralog.auto.rebalance.delay.ms", `${parameters.autoRebalanceDelayMs}`],
    ["log.roll.ms", "700"],
    ["log.retention.check.interval.ms", "300"],
    ["pyralog.copyset.nodeset.size", `${parameters.nodesetSize}`],
    ["pyralog.write.quorum.floor", parameters.quorumFloor],
  ]);
  return {
    settings: {
      durability,
      replicationFactor,
      writeQuorum,
      blockShift,
      epochSettleMs: 100,
      kafka,
      copysetStrategy: parameters.strategy,
      ...(parameters.bucket === 1 && {
        remote: { ...remoteSettings, chunkBytes: Math.min(parameters.chunkBytes, 4000) },
      }),
    },
    latency: {
      network: () => upTo(parameters.networkMsMax) * (random.chance(10) ? 5 : 1),
      read: () => upTo(diskMsMax),
      disk: () => ({ write: upTo(1), sync: upTo(diskMsMax) }),
    },
    cacheMissMs: parameters.slowReads / 3,
    ringBytes: parameters.ringBytes,
    rebuildDelayMs: parameters.rebuildDelayMs,
    controlLimits: {
      ...controlLimits,
      snapshotAfterBytes: parameters.snapshotAfterBytes,
      sliceBytes: parameters.snapshotAfterBytes / 3,
      journalChunkBytes: 500,
      raft: { ...controlLimits.raft, retainedBytes: 500, chunkBytes: 1000 },
    },
    coordinators: parameters.coordinators === 1 ? [nodes] : [],
    rackOf(node) {
      if (racks === 0) return null;
      if (machines > 0) return `r${machineIndexOf(node) % racks}`;
      const isGrouped = rackOrder === "grouped" && node <= nodes;
      return `r${isGrouped ? Math.floor(((node - 1) * racks) / nodes) : node % racks}`;
    },
    machineOf(node) {
      if (machines === 0) return node;
      let first = 1;
      while (machineIndexOf(first) !== machineIndexOf(node)) first += 1;
      return nodeId(first);
    },
    createDataThread: (node, settings) => {
      const thread = new DataThread(node, settings);
      // Write a producer snapshot every few batches.
      thread.node.broker.partitions.producers.snapshotInterval = { bytes: 500, times: 1 };
      thread.node.broker.partitions.producers.schedule.delayMs = 1000;
      // Some loads find their headers in memory, and some on disk.
      thread.node.broker.partitions.recentHeaders.limits = { ring: 16, page: 3 };
      const { blocks, cleaner, chunks, reads } = thread.node.broker.partitions;
      blocks.blockBytes = 200;
      thread.node.broker.groups.httpIdleMsMax = 200;
      thread.node.broker.delays.limits = {
        pageBytes: 200,
        readBytes: 600,
        stepBytes: 2000,
        runBytes: 8000,
        checkpointBytes: 1500,
        windowBytes: 1500,
        maintenanceMs: 50,
      };
      cleaner.limits = { chunkBytes: parameters.chunkBytes, replicaTimeoutMs: 300 };
      chunks.pageBytes = parameters.chunkPageBytes;
      reads.prefix.lease.leaseMsMin = 300;
      thread.node.broker.partitions.transactions.scans.limits = {
        aborted: 2,
        scans: 4,
        readBytes: 500,
      };
      return thread;
    },
  };
}

/** The write quorum of the run's topics. */
export function effectiveWriteQuorum(parameters: RunParameters): number {
  const { quorumFloor, writeQuorum, replicationFactor } = parameters;
  return Math.max(writeQuorum, quorumFloor === "none" ? 1 : Math.floor(replicationFactor / 2) + 1);
}
