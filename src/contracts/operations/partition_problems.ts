// Why a partition is unavailable, and what to do about it. docs/reference/health_codes.md lists the codes.

export interface PartitionProblem {
  readonly code: string;
  /** Completes "orders/3 ..." and "12 partitions ...". */
  readonly reason: string;
  readonly remedy: string;
}

const startNodes = "start the offline nodes";
const lowerQuorum = "lower min.insync.replicas if it is above a majority";
const elect = "give up their records: pyralog topic elect-unclean TOPIC/PARTITION";
const checkReplicas = "check the disks of the replicas, and the replication port between the nodes";
const restoreQuorum = "start any offline nodes, or wait until their replicas are rebuilt";

/** Nothing can be read or written, so Metadata names no leader. */
export const leaderProblems = {
  leaderOffline: {
    code: "leader-offline",
    reason: "cannot be read or written: the leader is offline, and no other node has taken over",
    remedy: startNodes,
  },
  leaderUnconfirmed: {
    code: "leader-unconfirmed",
    reason:
      "may be down or have moved: this node has no controller, and cannot reach the leader or a write quorum",
    remedy: "start the offline nodes, or restore the network between the nodes",
  },
  failoverBlocked: {
    code: "failover-blocked",
    reason: "cannot fail over: too few replicas of the latest records are online and intact",
    remedy: `${startNodes}, ${lowerQuorum}, or ${elect}`,
  },
  replicaLost: {
    code: "replica-lost",
    reason:
      "cannot be read or written: the only replica may have lost records, because its disk was replaced, restored or corrupt",
    remedy:
      "continue with all records that the disk still has: pyralog topic elect-unclean TOPIC/PARTITION",
  },
  failoverStalled: {
    code: "failover-stalled",
    reason: "cannot fail over: the new leader gets no response from the replicas or the controller",
    remedy: checkReplicas,
  },
} as const satisfies Record<string, PartitionProblem>;

/** The leader serves some requests. */
export const replicaProblems = {
  noWriteQuorum: {
    code: "no-write-quorum",
    reason: "cannot be written: too few replicas are online",
    remedy: `${startNodes}, or ${lowerQuorum}`,
  },
  replicaConflict: {
    code: "replica-conflict",
    reason: "cannot be written: a replica keeps committed records that the log has lost",
    remedy:
      'save them with "pyralog recover --set server.data_dir=NEW --from" and a copy of that node\'s data directory; then discard them: pyralog topic elect-unclean TOPIC/PARTITION',
  },
  recordsOffline: {
    code: "records-offline",
    reason: "cannot be read completely: too few replicas of some records are online",
    remedy: `${startNodes}, or ${elect}`,
  },
  leadersResigning: {
    code: "leaders-resigning",
    reason: "cannot be written: one leader after another fails to commit",
    remedy: checkReplicas,
  },
} as const satisfies Record<string, PartitionProblem>;

/** Only the node that serves the failing requests knows about these. */
export const localProblems = {
  writesBlocked: {
    code: "writes-blocked",
    reason: "cannot reach a write quorum",
    remedy: `start any offline nodes; otherwise ${checkReplicas}`,
  },
  diskFailing: {
    code: "disk-failing",
    reason: "cannot be written without the leader's disk, which is full or stalled",
    remedy: "free disk space, or check the disk's load and dmesg",
  },
  producersBlocked: {
    code: "producers-blocked",
    reason: "cannot serve idempotent or transactional clients until the producer state is loaded",
    remedy: `${restoreQuorum}; search the log for "producers-"`,
  },
  lookupsFailing: {
    code: "lookups-failing",
    reason: "cannot serve timestamp lookups: too few replicas are reachable and readable",
    remedy: `${restoreQuorum}; check the disks of the replicas for I/O errors`,
  },
  recordsAwaited: {
    code: "records-offline",
    reason: "cannot be read completely: no online replica has some of the committed records",
    remedy: `${startNodes}, or ${elect}; if that is rejected, restart the partition's leader and repeat it; if it is rejected again, remove the node: pyralog cluster remove NODE --force`,
  },
  readsFailing: {
    code: "reads-failing",
    reason: "cannot serve records that consumers request",
    remedy:
      'start any offline replicas, and search the logs for "corruption" and "records-missing"',
  },
  chunksLost: {
    code: "chunks-lost",
    reason: "cannot be read completely: no replica stores one of the compacted chunks",
    remedy: "restore a backup, or delete the affected records: pyralog topic trim",
  },
} as const satisfies Record<string, PartitionProblem>;
