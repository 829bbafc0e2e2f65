// The status of the topics that `pyralog mirror` copies to this cluster.

import { type Static, Type } from "@sinclair/typebox";
import { describeMirrorSources, fetchMirrorReports } from "../../../admin/admin.ts";
import {
  isSkipped,
  mirrorGroup,
  mirrorStates,
  mirrorStatusOf,
} from "../../../contracts/operations/mirror.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { awaitCoordinator } from "../../gateway/groups/requests.ts";
import type { Session } from "../../gateway/session.ts";
import { listTopics } from "../../gateway/topic_list.ts";
import { routeGroup } from "../route_group.ts";
import { model, nullable, pageQuery, pageResponses, paginate, parseIntegers } from "../schemas.ts";

const mirror = model("MirroredTopic", {
  topic: Type.String(),
  source: Type.String({
    description: "The source's cluster ID and topic ID. Empty if a mirror has to skip the topic.",
  }),
  state: Type.String({ description: `One of ${mirrorStates.join(", ")}.` }),
  progress: nullable(Type.Number(), "From 0 to 1. Null until the mirror has reported."),
  lag: nullable(Type.Integer(), "Offsets that remain to be copied."),
  lagMs: nullable(
    Type.Integer(),
    "Time since the topic had every record of its source. Null during the first copy.",
  ),
  remainingMs: nullable(Type.Integer(), "Null unless the topic is catching up."),
  stoppedPartitions: Type.Integer(),
  error: nullable(Type.String()),
});

/** A source is a config, which its topic's owner can pad. */
const sourceCharsMax = 512;

async function listMirrors(session: Session, query: Static<typeof pageQuery>) {
  const topics = await listTopics(session);
  const isVisible = (name: string) => session.isAllowed("DescribeConfigs", "Topic", name);
  const hasMirrors = topics.some(
    ({ name, configs }) => (configs.isMirrored || configs.promotion !== "") && isVisible(name),
  );
  if (hasMirrors) await awaitCoordinator(session, mirrorGroup);
  const reports = hasMirrors ? await fetchMirrorReports(session) : null;
  const now = Date.now();
  const names = topics
    .filter(({ name, isMirrored }) => {
      const report = reports?.get(name);
      return (isMirrored || (report !== undefined && isSkipped(report, now))) && isVisible(name);
    })
    .map(({ name }) => name);
  const page = paginate(names, (name) => name, query);
  const sources = await describeMirrorSources(session, page.items);
  const items = page.items.map((topic) =>
    mirrorStatusOf(
      topic,
      abbreviate(sources.get(topic) ?? "", sourceCharsMax),
      reports?.get(topic) ?? null,
      now,
    ),
  );
  return { ...page, items };
}

export function mirrorRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Topics"] }).get(
    "/v1/mirrors",
    async ({ session, query }) => listMirrors(session, query),
    {
      detail: {
        operationId: "listMirrors",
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
