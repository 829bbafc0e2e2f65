// Routes for consumer groups: members, committed offsets and lag.

import { type Static, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../../base/error_code.ts";
import { none } from "../../../../base/ids.ts";
import type { Gateway } from "../../../gateway/gateway.ts";
import { Problem, problemOf } from "../../../gateway/problems.ts";
import { awaitCoordinator, commitOffsets } from "../../../gateway/groups/requests.ts";
import type { Session } from "../../../gateway/session.ts";
import { jsonParser } from "../json.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  emptyResponse,
  noQuery,
  nullable,
  offsetSchema,
  pageQuery,
  pageResponses,
  paginate,
  parseIntegers,
  partitionSchema,
  problems,
  responseSchema,
  strictObject,
} from "../schemas.ts";
import { listEndOffsets } from "./topics.ts";
import {
  checkResult,
  computeLag,
  deleteGroup,
  describeGroup,
  fetchOffsets,
  type GroupDescription,
  type GroupSummary,
  listGroups,
  type PartitionId,
} from "../../../../admin/admin.ts";

const groupListing = Type.Object({
  group: Type.String(),
  state: Type.String({ examples: ["Stable"] }),
  type: Type.String({ examples: ["classic"] }),
  protocol: Type.String({ examples: ["consumer"] }),
});
const topicPartition = Type.Object({ topic: Type.String(), partition: partitionSchema });
const groupDescription = Type.Object({
  group: Type.String(),
  state: Type.String(),
  protocol: Type.String(),
  assignor: Type.String(),
  type: Type.String({ description: "`classic`, or `consumer` for a KIP-848 group." }),
  epoch: Type.Optional(Type.Integer({ description: "The epoch of a KIP-848 group." })),
  members: Type.Array(
    Type.Object({
      memberId: Type.String(),
      instanceId: nullable(Type.String()),
      clientId: Type.String(),
      host: Type.String(),
      assigned: Type.Array(topicPartition),
      target: Type.Optional(
        Type.Array(topicPartition, {
          description: "In a KIP-848 group, the partitions that the member is moving to.",
        }),
      ),
      epoch: Type.Optional(Type.Integer()),
      type: Type.Optional(
        Type.String({
          description: "In a KIP-848 group, the member's protocol: `consumer` or `classic`.",
        }),
      ),
    }),
  ),
});
const partitionLag = Type.Object({
  ...topicPartition.properties,
  committed: nullable(
    Type.Integer(),
    "null if the partition is assigned but has no committed offset.",
  ),
  end: nullable(offsetSchema, "null while the partition is offline."),
  lag: nullable(
    offsetSchema,
    "null if the partition is offline, or has records but no committed offset.",
  ),
});
const groupLag = Type.Object({
  group: Type.String(),
  lag: nullable(offsetSchema, "Total lag, or null if it is unknown for any partition."),
  items: Type.Array(partitionLag),
});
const offsetsSchema = Type.Array(
  strictObject({ ...topicPartition.properties, offset: offsetSchema }),
  { minItems: 1, maxItems: 10_000 },
);

async function describe(session: Session, group: string): Promise<GroupDescription> {
  await awaitCoordinator(session, group);
  return describeGroup(session, group);
}

async function describeLag(
  session: Session,
  group: string,
  assigned: readonly PartitionId[],
): Promise<Static<typeof groupLag>> {
  const lags = await computeLag(await fetchOffsets(session, group), assigned, (partitions) =>
    listEndOffsets(session, partitions),
  );
  const items = lags.map(({ topic, partition, offset, end, lag }) => ({
    topic,
    partition,
    committed: offset,
    end,
    lag,
  }));
  return { group, lag: totalLag(items), items };
}

/** Null if the lag of any partition is unknown. */
export function totalLag(partitions: readonly { readonly lag: number | null }[]): number | null {
  const isKnown = partitions.length > 0 && partitions.every(({ lag }) => lag !== null);
  return isKnown ? partitions.reduce((sum, { lag }) => sum + (lag ?? 0), 0) : null;
}

export async function listAllGroups(session: Session): Promise<GroupSummary[]> {
  const { errorCode, groups } = await listGroups(session);
  if (errorCode === ErrorCode.NONE) return groups;
  throw problemOf(
    errorCode,
    "some group coordinators are unavailable, so the list would be incomplete",
  );
}

async function resetOffsets(
  session: Session,
  group: string,
  offsets: Static<typeof offsetsSchema>,
): Promise<void> {
  const errorCode = await commitOffsets(
    session,
    group,
    { id: "", epoch: none },
    Map.groupBy(offsets, ({ topic }) => session.topic(topic)),
  );
  if (errorCode === ErrorCode.UNKNOWN_MEMBER_ID) {
    const detail = `group "${group}" has active members. Stop them before resetting offsets.`;
    throw new Problem("group-not-empty", detail, { kafkaCode: errorCode });
  }
  checkResult(session, { errorCode }, `group ${group}`);
}

export function groupRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Groups"] })
    .get(
      "/v1/groups",
      async ({ session, query }) =>
        paginate(await listAllGroups(session), ({ group }) => group, query),
      {
        detail: { summary: "List consumer groups" },
        transform: parseIntegers("limit"),
        query: pageQuery,
        response: pageResponses(groupListing, "groups"),
      },
    )
    .get("/v1/groups/:group", async ({ session, params }) => describe(session, params.group), {
      detail: { summary: "Describe a group and its members" },
      query: noQuery,
      response: { 200: responseSchema(groupDescription, "The group."), ...problems(404) },
    })
    .get(
      "/v1/groups/:group/lag",
      async ({ session, params }) => {
        const { group, members } = await describe(session, params.group);
        const assigned = members.flatMap((member) => member.assigned);
        return describeLag(session, group, assigned);
      },
      {
        detail: { summary: "Get a group's consumer lag" },
        query: noQuery,
        response: { 200: responseSchema(groupLag, "The lag in records."), ...problems(404) },
      },
    )
    .put(
      "/v1/groups/:group/offsets",
      async ({ session, params, body }) => {
        await awaitCoordinator(session, params.group);
        await resetOffsets(session, params.group, body.offsets);
        return describeLag(session, params.group, []);
      },
      {
        detail: { summary: "Reset the committed offsets of an empty group" },
        query: noQuery,
        parse: jsonParser(gateway),
        body: strictObject({ offsets: offsetsSchema }),
        response: {
          200: responseSchema(groupLag, "The lag after the reset."),
          ...problems(...bodyErrors, 404, 409),
        },
      },
    )
    .delete(
      "/v1/groups/:group",
      async ({ session, params, status }) => {
        await awaitCoordinator(session, params.group);
        await deleteGroup(session, params.group);
        return status(204, undefined);
      },
      {
        detail: { summary: "Delete an empty group" },
        query: noQuery,
        response: { 204: emptyResponse("The group was deleted."), ...problems(404, 409) },
      },
    );
}
