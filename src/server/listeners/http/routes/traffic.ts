// The traffic counters of all nodes in one response, for clients that can reach only one node.

import { type Static, Type } from "@sinclair/typebox";
import { isOffline } from "../../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../../base/error_code.ts";
import type { Gateway } from "../../../gateway/gateway.ts";
import { problemOf } from "../../../gateway/problems.ts";
import type { Session } from "../../../gateway/session.ts";
import { routeGroup } from "../route_group.ts";
import { model, nodeSchema, problems, responseSchema, strictObject } from "../schemas.ts";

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

async function describeTraffic(session: Session, includeHistory: boolean) {
  const { nodes } = await session.request("DescribeNodes", {});
  const results = await Promise.allSettled(
    [...nodes]
      .filter(([, { state }]) => !isOffline(state))
      .map(async ([node]) => ({
        node,
        ...(await session.requestAt(node, "DescribeTraffic", { includeHistory })),
      })),
  );
  const items: Static<typeof nodeTraffic>[] = [];
  const byTime = new Map<number, typeof items>();
  for (const result of results) {
    if (result.status === "rejected") continue;
    const { errorCode, history, node, ...current } = result.value;
    if (errorCode !== ErrorCode.NONE) throw problemOf(errorCode, "");
    const itemOf = (counters: typeof current) => ({
      node,
      ...counters,
      produceLatency: [...counters.produceLatency],
    });
    items.push(itemOf(current));
    for (const { timeMs, ...counters } of history)
      byTime.set(timeMs, [...(byTime.get(timeMs) ?? []), itemOf(counters)]);
  }
  const now = session.gateway.wallMs();
  const history = Array.from(byTime, ([timeMs, each]) => ({ ageMs: now - timeMs, items: each }));
  return { items, history: history.sort((a, b) => b.ageMs - a.ageMs) };
}

export function trafficRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Cluster"] }).get(
    "/v1/cluster/traffic",
    async ({ session, query }) => describeTraffic(session, query.history === true),
    {
      detail: {
        operationId: "getTraffic",
        summary: "Get the traffic counters of all nodes",
        description: "A node's counters reset when it restarts. Unreachable nodes are omitted.",
      },
      query: strictObject({ history: Type.Optional(Type.Boolean()) }),
      response: {
        200: responseSchema(trafficSchema, "The counters."),
        ...problems(),
      },
    },
  );
}
