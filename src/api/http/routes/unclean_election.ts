// Brings back a partition that has too few surviving replicas, or reports what that may lose.

import { type Static, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { partitionOf, Problem, problemOf } from "../../gateway/problems.ts";
import { routeGroup } from "../route_group.ts";
import {
  model,
  nodeSchema,
  nullable,
  offsetSchema,
  parseIntegers,
  partitionSchema,
  problems,
  responseSchema,
  strictObject,
} from "../schemas.ts";

const electionSchema = model("UncleanElection", {
  isNeeded: Type.Boolean({
    description: "False if the partition waits for no replica. Nothing changes then.",
  }),
  offlineNodes: Type.Array(nodeSchema, {
    description: "Records stored only on these nodes are lost.",
  }),
  survivors: Type.Array(
    model("SurvivingReplica", {
      node: nodeSchema,
      missingFromOffset: nullable(
        offsetSchema,
        "The first offset that the replica may lack. null if it is in sync, and can lack only the latest records.",
      ),
    }),
  ),
});

export type UncleanElectionDescription = Static<typeof electionSchema>;

export function uncleanElectionRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Topics"] }).post(
    "/v1/topics/:topic/partitions/:partition/unclean-election",
    async ({ session, params, query, request }): Promise<UncleanElectionDescription> => {
      // Ignoring a body such as {"dryRun": true} would lose records.
      if (Number(request.headers.get("content-length")) > "{}".length)
        throw new Problem(
          "validation",
          "this request has no body. For a dry run, add ?dryRun=true.",
        );
      const topic = session.topic(params.topic);
      const partition = partitionOf(topic, params.partition);
      const dryRun = query.dryRun === true;
      const found = await session.request("ElectUnclean", { topicId: topic.id, partition, dryRun });
      if (found === null) throw problemOf(ErrorCode.UNKNOWN_TOPIC_ID, "");
      const { code, message } = found.result;
      if (code === ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE)
        throw new Problem(
          "not-enough-replicas",
          `${message}. Start one of them, or delete the topic.`,
        );
      if (code === ErrorCode.NOT_CONTROLLER)
        throw new Problem(
          "not-leader",
          `${message}. Start a majority of the nodes, or use "pyralog recover" if they are lost.`,
        );
      if (code === ErrorCode.UNSUPPORTED_VERSION) throw new Problem("validation", `${message}.`);
      if (code !== ErrorCode.NONE && code !== ErrorCode.ELECTION_NOT_NEEDED)
        throw problemOf(code, message ?? "");
      return {
        isNeeded: code === ErrorCode.NONE,
        offlineNodes: [...found.abandoned],
        survivors: found.survivors.map(({ node, missingFrom }) => ({
          node,
          missingFromOffset: missingFrom,
        })),
      };
    },
    {
      detail: {
        operationId: "electUncleanLeader",
        summary: "Resume a partition without its offline replicas",
        description: "Can lose acknowledged records. Use a dry run first.",
      },
      transform: parseIntegers("partition"),
      params: Type.Object({ topic: Type.String(), partition: partitionSchema }),
      query: strictObject({
        dryRun: Type.Optional(Type.Boolean({ description: "Only report what may be lost." })),
      }),
      parse: "none",
      response: {
        200: responseSchema(electionSchema, "What may be lost."),
        ...problems(404, 503, 504),
      },
    },
  );
}
