// The cluster and its nodes over HTTP.

import { type Static, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, nodeId } from "../../../base/ids.ts";
import type { DescribeClusterResponse } from "../../../../proto/kafka/60_describe_cluster.ts";
import { type Session } from "../../gateway/session.ts";
import { Problem, problemOf } from "../../gateway/problems.ts";
import { exactly, json, noQuery, numberParam, param, type Route, route } from "../routes.ts";
import { nodeSchema } from "./schemas.ts";
import { Shape } from "../shape.ts";

const tag = "Cluster";
const brokers = 1;
const nodeIdMax = 2_147_483_647;

const nodeRow = Type.Object({
  node: nodeSchema,
  host: Type.String(),
  port: Type.Integer({ description: "Where Kafka clients find it." }),
  rack: Type.Union([Type.String(), Type.Null()]),
  fenced: Type.Boolean(),
  state: Type.String({
    description:
      "active; fenced: silent; lost: silent for so long that others take what it had; draining: it gives away what it has; retired: the same while it is silent.",
  }),
  whole: Type.Boolean({
    description:
      "False: copies on its disk were lost, and it gets them back from other nodes. Until then those are the only ones.",
  }),
  leads: Type.Integer({ description: "Partitions that it leads." }),
  holds: Type.Integer({ description: "Partitions whose new records it keeps copies of." }),
  replicas: Type.Integer({
    description:
      "Most copies that one of these has. A node is emptied only where as many others are active.",
  }),
  copies: Type.Integer({
    description: "Partitions that have copies on it, old ones too. With 0 nothing needs the node.",
  }),
  copiesBytes: Type.Union([Type.Integer(), Type.Null()], {
    description: "Their size, while it is drained; null: nobody asks, or the node does not answer.",
  }),
});
const clusterSchema = Type.Object({
  clusterId: Type.String(),
  version: Type.String(),
  controller: Type.Union([nodeSchema, Type.Null()], {
    description: "Takes changes of topics and nodes; null: no leader of the metadata is heard.",
  }),
  nodes: Type.Integer(),
  topics: Type.Integer(),
  partitions: Type.Integer(),
  metadataIndex: Type.Integer({ description: "Position in the metadata log." }),
});

export function describeCluster(session: Session): Promise<DescribeClusterResponse> {
  return session.request("DescribeCluster", {
    includeClusterAuthorizedOperations: false,
    endpointType: brokers,
    includeFencedBrokers: true,
  });
}

async function nodeRows(session: Session): Promise<readonly Static<typeof nodeRow>[]> {
  const { brokers } = await describeCluster(session);
  const { nodes } = await session.request("DescribeNodes", {});
  const rows = brokers.map(async ({ brokerId: node, host, port, rack, isFenced: fenced }) => {
    const status = nodes.get(nodeId(node));
    const { state = "fenced", isLimbo = false } = status ?? {};
    const counts = {
      leads: status?.leaderCount ?? 0,
      holds: status?.assignedCount ?? 0,
      replicas: status?.replicationFactorMax ?? 0,
    };
    const copies = status?.replicaCount ?? 0;
    const copiesBytes = state === "draining" ? await bytesOn(session, nodeId(node)) : null;
    const standing = { fenced, state, whole: !isLimbo };
    return { node, host, port, rack, ...standing, ...counts, copies, copiesBytes };
  });
  return (await Promise.all(rows)).sort((a, b) => a.node - b.node);
}

async function bytesOn(session: Session, node: NodeId): Promise<number | null> {
  const answer = await session
    .requestAt(node, "DescribeLogDirs", { topics: null })
    .catch(() => null);
  const partitions = answer?.results.flatMap(({ topics }) => topics.flatMap((of) => of.partitions));
  return partitions?.reduce((sum, { partitionSize }) => sum + partitionSize, 0) ?? null;
}

