// Routes for the health of the cluster, and for stopping a node safely.

import { Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../base/error_code.ts";
import { nodeId } from "../../../base/ids.ts";
import { type ClusterHealth, collectHealth } from "../../../admin/admin.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { Problem, problemOf } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { routeGroup } from "../route_group.ts";
import {
  model,
  nodeSchema,
  noQuery,
  nullable,
  parseIntegers,
  problems,
  responseSchema,
  strictObject,
} from "../schemas.ts";
import { describeCluster, unknownNode } from "./cluster.ts";
import { type RestartCheck, restartCheckSchema } from "./monitoring.ts";

const severities = [Type.Literal("degraded"), Type.Literal("unavailable")] as const;
const measurement = (description: string) => nullable(Type.Integer(), description);

const healthSchema = model("ClusterHealth", {
  status: Type.Union([Type.Literal("healthy"), ...severities], {
    description:
      "degraded: redundancy is reduced, a queue stands still, or a configuration needs fixing. unavailable: some requests fail.",
  }),
  controller: nullable(
    nodeSchema,
    "The Raft leader. If null, `partitions` describes what this node reaches.",
  ),
  outage: nullable(
    model("Outage", {
      nodes: Type.Array(nodeSchema),
      message: Type.String({ examples: ["nodes 2 and 3 are offline"] }),
      remedy: Type.String(),
      consequences: Type.Array(Type.String()),
    }),
    "Summarizes the offline nodes and the reasons that follow from them. Null if all nodes are online.",
  ),
  reasons: Type.Array(
    model("HealthReason", {
      code: Type.String({ examples: ["under-replicated"] }),
      severity: Type.Union([...severities]),
      node: nullable(nodeSchema),
      message: Type.String(),
      remedy: Type.String(),
      isPartOfOutage: Type.Boolean({ description: "Whether `outage` already covers it." }),
    }),
    { description: "Everything that is wrong: the offline nodes, and then the most severe first." },
  ),
  warnings: Type.Array(
    model("HealthWarning", {
      code: Type.String({ examples: ["memory-limits-differ"] }),
      message: Type.String(),
      remedy: Type.String(),
    }),
    { description: "Risks that do not affect the status." },
  ),
  partitions: model("PartitionCounts", {
    total: Type.Integer(),
    leaderless: Type.Integer(),
    unavailable: Type.Integer({ description: "Reads or writes fail; see `problems`." }),
    underReplicated: Type.Integer(),
    underMinIsr: Type.Integer(),
    reassigning: Type.Integer(),
  }),
  problems: Type.Array(
    model("HealthProblem", {
      code: Type.String({ examples: ["leader-offline"] }),
      reason: Type.String(),
      remedy: Type.String(),
      count: Type.Integer(),
      partitions: Type.Array(Type.String(), {
        description: "The first 1,000, as topic/partition.",
      }),
    }),
    { description: "The unavailable partitions by cause." },
  ),
  nodes: Type.Array(
    model("NodeHealth", {
      node: nodeSchema,
      state: Type.String({ description: "As in GET /v1/nodes." }),
      reachable: Type.Boolean({ description: "If false, the following fields are null." }),
      diskTotalBytes: measurement("Size of the data directory's file system."),
      diskFreeBytes: measurement("Free space on it."),
      outOfSyncReplicas: measurement("Partitions whose ISR excludes the node."),
      repairPartitions: measurement("Partitions that it is repairing or receiving."),
      repairRemainingOffsets: measurement("Offsets that it has yet to compare or copy."),
      repairRemainingChunkBytes: measurement("Compacted data that it has yet to copy."),
      repairedBytes: measurement("Copied since the node started."),
      pools: Type.Array(
        model("MemoryPool", {
          name: Type.String({ examples: ["requests"] }),
          capacity: Type.Integer(),
          used: Type.Integer(),
          evictions: Type.Integer({ description: "Since the node started." }),
          holders: Type.Array(model("PoolHolder", { owner: Type.String(), held: Type.Integer() }), {
            description:
              "The five largest. An owner is a principal or an address, or a kind of `metadata`.",
          }),
        }),
        {
          description:
            "The memory pools and the `metadata` in bytes, and the count of `descriptors`.",
        },
      ),
      links: Type.Array(
        model("PeerLink", {
          peer: nodeSchema,
          roundTripMs: Type.Number({ description: "Smoothed by TCP." }),
          bytesPerSecond: Type.Integer({ description: "Sent over the last five seconds." }),
          retransmittedRatio: Type.Number({ description: "Of the segments of that time." }),
          isSlow: Type.Boolean({
            description: "For 3 s, the link has been full or its round trip above 150 ms.",
          }),
          isUnreachable: Type.Boolean({
            description: "The peer is offline, or has not responded for 2 s.",
          }),
        }),
        { description: "The node's replication connections to its peers. Empty except on Linux." },
      ),
    }),
  ),
});

async function describeHealth(session: Session): Promise<ClusterHealth> {
  const local = await session.request("DescribeHealth", { includeCluster: true });
  if (local.cluster === null) throw problemOf(local.errorCode, "the health report is unavailable");
  return collectHealth(local, local.cluster, (node) =>
    session.requestAt(nodeId(node), "DescribeHealth", { includeCluster: false }),
  );
}

async function checkRestart(session: Session, node: number): Promise<RestartCheck> {
  const check = await session.request("CheckRestart", { node: nodeId(node) });
  if (check === null) throw unknownNode(node);
  return check;
}

async function shutDown(session: Session, node: number, force: boolean): Promise<RestartCheck> {
  const check = await checkRestart(session, node);
  const { clusterId } = await describeCluster(session);
  const { errorCode, errorMessage } = await session.requestAt(nodeId(node), "ShutdownNode", {
    clusterId,
    nodeId: node,
    force,
  });
  if (errorCode === ErrorCode.NONE) return check;
  if (errorCode !== ErrorCode.NOT_ENOUGH_REPLICAS) throw problemOf(errorCode, errorMessage ?? "");
  const remedy = "Wait for the other nodes to catch up, or add ?force=true.";
  throw new Problem("restart-unsafe", `${errorMessage}. ${remedy}`);
}

export function healthRoutes(gateway: Gateway) {
  const nodeRoute = { transform: parseIntegers("node"), params: Type.Object({ node: nodeSchema }) };
  return routeGroup(gateway, { tags: ["Cluster"] })
    .get("/v1/cluster/health", async ({ session }) => describeHealth(session), {
      detail: {
        operationId: "getClusterHealth",
        summary: "Check the cluster's health",
        description: "Queries every node. The HTTP status is 200 even if the cluster is unhealthy.",
      },
      query: noQuery,
      response: { 200: responseSchema(healthSchema, "The health report."), ...problems() },
    })
    .get(
      "/v1/nodes/:node/restart-check",
      async ({ session, params }) => checkRestart(session, params.node),
      {
        ...nodeRoute,
        detail: {
          operationId: "checkNodeRestart",
          summary: "Check whether a node is safe to restart",
          description: "Covers all nodes on the node's machine.",
        },
        query: noQuery,
        response: { 200: responseSchema(restartCheckSchema, "The result."), ...problems(404) },
      },
    )
    .post(
      "/v1/nodes/:node/shutdown",
      async ({ session, params, query, status }) =>
        status(202, await shutDown(session, params.node, query.force === true)),
      {
        ...nodeRoute,
        detail: {
          operationId: "shutDownNode",
          summary: "Shut a node down gracefully",
          description:
            "The node completes its requests, transfers its leaderships and exits with code 0. So do the other nodes on its machine.",
        },
        query: strictObject({
          force: Type.Optional(
            Type.Boolean({
              description: "Proceed even if the restart check has reasons or warnings.",
            }),
          ),
        }),
        response: {
          202: responseSchema(restartCheckSchema, "The node is shutting down."),
          ...problems(404, 409),
        },
      },
    );
}
