// Routes for describing the cluster, and for draining and removing nodes.

import { type Static, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, nodeId } from "../../../base/ids.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { Problem, problemOf } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { routeGroup } from "../route_group.ts";
import {
  emptyResponse,
  model,
  nodeSchema,
  noQuery,
  nullable,
  parseIntegers,
  problems,
  responseSchema,
  strictObject,
} from "../schemas.ts";

const brokerEndpoints = 1;

const nodeDescription = model("NodeDescription", {
  node: nodeSchema,
  host: Type.String(),
  port: Type.Integer({ description: "Advertised Kafka port." }),
  rack: nullable(Type.String()),
  machine: Type.Integer({
    description: "ID of the first node on the same machine, which may be this one.",
  }),
  fenced: Type.Boolean(),
  state: Type.String({
    description:
      "active; fenced (missed its heartbeats); lost (fenced for so long that its replicas are rebuilt elsewhere); draining (its replicas are moving to other nodes); or retired (draining and fenced).",
  }),
  recovering: Type.Boolean({
    description: "The node lost data on its disk and is restoring it from other replicas.",
  }),
  coordinatorOnly: Type.Boolean({
    description: "The node leads per_record_coordinator partitions and stores no replicas.",
  }),
  leaderCount: Type.Integer({ description: "Partitions that the node leads." }),
  assignedCount: Type.Integer({
    description: "Partitions whose new records are replicated to the node.",
  }),
  replicationFactorMax: Type.Integer({
    description:
      "Highest replication factor among the assigned partitions. A drain needs this many other active nodes.",
  }),
  replicaCount: Type.Integer({
    description: "Partitions with any records on the node. At 0, the node is safe to remove.",
  }),
  replicaBytes: nullable(
    Type.Integer(),
    "Size of those records. null unless the node is draining and reachable.",
  ),
  drainProblem: nullable(
    Type.String(),
    "Why a drain of the node cannot finish, whether or not one has begun. null if no reason is known.",
  ),
});
export type NodeDescription = Static<typeof nodeDescription>;

const machineQuery = {
  machine: Type.Optional(
    Type.Boolean({ description: "Apply to all nodes on the node's machine." }),
  ),
};

const clusterSchema = model("ClusterDescription", {
  clusterId: Type.String(),
  version: Type.String(),
  controller: nullable(nodeSchema, "The active controller, or null if none is reachable."),
  nodes: Type.Integer(),
  topics: Type.Integer(),
  partitions: Type.Integer(),
  metadataIndex: Type.Integer({ description: "Last applied index of the metadata log." }),
});

export function describeCluster(session: Session) {
  return session.request("DescribeCluster", {
    includeClusterAuthorizedOperations: false,
    endpointType: brokerEndpoints,
    includeFencedBrokers: true,
    includeHttpUrl: false,
  });
}

type NodeStatus = Pick<NodeDescription, "state" | "coordinatorOnly" | "replicationFactorMax">;

function takesReplicas({ state, coordinatorOnly }: NodeStatus): boolean {
  return state === "active" && !coordinatorOnly;
}

function drainProblemOf(node: NodeStatus, activeCount: number): string | null {
  const others = activeCount - Number(takesReplicas(node));
  if (node.replicationFactorMax <= others) return null;
  const left = others === 1 ? "1 other node is" : `${others} other nodes are`;
  return `the replication factor is ${node.replicationFactorMax}, but only ${left} active`;
}

async function describeNodes(session: Session): Promise<NodeDescription[]> {
  const { brokers } = await describeCluster(session);
  const { nodes } = await session.request("DescribeNodes", {});
  const activeCount = [...nodes.values()].filter(takesReplicas).length;
  const descriptions = brokers.map(
    async ({ brokerId: node, host, port, rack, isFenced: fenced }) => {
      const status = nodes.get(nodeId(node));
      if (status === undefined) return [];
      const { isLimbo: recovering, ...rest } = status;
      const drainProblem = drainProblemOf(status, activeCount);
      const replicaBytes =
        status.state === "draining" ? await fetchReplicaBytes(session, nodeId(node)) : null;
      return [{ node, host, port, rack, fenced, recovering, ...rest, replicaBytes, drainProblem }];
    },
  );
  return (await Promise.all(descriptions)).flat().sort((a, b) => a.node - b.node);
}

async function describeNode(session: Session, id: number): Promise<NodeDescription> {
  const description = (await describeNodes(session)).find(({ node }) => node === id);
  if (description === undefined) throw unknownNode(id);
  return description;
}

/** Null if the node is unreachable. */
async function fetchReplicaBytes(session: Session, node: NodeId): Promise<number | null> {
  const response = await session
    .requestAt(node, "DescribeLogDirs", { topics: null })
    .catch(() => null);
  const partitions = response?.results.flatMap(({ topics }) =>
    topics.flatMap((topic) => topic.partitions),
  );
  return partitions?.reduce((sum, { partitionSize }) => sum + partitionSize, 0) ?? null;
}

