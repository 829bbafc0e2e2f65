// Collects and combines the health reports of all nodes. Kafka brokers do not support this.

import type { DescribeHealthResponse } from "../../proto/kafka/1002_describe_health.ts";
import { isOffline } from "../contracts/host/commands.ts";
import { largestBatchesOf, type NodePools } from "../contracts/operations/batch_limits.ts";
import {
  type HealthReason,
  openToNetwork,
  slowLinkMsMin,
  statusOf,
} from "../contracts/operations/health.ts";
import { formatLinkRate, formatRetransmitted, formatRoundTrip } from "../text/link_summary.ts";
import { nodeList, plural } from "../text/plural.ts";
import { explainOutage } from "./outage.ts";

type ClusterView = NonNullable<DescribeHealthResponse["cluster"]>;
export type ClusterHealth = ReturnType<typeof combineHealth>;

/** Queries the other online nodes of `cluster`, which is the view in the response `first`. */
export async function collectHealth(
  first: DescribeHealthResponse,
  cluster: ClusterView,
  request: (node: number) => Promise<DescribeHealthResponse>,
): Promise<ClusterHealth> {
  const peers = cluster.nodes.filter(
    (each) => each.node !== first.nodeId && !isOffline(each.state),
  );
  const results = await Promise.allSettled(peers.map(({ node }) => request(node)));
  const responses = results.flatMap((each) => (each.status === "fulfilled" ? [each.value] : []));
  return combineHealth(cluster, [first, ...responses]);
}

/**
 * `cluster` is the view of one node. A node that the controller considers online, but that has no
 * response, is unreachable. Without a controller, such a node counts as offline.
 */
export function combineHealth(cluster: ClusterView, responses: readonly DescribeHealthResponse[]) {
  const reasons: HealthReason[] = [];
  const controller = known(cluster.controllerId);
  const nodes = cluster.nodes.map(({ node, state }) => {
    const response = responses.find(({ nodeId }) => nodeId === node);
    if (response !== undefined) reasons.push(...response.reasons);
    else if (!isOffline(state) && controller === null) {
      const message = `node ${node} is offline`;
      const remedy = `start node ${node}`;
      reasons.push({ code: "node-offline", severity: "degraded", node, message, remedy });
    } else if (!isOffline(state)) {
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
      pools: (response?.pools ?? []).map((pool) => ({ ...pool, holders: [...pool.holders] })),
      links: (response?.links ?? []).map(({ slowMs, ...link }) => ({
        ...link,
        isSlow: slowMs >= slowLinkMsMin,
      })),
    };
  });
  reasons.push(...cluster.reasons);
  const problems = combineProblems(responses);
  const unavailable = problems.reduce((sum, { count }) => sum + count, 0);
  const explained = explainOutage(reasons, controller !== null);
  return {
    status: statusOf(reasons),
    controller,
    outage: explained.outage,
    /** The offline nodes first, and then the most severe. */
    reasons: explained.reasons.map((reason) => ({ ...reason, node: known(reason.node) })),
    /** They do not affect the status, because the operator may have chosen what causes them. */
    warnings: [
      ...findOpenNodes(responses),
      ...compareLargestBatches(nodes),
      ...findSlowLinks(responses),
    ],
    partitions: { ...cluster.partitions, unavailable },
    problems,
    nodes,
  };
}

function findOpenNodes(responses: readonly DescribeHealthResponse[]) {
  const open = responses.filter(({ openPorts }) => openPorts !== "");
  return Array.from(
    Map.groupBy(open, ({ openPorts }) => openPorts),
    ([openPorts, group]) => ({
      code: openToNetwork.code,
      message: `${group.length > 1 ? "each of " : ""}${nodeList(group.map(({ nodeId }) => nodeId))} is ${openPorts}`,
      remedy: openToNetwork.remedy,
    }),
  );
}

/** One warning, with the link that has been slow for the longest time. A missing link is a reason. */
function findSlowLinks(responses: readonly DescribeHealthResponse[]) {
  const [link, ...others] = responses
    .flatMap(({ nodeId, links }) => links.map((each) => ({ node: nodeId, ...each })))
    .filter(({ slowMs }) => slowMs >= slowLinkMsMin)
    .sort((a, b) => b.slowMs - a.slowMs);
  if (link === undefined) return [];
  const figures = `${formatLinkRate(link.bytesPerSecond)}, a round trip of ${formatRoundTrip(link.roundTripMs)}, and ${formatRetransmitted(link.retransmittedRatio)} retransmitted`;
  const more = others.length === 0 ? "" : `, like ${plural(others.length, "other link")}`;
  return [
    {
      code: "slow-link",
      message: `the link from node ${link.node} to node ${link.peer} works but is slow${more}: ${figures}`,
      remedy:
        'compare the links with "pyralog cluster links", then add bandwidth, find the packet loss, or write less',
    },
  ];
}

/** The default limit follows the memory that the kernel reports, which varies among equal machines. */
const equalBatchRatio = 1.05;

function compareLargestBatches(nodes: readonly NodePools[]) {
  const batches = largestBatchesOf(nodes);
  const smallest = batches[0];
  const largest = batches.at(-1);
  if (smallest === undefined || largest === undefined) return [];
  if (largest.bytes <= equalBatchRatio * smallest.bytes) return [];
  return [
    {
      code: "memory-limits-differ",
      message: `node ${largest.node} accepts batches of up to ${largest.bytes} bytes, but node ${smallest.node} only ${smallest.bytes}, so it may be unable to serve what node ${largest.node} has acknowledged`,
      remedy: "set the same server.memory_limit on every node",
    },
  ];
}

/** The nodes report different partitions: one its view of the cluster, the others what they lead. */
function combineProblems(responses: readonly DescribeHealthResponse[]) {
  const byCode = new Map<
    string,
    Omit<DescribeHealthResponse["problems"][number], "partitions"> & { partitions: string[] }
  >();
  for (const problem of responses.flatMap(({ problems }) => problems)) {
    const { count = 0, partitions = [] } = byCode.get(problem.code) ?? {};
    byCode.set(problem.code, {
      ...problem,
      count: count + problem.count,
      partitions: [...partitions, ...problem.partitions],
    });
  }
  return [...byCode.values()];
}

function known(value: number | undefined): number | null {
  return value === undefined || value < 0 ? null : value;
}
