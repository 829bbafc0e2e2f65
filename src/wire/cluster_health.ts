// Combines the DescribeHealth responses of all nodes, for the client and for the HTTP API.

import type { DescribeHealthResponse } from "../../proto/kafka/1002_describe_health.ts";
import { isOffline } from "../contracts/host/commands.ts";
import { type HealthReason, statusOf } from "../contracts/operations/health.ts";

export type ClusterHealth = ReturnType<typeof combineHealth>;

/** `cluster` is the view of one node. An online node without a response is unreachable. */
export function combineHealth(
  cluster: NonNullable<DescribeHealthResponse["cluster"]>,
  responses: readonly DescribeHealthResponse[],
) {
  const reasons: HealthReason[] = [];
  const nodes = cluster.nodes.map(({ node, state }) => {
    const response = responses.find(({ nodeId }) => nodeId === node);
    if (response !== undefined) reasons.push(...response.reasons);
    else if (!isOffline(state)) {
      const remedy = "check that it is running, and its advertised and replication addresses";
      reasons.push({
        code: "node-unreachable",
        severity: "degraded",
        node,
        message: `node ${node} does not respond`,
        remedy,
      });
    }
    return {
      node,
      state,
      reachable: response !== undefined,
      diskTotalBytes: known(response?.diskTotalBytes),
      diskFreeBytes: known(response?.diskFreeBytes),
      outOfSyncReplicas: known(response?.outOfSyncReplicas),
      repairPartitions: known(response?.repairPartitions),
      repairRemainingOffsets: known(response?.repairRemainingOffsets),
      repairRemainingChunkBytes: known(response?.repairRemainingChunkBytes),
      repairedBytes: known(response?.repairedBytes),
    };
  });
  reasons.push(...cluster.reasons);
  const rank = ({ severity }: HealthReason): number => Number(severity === "degraded");
  return {
    status: statusOf(reasons),
    controller: known(cluster.controllerId),
    /** The most severe first. */
    reasons: reasons
      .sort((a, b) => rank(a) - rank(b))
      .map((reason) => ({ ...reason, node: known(reason.node) })),
    partitions: cluster.partitions,
    nodes,
  };
}

function known(value: number | undefined): number | null {
  return value === undefined || value < 0 ? null : value;
}