async function alterNode(
  session: Session,
  id: number,
  change:
    | { kind: "drain" | "undrain"; isMachine: boolean }
    | { kind: "unregister"; force: boolean },
): Promise<void> {
  const { code, message } = await session.request("AlterNode", { ...change, node: nodeId(id) });
  if (code === ErrorCode.BROKER_ID_NOT_REGISTERED) throw unknownNode(id);
  if (code !== ErrorCode.NONE) throw problemOf(code, message ?? "");
  // The moves did not fit in one metadata entry.
  if (change.kind !== "unregister" && message !== null) await alterNode(session, id, change);
}

/** The nodes on the machine of `id`. That node comes last, so that a failed removal can be repeated. */
async function nodesWith(session: Session, id: number): Promise<readonly number[]> {
  const { nodes } = await session.request("DescribeNodes", {});
  const machine = nodes.get(nodeId(id))?.machine;
  const others = [...nodes].filter(([node, status]) => node !== id && status.machine === machine);
  return [...others.map(([node]) => node), id];
}

export function unknownNode(id: number): Problem {
  return new Problem("not-found", `node ${id} does not exist. GET /v1/nodes lists the nodes.`);
}

export function clusterRoutes(gateway: Gateway) {
  const nodeRoute = {
    transform: parseIntegers("node"),
    params: Type.Object({ node: nodeSchema }),
    query: noQuery,
    response: { 200: responseSchema(nodeDescription, "The node."), ...problems(404) },
  };
  return routeGroup(gateway, { tags: ["Cluster"] })
    .get(
      "/v1/cluster",
      async ({ session }) => {
        const { clusterId, controllerId, brokers } = await describeCluster(session);
        const { topicCount, partitionCount, metadataIndex } = await session.request(
          "DescribeNodes",
          {},
        );
        return {
          clusterId,
          version: gateway.version,
          controller: controllerId < 0 ? null : controllerId,
          nodes: brokers.length,
          topics: topicCount,
          partitions: partitionCount,
          metadataIndex,
        };
      },
      {
        detail: {
          operationId: "describeCluster",
          summary: "Describe the cluster",
          description:
            "Returns the cluster's ID and its controller, which is the node that manages the metadata.",
        },
        query: noQuery,
        response: { 200: responseSchema(clusterSchema, "The cluster."), ...problems() },
      },
    )
    .get("/v1/nodes", async ({ session }) => ({ items: await describeNodes(session) }), {
      detail: {
        operationId: "listNodes",
        summary: "List nodes",
        description:
          "Returns every registered node with its address and state, including the nodes that are down.",
      },
      query: noQuery,
      response: {
        200: responseSchema(
          model("NodeList", { items: Type.Array(nodeDescription) }),
          "All nodes.",
        ),
        ...problems(),
      },
    })
    .get("/v1/nodes/:node", async ({ session, params }) => describeNode(session, params.node), {
      ...nodeRoute,
      detail: {
        operationId: "describeNode",
        summary: "Describe a node",
        description: "Returns the address and state of one node.",
      },
    })
    .post(
      "/v1/nodes/:node/drain",
      async ({ session, params, query }) => {
        await alterNode(session, params.node, { kind: "drain", isMachine: query.machine === true });
        return describeNode(session, params.node);
      },
      {
        ...nodeRoute,
        query: strictObject(machineQuery),
        detail: {
          operationId: "drainNode",
          summary: "Move all partitions off a node",
          description:
            "New records go to other nodes immediately, and existing ones move in the background. GET /v1/nodes shows the progress. The node stays drained across restarts until it is undrained.",
        },
      },
    )
    .post(
      "/v1/nodes/:node/undrain",
      async ({ session, params, query }) => {
        await alterNode(session, params.node, {
          kind: "undrain",
          isMachine: query.machine === true,
        });
        return describeNode(session, params.node);
      },
      {
        ...nodeRoute,
        query: strictObject(machineQuery),
        detail: {
          operationId: "undrainNode",
          summary: "Allow partitions on a drained node again",
          description: "Reverses a drain, so that partitions can be placed on the node again.",
        },
      },
    )
    .delete(
      "/v1/nodes/:node",
      async ({ session, params, query, status }) => {
        const nodes =
          query.machine === true ? await nodesWith(session, params.node) : [params.node];
        for (const node of nodes)
          await alterNode(session, node, { kind: "unregister", force: query.force === true });
        return status(204, undefined);
      },
      {
        ...nodeRoute,
        detail: {
          operationId: "unregisterNode",
          summary: "Unregister a permanently stopped node",
          description: "Rejected while the node has replicas that have not moved to other nodes.",
        },
        query: strictObject({
          ...machineQuery,
          force: Type.Optional(
            Type.Boolean({
              description: "Proceed even if this loses the last replica of some records.",
            }),
          ),
        }),
        response: { 204: emptyResponse("The node was unregistered."), ...problems(404) },
      },
    );
}
