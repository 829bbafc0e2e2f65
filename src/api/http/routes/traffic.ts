// The traffic counters of all nodes in one response, for clients that can reach only one node, and the
// recent traffic of a topic.

import { type Static, Type } from "@sinclair/typebox";
import type { TrafficSample } from "../../../contracts/operations/recent_activity.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { pollNodes } from "../../gateway/node_poll.ts";
import { problemOf } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { collectTopicTraffic } from "../../gateway/topic_stats.ts";
import { routeGroup } from "../route_group.ts";
import { model, nodeSchema, noQuery, problems, responseSchema, strictObject } from "../schemas.ts";
import { topicRates } from "./listing_stats.ts";

const nodeTraffic = model("NodeTraffic", {
  node: nodeSchema,
  producedRecords: Type.Integer({ description: "Records appended as leader." }),
  producedBytes: Type.Integer(),
  fetchedBytes: Type.Integer(),
  produceCount: Type.Integer({ description: "Produce requests." }),
  produceLatency: Type.Array(model("LatencyBucket", { ms: Type.Number(), count: Type.Integer() }), {
    description: "A cumulative histogram: `count` Produce requests took at most `ms`.",
  }),
});

const trafficSchema = model("ClusterTraffic", {
  items: Type.Array(nodeTraffic),
  history: Type.Array(
    model("TrafficSample", { ageMs: Type.Integer(), items: Type.Array(nodeTraffic) }),
    {
      description: "With history=true, the counters every 5 s for up to 10 minutes, oldest first.",
    },
  ),
});

const topicTraffic = model("TopicTraffic", {
  items: Type.Array(model("TopicTrafficSample", { ageMs: Type.Integer(), ...topicRates })),
});

async function describeTraffic(session: Session, includeHistory: boolean) {
  type Item = Static<typeof nodeTraffic>;
  const poll = await pollNodes(session);
  const results = await poll.request("DescribeTraffic", () => ({
    includeHistory,
    copyAfterMs: -1,
  }));
  const itemOf = (node: number, counters: Omit<TrafficSample, "timeMs">): Item => {
    const { producedRecords, producedBytes, fetchedBytes, produceCount } = counters;
    const produceLatency = [...counters.produceLatency];
    return { node, producedRecords, producedBytes, fetchedBytes, produceCount, produceLatency };
  };
  const items: Item[] = [];
  // Several nodes can have the same sample.
  const byTime = new Map<number, Map<number, Item>>();
  for (const { node, response } of results.sort((a, b) => a.node - b.node)) {
    if (response.errorCode !== ErrorCode.NONE) throw problemOf(response.errorCode, "");
    items.push(itemOf(node, response));
    const own = response.history.map((sample) => ({ node, ...sample }));
    for (const sample of [...own, ...response.peerHistory]) {
      const byNode = byTime.get(sample.timeMs) ?? new Map<number, Item>();
      byTime.set(sample.timeMs, byNode.set(sample.node, itemOf(sample.node, sample)));
    }
  }
  const now = session.gateway.wallMs();
  const history = Array.from(byTime, ([timeMs, byNode]) => ({
    ageMs: now - timeMs,
    items: [...byNode.values()],
  }));
  return { items, history: history.sort((a, b) => b.ageMs - a.ageMs) };
}

export function trafficRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Cluster"] })
    .get(
      "/v1/cluster/traffic",
      async ({ session, query }) => describeTraffic(session, query.history === true),
      {
        detail: {
          operationId: "getTraffic",
          summary: "Get the traffic counters of all nodes",
          description:
            "A node's counters reset when it restarts. Unreachable nodes are omitted, but the history keeps their earlier samples.",
        },
        query: strictObject({ history: Type.Optional(Type.Boolean()) }),
        response: {
          200: responseSchema(trafficSchema, "The counters."),
          ...problems(),
        },
      },
    )
    .get(
      "/v1/topics/:topic/traffic",
      async ({ session, params }) => ({
        items: await collectTopicTraffic(session, session.topic(params.topic)),
      }),
      {
        detail: {
          operationId: "getTopicTraffic",
          tags: ["Topics"],
          summary: "Get a topic's recent traffic",
          description:
            "Returns the topic's rates every 5 s for up to 10 minutes, oldest first. A node's sample covers its 1,000 busiest topics.",
        },
        query: noQuery,
        response: { 200: responseSchema(topicTraffic, "The samples."), ...problems(404) },
      },
    );
}
