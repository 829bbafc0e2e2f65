// The status of the topics that `pyralog mirror` copies to this cluster.

import { type Static, Type } from "@sinclair/typebox";
import { describeMirrorSources, fetchMirrorReports } from "../../../../admin/admin.ts";
import { mirrorStates, mirrorStatusOf } from "../../../../contracts/operations/mirror.ts";
import type { Gateway } from "../../../gateway/gateway.ts";
import type { Session } from "../../../gateway/session.ts";
import { routeGroup } from "../route_group.ts";
import { nullable, pageQuery, pageResponses, paginate, parseIntegers } from "../schemas.ts";

const mirror = Type.Object({
  topic: Type.String(),
  source: Type.String({ description: "The source's cluster ID and topic ID." }),
  state: Type.String({ description: `One of ${mirrorStates.join(", ")}.` }),
  progress: nullable(Type.Number(), "From 0 to 1. Null until the mirror has reported."),
  lag: nullable(Type.Integer(), "Offsets that remain to be copied."),
  lagMs: nullable(Type.Integer(), "Time since the topic had every record of its source."),
  remainingMs: nullable(Type.Integer(), "Null unless the topic is catching up."),
  stoppedPartitions: Type.Integer(),
  error: nullable(Type.String()),
});

async function listMirrors(session: Session, query: Static<typeof pageQuery>) {
  const names = (await session.request("ListTopics", {}))
    .filter(
      ({ name, isMirrored }) => isMirrored && session.isAllowed("DescribeConfigs", "Topic", name),
    )
    .map(({ name }) => name);
  const page = paginate(names, (name) => name, query);
  const sources = await describeMirrorSources(session, page.items);
  const reports = sources.size === 0 ? null : await fetchMirrorReports(session);
  const items = Array.from(sources, ([topic, source]) =>
    mirrorStatusOf(topic, source, reports?.get(topic) ?? null, Date.now()),
  );
  return { ...page, items };
}

export function mirrorRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Topics"] }).get(
    "/v1/mirrors",
    async ({ session, query }) => listMirrors(session, query),
    {
      detail: {
        summary: "List the mirrored topics and their progress",
        description:
          "Requires DescribeConfigs on a topic, and Describe on the group `pyralog-mirror`.",
      },
      transform: parseIntegers("limit"),
      query: pageQuery,
      response: pageResponses(mirror, "mirrored topics"),
    },
  );
}
