// The limits that divide work on many partitions into portions. A node reaches them only with hundreds
// or thousands of partitions, so the simulator lowers them, and counts how often each is reached (ADR 192).

export const portionSizes = {
  /**
   * Leaderships that move back to a node, or off draining nodes, at once. A node that gets hundreds
   * pauses them all for seconds. The rest keep their present leaders meanwhile, so a third of 10,000
   * partitions return in about 35 s.
   */
  leadershipReturns: 50,
  drainedLeaderships: 50,
  /** Leaderships that a stopping node has in flight to its successors. */
  handovers: 500,
  /** A moving partition takes space on both sets of nodes, and pauses briefly if its leader changes. */
  movesPerWave: 128,
  /** They fit in the part of an entry that moves leave free. */
  gapsPerUnfence: 4096,
  /** Gaps that a node reports in one command, and likewise those that it checks for being closed. */
  gapsPerReport: 2048,
  /** A snapshot record is encoded and applied in one step. A row is a partition, sealed epoch or chunk. */
  rowsPerSnapshotRecord: 1024,

  /**
   * When a node with thousands of partitions fails, unlimited retries of epoch recoveries would keep
   * the members from responding to the first requests.
   */
  recoveriesPerTick: 256,
  /** Partitions whose high watermark is sent in one tick of a round. */
  releasesPerTick: 1024,
  /** A node that has started needs a target from the leader of each of its partitions. */
  catchUpRequestsPerTick: 256,
  verifiedOffsetsPerTick: 256,
  /** A small gap takes three round trips, and a node that was away has one in every partition. */
  repairTasks: 16,
  /** Batches that an epoch recovery requests concurrently. */
  recoveryRepairs: 16,
  /** Messages in one frame to another node. Each frame has a buffer for this many. */
  rowsPerFrame: 128,

  /** Partitions that load producer state concurrently. Batches for further partitions wait. */
  producerLoads: 256,
  /** Pulls of producer snapshots share their sources' disks with those loads, for which clients wait. */
  snapshotPulls: 16,
  producerSnapshotsPerTick: 64,

  /** Streams that metadata changes may open, and those that a node opens in the background. */
  assignedOpensPerTick: 256,
  backgroundOpensPerTick: 64,
  deferredTrimsPerTick: 64,
  /** Partitions that the cleaner, and likewise the uploader, considers for a job. */
  jobVisitsPerTick: 256,
  retentionVisitsPerTick: 1024,
  chunkVisitsPerTick: 64,
  unownedVisitsPerTick: 256,

  /** Reads in flight for the tables that leaders derive from their logs. Each holds up to a batch. */
  scanReads: 32,
  /** The size of a leader's table of one partition's keys, a power of two. An entry takes 16 bytes. */
  keyTableEntries: 2 ** 19,
  /** The keys that a scan of the log adds to that table in one step. */
  keysPerWindow: 16_384,
  /** The offsets after the last run of a key index that make the leader build another. */
  offsetsPerRun: 65_536,
};

export type PortionName = keyof typeof portionSizes;

/** Besides the portions, the wait of an epoch recovery for an online replica (`restartWaitMs`). */
export type LimitName = PortionName | "restartWait";

export interface Portions {
  readonly sizes: Readonly<Record<PortionName, number>>;
  /** Called when a limit holds back work, or ends a wait. It must not affect the node. */
  readonly onLimit?: (name: LimitName) => void;
}

/** The settings of a node, or its replication limits. Only simulations set `portions`. */
export interface HasPortions {
  readonly portions?: Portions | undefined;
}

/** Returns the size of the portion. `count` is how much work there is, if the caller knows. */
export function portionOf({ portions }: HasPortions, name: PortionName, count = 0): number {
  if (portions === undefined) return portionSizes[name];
  if (count > portions.sizes[name]) portions.onLimit?.(name);
  return portions.sizes[name];
}

/** Whether further work must wait, because the portion already has `count`. */
export function isPortionFull(of: HasPortions, name: PortionName, count: number): boolean {
  return count >= portionOf(of, name, count + 1);
}