/** Gives away what the node has, or takes that back. */
function drainRoute(session: Session, kind: "drain" | "undrain"): Route {
  return route(
    "POST",
    `/v1/nodes/:node/${kind}`,
    noQuery,
    {
      tag,
      summary: kind === "drain" ? "Move partitions off a node" : "Let a node have partitions again",
      description:
        "New records go to other nodes at once, and older ones follow; GET /v1/nodes shows what is left. It lasts until it is taken back, also where the node is stopped.",
      answers: { 200: { description: "The node.", content: { "application/json": nodeRow } } },
      problems: [404],
    },
    async (exchange) => {
      const node = numberParam(exchange, "node");
      if (node > nodeIdMax) throw unknownNode(node);
      const verdict = await session.request("AlterNode", { kind, node: nodeId(node) });
      if (verdict.code === ErrorCode.BROKER_ID_NOT_REGISTERED) throw unknownNode(node);
      if (verdict.code !== ErrorCode.NONE) throw problemOf(verdict.code, verdict.message ?? "");
      return json(await nodeOf(session, String(node)));
    },
  );
}

const forgetQuery = new Shape(
  exactly({
    force: Type.Optional(
      Type.Boolean({ description: "Also while it has the last copy of something: that is lost." }),
    ),
  }),
);

/** Forgets a node that does not come back. */
function forgetRoute(session: Session): Route {
  return route(
    "DELETE",
    "/v1/nodes/:node",
    forgetQuery,
    {
      tag,
      summary: "Forget a node that is stopped for good",
      description: "Refused while partitions have copies there that no other node has taken.",
      answers: { 204: { description: "The cluster does not know it any more." } },
      problems: [404],
    },
    async (exchange) => {
      const node = numberParam(exchange, "node");
      if (node > nodeIdMax) throw unknownNode(node);
      const force = exchange.query.force === true;
      const verdict = await session.request("AlterNode", {
        kind: "unregister",
        node: nodeId(node),
        force,
      });
      if (verdict.code === ErrorCode.BROKER_ID_NOT_REGISTERED) throw unknownNode(node);
      if (verdict.code !== ErrorCode.NONE) throw problemOf(verdict.code, verdict.message ?? "");
      return new Response(null, { status: 204 });
    },
  );
}

function unknownNode(asked: string | number): Problem {
  return new Problem("not-found", `there is no node ${asked}. GET /v1/nodes lists them.`);
}

async function nodeOf(session: Session, asked: string): Promise<Static<typeof nodeRow>> {
  const found = (await nodeRows(session)).find(({ node }) => String(node) === asked);
  if (found !== undefined) return found;
  throw unknownNode(asked);
}

export function clusterRoutes(session: Session): readonly Route[] {
  return [
    route(
      "GET",
      "/v1/cluster",
      noQuery,
      {
        tag,
        summary: "Describe the cluster",
        answers: {
          200: { description: "The cluster.", content: { "application/json": clusterSchema } },
        },
      },
      async () => {
        const cluster = await describeCluster(session);
        const image = await session.request("DescribeNodes", {});
        return json({
          clusterId: cluster.clusterId,
          version: session.gateway.version,
          controller: cluster.controllerId < 0 ? null : cluster.controllerId,
          nodes: cluster.brokers.length,
          topics: image.topicCount,
          partitions: image.partitionCount,
          metadataIndex: image.metadataIndex,
        });
      },
    ),
    route(
      "GET",
      "/v1/nodes",
      noQuery,
      {
        tag,
        summary: "List the nodes",
        answers: {
          200: {
            description: "The nodes.",
            content: { "application/json": Type.Object({ items: Type.Array(nodeRow) }) },
          },
        },
      },
      async () => json({ items: await nodeRows(session) }),
    ),
    route(
      "GET",
      "/v1/nodes/:node",
      noQuery,
      {
        tag,
        summary: "Describe a node",
        answers: { 200: { description: "The node.", content: { "application/json": nodeRow } } },
        problems: [404],
      },
      async (exchange) => json(await nodeOf(session, param(exchange, "node"))),
    ),
    drainRoute(session, "drain"),
    drainRoute(session, "undrain"),
    forgetRoute(session),
  ];
}
