// The traffic counters of all nodes in one response, for clients that can reach only one node.

import { Type } from "@sinclair/typebox";
import { isOffline } from "../../../../contracts/host/commands.ts";
import { ErrorCode } from "../../../../base/error_code.ts";
import type { Gateway } from "../../../gateway/gateway.ts";
import { problemOf } from "../../../gateway/problems.ts";
import type { Session } from "../../../gateway/session.ts";
import { routeGroup } from "../route_group.ts";
import { nodeSchema, noQuery, problems, responseSchema } from "../schemas.ts";

const nodeTraffic = Type.Object({
  node: nodeSchema,
  producedRecords: Type.Integer({ description: "Records appended as leader." }),
  producedBytes: Type.Integer(),
  fetchedBytes: Type.Integer(),
  produceCount: Type.Integer({ description: "Produce requests." }),
  produceLatency: Type.Array(Type.Object({ ms: Type.Number(), count: Type.Integer() }), {
    description: "A cumulative histogram: `count` Produce requests took at most `ms`.",
  }),
});

async function describeTraffic(session: Session) {
  const { nodes } = await session.request("DescribeNodes", {});
  const results = await Promise.allSettled(
    [...nodes]
      .filter(([, { state }]) => !isOffline(state))
      .map(async ([node]) => ({ node, ...(await session.requestAt(node, "DescribeTraffic", {})) })),
  );
  const items = results.flatMap((result) => {
    if (result.status === "rejected") return [];
    const { errorCode, produceLatency, ...counters } = result.value;
    if (errorCode !== ErrorCode.NONE) throw problemOf(errorCode, "");
    return [{ ...counters, produceLatency: [...produceLatency] }];
  });
  return { items };
}

export function trafficRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Cluster"] }).get(
    "/v1/cluster/traffic",
    async ({ session }) => describeTraffic(session),
    {
      detail: {
        summary: "Get the traffic counters of all nodes",
        description: "A node's counters reset when it restarts. Unreachable nodes are omitted.",
      },
      query: noQuery,
      response: {
        200: responseSchema(Type.Object({ items: Type.Array(nodeTraffic) }), "The counters."),
        ...problems(),
      },
    },
  );
}
