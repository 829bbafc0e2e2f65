// Lists the consumer groups that have committed offsets for a topic.

import { type Static, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../../base/error_code.ts";
import { none, partitionIndex } from "../../../../base/ids.ts";
import type { Gateway } from "../../../gateway/gateway.ts";
import { problemOf } from "../../../gateway/problems.ts";
import { partitionsIn } from "../../../gateway/routing.ts";
import type { Session } from "../../../gateway/session.ts";
import { routeGroup } from "../route_group.ts";
import {
  nullable,
  pageQuery,
  pageSchema,
  paginate,
  parseIntegers,
  problems,
  responseSchema,
} from "../schemas.ts";
import { listEndOffsets } from "./topics.ts";

const topicGroup = Type.Object({
  group: Type.String(),
  state: Type.String(),
  partitions: Type.Integer({ description: "Partitions with a committed offset." }),
  lag: nullable(Type.Integer(), "Total lag of those partitions, or null if one is offline."),
});

async function listGroups(session: Session, name: string, query: Static<typeof pageQuery>) {
  const topic = session.topic(name);
  const listing = await session.request("ListGroups", { statesFilter: [], typesFilter: [] });
  if (listing.errorCode !== ErrorCode.NONE) throw problemOf(listing.errorCode, "");
  const page = paginate(listing.groups, ({ groupId }) => groupId, query);
  const ends = await listEndOffsets(session, topic);
  const topics = [
    { name: "", topicId: topic.id, partitionIndexes: ends.map((_, i) => partitionIndex(i)) },
  ];
  const items: Static<typeof topicGroup>[] = [];
  for (const { groupId, groupState } of page.items) {
    const { groups } = await session.request("OffsetFetch", {
      groupId: "",
      topics: [],
      groups: [{ groupId, memberId: null, memberEpoch: none, topics }],
      requireStable: false,
    });
    const code = groups[0]?.errorCode ?? ErrorCode.UNKNOWN_SERVER_ERROR;
    if (code === ErrorCode.GROUP_AUTHORIZATION_FAILED) continue;
    if (code !== ErrorCode.NONE) throw problemOf(code, `group "${groupId}" is unavailable`);
    const lags = partitionsIn(groups[0]?.topics ?? [])
      .filter(({ committedOffset }) => committedOffset >= 0)
      .map((each) => {
        const end = ends[each.partitionIndex] ?? null;
        return end === null ? null : Math.max(0, end - each.committedOffset);
      });
    if (lags.length === 0) continue;
    const lag = lags.every((each) => each !== null) ? lags.reduce((a, b) => a + b) : null;
    items.push({ group: groupId, state: groupState, partitions: lags.length, lag });
  }
  return { ...page, items };
}

export function topicGroupRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Groups"] }).get(
    "/v1/topics/:topic/groups",
    async ({ session, params, query }) => listGroups(session, params.topic, query),
    {
      detail: {
        summary: "List the groups that consume a topic",
        description: "`limit` bounds the groups examined, so an empty page may not be the last.",
      },
      transform: parseIntegers("limit"),
      query: pageQuery,
      response: {
        200: responseSchema(pageSchema(topicGroup), "A page of groups."),
        ...problems(404),
      },
    },
  );
}
