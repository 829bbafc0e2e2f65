// DescribeHealth (1002): one node's own health, and optionally its view of the cluster. A Pyralog
// extension, like DescribeCopysets. Flexible from v0. src/contracts/operations/health.ts documents the shared fields.

import type { NodeState } from "../../src/contracts/host/commands.ts";
import type { HealthReason } from "../../src/contracts/operations/health.ts";
import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  bool,
  float64,
  int16,
  int32,
  int64,
  int64Saturated,
  string,
  struct,
} from "../schema.ts";

const reasons = array({
  code: string,
  severity: string.as<HealthReason["severity"]>(),
  node: int32,
  message: string,
  remedy: string,
});

export const DescribeHealth = api("DescribeHealth", {
  key: 1002,
  versions: [0, 0],
  flexible: 0,
  request: {
    /** This visits every partition, so a client requests it from one node only. */
    includeCluster: bool,
  },
  response: {
    errorCode: int16,
    nodeId: int32,
    reasons,
    /** Of the file system; -1 if unknown. */
    diskTotalBytes: int64,
    diskFreeBytes: int64,
    outOfSyncReplicas: int32,
    /** What the node has yet to compare or copy, for repairs and reassignments. */
    repairPartitions: int32,
    repairRemainingOffsets: int64Saturated,
    repairRemainingChunkBytes: int64,
    /** Since the node started. */
    repairedBytes: int64,
    cluster: struct({
      /** The Raft leader. Without one it is -1, and the other fields describe what this node reaches. */
      controllerId: int32,
      reasons,
      nodes: array({ node: int32, state: string.as<NodeState>() }),
      partitions: struct({
        total: int32,
        leaderless: int32,
        unavailable: int32,
        underReplicated: int32,
        underMinIsr: int32,
        reassigning: int32,
      }),
      /** Up to 1,000 partitions of each kind, as "topic/partition". */
      names: struct({
        leaderless: array(string),
        underReplicated: array(string),
        underMinIsr: array(string),
      }),
    }).nullable(),
    /**
     * The unavailable partitions by cause, with up to 1,000 names each. Without `includeCluster`,
     * only those that the node leads and whose problem the other nodes cannot see.
     */
    problems: array({
      code: string,
      reason: string,
      remedy: string,
      count: int32,
      partitions: array(string),
    }).tag(0),
    /** In bytes, except for "descriptors". Each has its five largest holders. */
    pools: array({
      name: string,
      capacity: int64,
      used: int64,
      evictions: int64,
      holders: array({ owner: string, held: int64 }),
    }).tag(3),
    /** Completes "the node is ..." if the node is open to its network, and is otherwise empty. */
    openPorts: string.tag(4),
    /** One for each reason with `oversizedBatchCode`. `partition` is "topic/partition". */
    oversizedBatches: array({ partition: string, offset: int64, reason: string }).tag(5),
    /** To the connected peers. Empty except on Linux. */
    links: array({
      peer: int32,
      roundTripMs: float64,
      bytesPerSecond: int64,
      retransmittedRatio: float64,
      slowMs: int64,
      /** The peer is offline or misses pings. A connection can stay open long after that. */
      isUnreachable: bool,
    }).tag(6),
  },
});
export type DescribeHealthRequest = RequestOf<typeof DescribeHealth>;
export type DescribeHealthResponse = ResponseOf<typeof DescribeHealth>;
