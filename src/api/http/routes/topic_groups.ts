// Lists the consumer groups that have committed offsets for a topic.

import { type Static, Type } from "@sinclair/typebox";
import type { Gateway } from "../../gateway/gateway.ts";
import type { Session } from "../../gateway/session.ts";
import { routeGroup } from "../route_group.ts";
import { model, nullable, pageQuery, pageResponses, paginate, parseIntegers } from "../schemas.ts";
import { listAllGroups } from "./groups.ts";
import { listEndOffsets } from "./topics.ts";
import {
  computeLag,
  computeShareLag,
  describeShareProgress,
  fetchOffsets,
  totalLag,
} from "../../../admin/admin.ts";

const topicGroup = model("TopicGroup", {
  group: Type.String(),
  state: Type.String(),
  partitions: Type.Integer({ description: "Partitions with a committed offset." }),
  lag: nullable(Type.Integer(), "Total lag of those partitions, or null if one is offline."),
});

async function listGroups(
  session: Session,
  name: string,
  query: Static<typeof pageQuery>,
  signal: AbortSignal,
) {
  const page = paginate(await listAllGroups(session), ({ group }) => group, query);
  const { slots } = session.topic(name);
  // This covers the whole topic, and reserves the memory for its partitions.
  const ends = await listEndOffsets(session, [{ topic: name, partition: 0 }]);
  const partitions = Array.from(slots, (_, partition) => ({ topic: name, partition }));
  const items: Static<typeof topicGroup>[] = [];
  for (const { group, state, type } of page.items) {
    if (signal.aborted) break;
    if (!session.isAllowed("Describe", "Group", group)) continue;
    const lags =
      type === "share"
        ? await computeShareLag(
            (await describeShareProgress(session, group)) ?? [],
            async () => ends,
          )
        : await computeLag(await fetchOffsets(session, group, partitions), [], async () => ends);
    if (lags.length > 0) items.push({ group, state, partitions: lags.length, lag: totalLag(lags) });
  }
  return { ...page, items };
}

export function topicGroupRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Groups"] }).get(
    "/v1/topics/:topic/groups",
    async ({ session, request, params, query }) =>
      listGroups(session, params.topic, query, request.signal),
    {
      detail: {
        operationId: "listTopicGroups",
        summary: "List the groups that consume a topic",
        description: "`limit` bounds the groups examined, so an empty page may not be the last.",
      },
      transform: parseIntegers("limit"),
      query: pageQuery,
      response: pageResponses(topicGroup, "groups", 404),
    },
  );
}
