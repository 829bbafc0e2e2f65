// Routes for rebalancing the cluster, and for changing a topic's replication factor.

import { type Static, Type } from "@sinclair/typebox";
import type { CommandResult } from "../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { httpPageMax, replicationFactorMax } from "../../../limits/limits.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { Problem, problemOf } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { jsonParser } from "../json.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  model,
  nodeSchema,
  noQuery,
  nullable,
  partitionSchema,
  problems,
  responseSchema,
  strictModel,
  strictObject,
} from "../schemas.ts";

const loadSchema = model("NodeLoad", {
  leaders: Type.Integer(),
  replicas: Type.Integer({ description: "Without striped partitions, which span all nodes." }),
  bytes: Type.Integer(),
});

const planSchema = model("RebalancePlan", {
  moveCount: Type.Integer(),
  bytes: Type.Integer({ description: "Estimated bytes to copy." }),
  waitingFor: nullable(
    Type.String(),
    "What must happen before a rebalance moves anything. It then makes a new plan.",
  ),
  moves: Type.Array(
    model("ReplicaMove", {
      topic: Type.String(),
      partition: partitionSchema,
      from: Type.Array(nodeSchema),
      to: Type.Array(nodeSchema),
      fromLeader: nodeSchema,
      toLeader: nodeSchema,
      bytes: Type.Integer(),
    }),
    { description: `The ${httpPageMax} largest moves.` },
  ),
  nodes: Type.Array(
    model("NodeBalance", { node: nodeSchema, before: loadSchema, after: loadSchema }),
  ),
});

const rebalanceSchema = model("RebalanceStatus", {
  state: Type.Union([
    Type.Literal("idle"),
    Type.Literal("running"),
    Type.Literal("completed"),
    Type.Literal("canceled"),
  ]),
  automatic: Type.Boolean(),
  startedAt: nullable(Type.Integer(), "Unix milliseconds."),
  finishedAt: nullable(Type.Integer(), "Unix milliseconds."),
  waitingFor: nullable(Type.String(), "What must happen before the rebalance can continue."),
  movesTotal: Type.Integer({
    description: "0 until the plan is ready. A later round may add moves.",
  }),
  movesDone: Type.Integer(),
  bytesTotal: Type.Integer(),
  bytesDone: Type.Integer({ description: "Counts finished moves only." }),
  plan: nullable(planSchema, "Only for a dry run."),
});
export type RebalanceDescription = Static<typeof rebalanceSchema>;

const factorSchema = strictModel("ReplicationFactor", {
  replicationFactor: Type.Integer({ minimum: 1, maximum: replicationFactorMax }),
});

async function describeRebalance(session: Session): Promise<RebalanceDescription> {
  const status = await session.request("DescribeRebalance", {});
  const { state, waitingFor, movesTotal, movesDone, bytesTotal, bytesDone } = status;
  return {
    state,
    automatic: status.isAutomatic,
    startedAt: status.startedAt < 0 ? null : status.startedAt,
    finishedAt: status.finishedAt < 0 ? null : status.finishedAt,
    waitingFor,
    movesTotal,
    movesDone,
    bytesTotal,
    bytesDone,
    plan: null,
  };
}

async function dryRun(session: Session): Promise<RebalanceDescription> {
  const plan = await session.request("PlanRebalance", {});
  if (typeof plan === "number")
    throw new Problem(
      "timed-out",
      `node ${plan} did not report its disk usage. Check GET /v1/cluster/health and retry.`,
    );
  const moves = plan.moves
    .toSorted((a, b) => b.bytes - a.bytes)
    .slice(0, httpPageMax)
    .map(({ topicName: topic, partition, from, to, fromLeader, leader: toLeader, bytes }) => ({
      topic,
      partition,
      from: [...from],
      to: [...to],
      fromLeader,
      toLeader,
      bytes,
    }));
  const bytes = plan.moves.reduce((sum, move) => sum + move.bytes, 0);
  return {
    ...(await describeRebalance(session)),
    plan: {
      moveCount: plan.moves.length,
      bytes,
      waitingFor: plan.waitingFor,
      moves,
      nodes: [...plan.nodes],
    },
  };
}

async function alterRebalance(
  session: Session,
  action: "start" | "cancel",
): Promise<RebalanceDescription> {
  check(await session.request("AlterRebalance", { action }));
  return describeRebalance(session);
}

function check({ code, message }: CommandResult): void {
  if (code !== ErrorCode.NONE) throw problemOf(code, message ?? "");
}

export function rebalanceRoutes(gateway: Gateway) {
  const latest = responseSchema(rebalanceSchema, "The latest rebalance.");
  return routeGroup(gateway, { tags: ["Cluster"] })
    .get("/v1/cluster/rebalance", async ({ session }) => describeRebalance(session), {
      detail: {
        operationId: "getRebalanceStatus",
        summary: "Show the progress of a rebalance",
        description: "Poll this after starting a rebalance with POST /v1/cluster/rebalance.",
      },
      query: noQuery,
      response: { 200: latest, ...problems() },
    })
    .post(
      "/v1/cluster/rebalance",
      async ({ session, query, request, disableTimeout }) => {
        // Ignoring a body such as {"dryRun": true} would start moving data.
        if (Number(request.headers.get("content-length")) > "{}".length)
          throw new Problem(
            "validation",
            "this request has no body. For a dry run, add ?dryRun=true.",
          );
        disableTimeout();
        return query.dryRun === true ? dryRun(session) : alterRebalance(session, "start");
      },
      {
        detail: {
          operationId: "startRebalance",
          summary: "Even out leaders and bytes across the nodes",
          description: "Runs in the background. Has no effect if a rebalance is already running.",
        },
        query: strictObject({
          dryRun: Type.Optional(
            Type.Boolean({ description: "Return the plan without moving anything." }),
          ),
        }),
        parse: "none",
        response: { 200: latest, ...problems(504) },
      },
    )
    .delete("/v1/cluster/rebalance", async ({ session }) => alterRebalance(session, "cancel"), {
      detail: {
        operationId: "cancelRebalance",
        summary: "Cancel the running rebalance",
        description:
          "Finished moves stay. Unfinished ones are reverted, except those of striped partitions.",
      },
      query: noQuery,
      response: { 200: latest, ...problems(504) },
    })
    .put(
      "/v1/topics/:topic/replication-factor",
      async ({ session, params, body, status }) => {
        check(
          await session.request("SetReplicationFactor", {
            topic: session.topic(params.topic).id,
            ...body,
          }),
        );
        return status(202, body);
      },
      {
        detail: {
          tags: ["Topics"],
          operationId: "setReplicationFactor",
          summary: "Change a topic's replication factor",
          description:
            "Existing records are copied in the background. GET /v1/cluster/health shows the progress.",
        },
        query: noQuery,
        parse: jsonParser(gateway),
        body: factorSchema,
        response: {
          202: responseSchema(factorSchema, "The reassignments have started."),
          ...problems(...bodyErrors, 404, 504),
        },
      },
    );
}
