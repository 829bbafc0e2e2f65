// Routes for Kafka's broker configs: the defaults of the cluster, and the configs of each node.

import { type Static, Type } from "@sinclair/typebox";
import * as admin from "../../../admin/admin.ts";
import { nodeId } from "../../../base/ids.ts";
import { brokerConfigNames } from "../../../core/metadata/metadata.ts";
import { nearestConfig } from "../../../text/suggestion.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { Problem } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { jsonParser } from "../json.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  model,
  nodeSchema,
  pageQuery,
  pageResponses,
  paginate,
  parseIntegers,
  problems,
  responseSchema,
} from "../schemas.ts";
import { describeCluster, unknownNode } from "./cluster.ts";
import { alterConfigsBody, configEntry, deletionSchema, dryRunQuery } from "./topics.ts";

async function requireNode(session: Session, node: number): Promise<void> {
  const { brokers } = await describeCluster(session);
  if (!brokers.some(({ brokerId }) => brokerId === node)) throw unknownNode(node);
}

async function alter(
  session: Session,
  node: number | null,
  changes: Static<typeof alterConfigsBody>["config"],
  dryRun = false,
) {
  if (node !== null) await requireNode(session, node);
  // The Kafka protocol accepts any name, which may belong to a plugin.
  for (const [name, value] of Object.entries(changes)) {
    if (value === null || brokerConfigNames.includes(name)) continue;
    const suggestion = nearestConfig(name, brokerConfigNames);
    const next =
      suggestion === null
        ? "GET /v1/nodes/{node}/config lists the configs."
        : `Did you mean "${suggestion}"?`;
    throw new Problem("invalid-config", `unknown broker config "${name}". ${next}`);
  }
  await admin.alterConfigs(session, { node }, changes, dryRun);
  return dryRun ? { deletion: await admin.previewDeletion(session, { node }, changes) } : {};
}

export function brokerConfigRoutes(gateway: Gateway) {
  const params = Type.Object({ node: nodeSchema });
  const list = { query: pageQuery, response: pageResponses(configEntry, "configs", 404) };
  const update = {
    query: dryRunQuery,
    parse: jsonParser(gateway),
    body: alterConfigsBody,
    response: {
      200: responseSchema(
        model("AlterConfigsResponse", { deletion: deletionSchema }),
        "The change is valid.",
      ),
      ...problems(...bodyErrors, 404, 504),
    },
  };
  const nameOf = ({ name }: admin.ConfigEntry): string => name;
  return routeGroup(gateway, { tags: ["Cluster"] })
    .onTransform(parseIntegers("limit", "node"))
    .get(
      "/v1/cluster/config",
      async ({ session, query }) =>
        paginate(await admin.describeConfigs(session, { node: null }), nameOf, query),
      {
        ...list,
        detail: {
          operationId: "listClusterConfigs",
          summary: "List the broker configs that are set for all nodes",
          description:
            "These are Kafka's dynamic broker configs. A node uses them unless it has its own value.",
        },
      },
    )
    .patch(
      "/v1/cluster/config",
      async ({ session, query, body }) => alter(session, null, body.config, query.dryRun),
      {
        ...update,
        detail: {
          operationId: "alterClusterConfigs",
          summary: "Alter broker configs for all nodes",
          description:
            "Changes dynamic broker configs without a restart. A value of null removes the cluster-wide setting.",
        },
      },
    )
    .get(
      "/v1/nodes/:node/config",
      async ({ session, params: { node }, query }) => {
        await requireNode(session, node);
        const configs = await admin.describeConfigs(session.at(nodeId(node)), { node });
        return paginate(configs, nameOf, query);
      },
      {
        ...list,
        params,
        detail: {
          operationId: "listNodeConfigs",
          summary: "List a node's broker configs",
          description:
            "Returns the value that each broker config has on this node, and the source of that value.",
        },
      },
    )
    .patch(
      "/v1/nodes/:node/config",
      async ({ session, params: { node }, query, body }) =>
        alter(session, node, body.config, query.dryRun),
      {
        ...update,
        params,
        detail: {
          operationId: "alterNodeConfigs",
          summary: "Alter broker configs for one node",
          description:
            "A value that is set for a node overrides the cluster-wide value. A value of null removes it.",
        },
      },
    );
}
