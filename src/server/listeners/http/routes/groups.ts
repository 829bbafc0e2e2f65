// Routes for consumer groups: members, committed offsets and lag.

import { type Static, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../../base/error_code.ts";
import { none } from "../../../../base/ids.ts";
import { assignmentOf, describedPartitions } from "../../../../wire/assignment.ts";
import type { Gateway } from "../../../gateway/gateway.ts";
import { Problem, problemOf } from "../../../gateway/problems.ts";
import { awaitCoordinator, checkResult, commitOffsets } from "../../../gateway/groups/requests.ts";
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
  pageSchema,
  paginate,
  parseIntegers,
  partitionSchema,
  problems,
  responseSchema,
  strictObject,
} from "../schemas.ts";
import { listEndOffsets } from "./topics.ts";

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

async function describeConsumerGroup(
  session: Session,
  group: string,
): Promise<Static<typeof groupDescription>> {
  const { groups } = await session.request("ConsumerGroupDescribe", {
    groupIds: [group],
    includeAuthorizedOperations: false,
  });
  const found = checkResult(groups[0], group);
  return {
    group,
    state: found.groupState,
    type: "consumer",
    protocol: "consumer",
    assignor: found.assignorName,
    epoch: found.groupEpoch,
    members: found.members.map((member) => ({
      memberId: member.memberId,
      instanceId: member.instanceId,
      clientId: member.clientId,
      host: member.clientHost.replace(/^\//, ""),
      assigned: describedPartitions(member.assignment),
      target: describedPartitions(member.targetAssignment),
      epoch: member.memberEpoch,
      type: member.memberType === 0 ? "classic" : "consumer",
    })),
  };
}

async function describeGroup(
  session: Session,
  group: string,
): Promise<Static<typeof groupDescription>> {
  const classic = await awaitCoordinator(session, group);
  if (classic?.errorCode === ErrorCode.GROUP_ID_NOT_FOUND)
    return describeConsumerGroup(session, group);
  const result = checkResult(classic, group);
  return {
    group,
    state: result.groupState,
    type: "classic",
    protocol: result.protocolType,
    assignor: result.protocolData,
    members: result.members.map((member) => ({
      memberId: member.memberId,
      instanceId: member.groupInstanceId,
      clientId: member.clientId,
      host: member.clientHost.replace(/^\//, ""),
      assigned:
        result.protocolType === "consumer" ? [...assignmentOf(member.memberAssignment)] : [],
    })),
  };
}

/** Covers every partition that is assigned or has a committed offset, except those of deleted topics. */
async function computeLag(
  session: Session,
  group: string,
  assigned: readonly Static<typeof topicPartition>[],
): Promise<Static<typeof groupLag>> {
  const { groups } = await session.request("OffsetFetch", {
    groupId: "",
    topics: [],
    groups: [{ groupId: group, memberId: null, memberEpoch: none, topics: null }],
    requireStable: false,
  });
  const commits = new Map(
    checkResult(groups[0], group).topics.map((topic) => [topic.topicId, topic.partitions]),
  );
  const assignments = Map.groupBy(assigned, ({ topic }) => topic);
  const items: Static<typeof partitionLag>[] = [];
  for (const topic of await session.request("ListTopics", {})) {
    const offsets = new Map<number, number | null>();
    for (const { partition } of assignments.get(topic.name) ?? []) offsets.set(partition, null);
    for (const { partitionIndex, committedOffset, errorCode } of commits.get(topic.id) ?? [])
      if (errorCode === ErrorCode.NONE && committedOffset >= 0)
        offsets.set(partitionIndex, committedOffset);
    if (offsets.size === 0) continue;
    for (const [partition, end] of (await listEndOffsets(session, topic)).entries()) {
      const committed = offsets.get(partition);
      if (committed === undefined) continue;
      // A partition that never had a record has no lag, even without a committed offset.
      const lag =
        end === null || (committed === null && end > 0)
          ? null
          : Math.max(0, end - (committed ?? 0));
      items.push({ topic: topic.name, partition, committed, end, lag });
    }
  }
  const isKnown = items.length > 0 && items.every(({ lag }) => lag !== null);
  return {
    group,
    lag: isKnown ? items.reduce((sum, { lag }) => sum + (lag ?? 0), 0) : null,
    items,
  };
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
  checkResult({ errorCode }, group);
}

export function groupRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Groups"] })
    .get(
      "/v1/groups",
      async ({ session, query }) => {
        const { errorCode, groups } = await session.request("ListGroups", {
          statesFilter: [],
          typesFilter: [],
        });
        if (errorCode !== ErrorCode.NONE)
          throw problemOf(
            errorCode,
            "some group coordinators are unavailable, so the list would be incomplete",
          );
        const listings = groups.map(({ groupId, groupState, groupType, protocolType }) => ({
          group: groupId,
          state: groupState,
          type: groupType,
          protocol: protocolType,
        }));
        return paginate(listings, ({ group }) => group, query);
      },
      {
        detail: { summary: "List consumer groups" },
        transform: parseIntegers("limit"),
        query: pageQuery,
        response: {
          200: responseSchema(pageSchema(groupListing), "A page of groups."),
          ...problems(),
        },
      },
    )
    .get("/v1/groups/:group", async ({ session, params }) => describeGroup(session, params.group), {
      detail: { summary: "Describe a group and its members" },
      query: noQuery,
      response: { 200: responseSchema(groupDescription, "The group."), ...problems(404) },
    })
    .get(
      "/v1/groups/:group/lag",
      async ({ session, params }) => {
        const { group, members } = await describeGroup(session, params.group);
        const assigned = members.flatMap((member) => member.assigned);
        return computeLag(session, group, assigned);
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
        return computeLag(session, params.group, []);
      },
      {
        detail: { summary: "Reset the committed offsets of an empty group" },
        query: noQuery,
        parse: jsonParser(gateway.bodies),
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
        const { results } = await session.request("DeleteGroups", { groupsNames: [params.group] });
        checkResult(results[0], params.group);
        return status(204, undefined);
      },
      {
        detail: { summary: "Delete an empty group" },
        query: noQuery,
        response: { 204: emptyResponse("The group was deleted."), ...problems(404, 409) },
      },
    );
}
