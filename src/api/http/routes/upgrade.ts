// Routes that show the progress of a rolling upgrade and finalize it.

import { type Static, Type } from "@sinclair/typebox";
import { ErrorCode } from "../../../base/error_code.ts";
import { featureName } from "../../../contracts/operations/features.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { problemOf } from "../../gateway/problems.ts";
import type { Session } from "../../gateway/session.ts";
import { routeGroup } from "../route_group.ts";
import { model, nodeSchema, noQuery, problems, responseSchema, strictObject } from "../schemas.ts";

const upgradeStatus = model("UpgradeStatus", {
  state: Type.String({
    description:
      "finalized; mixed (some nodes do not support the target level); or ready (to be finalized).",
  }),
  featureLevel: Type.Integer({
    description: "The level in use. Any version that supports it can run.",
  }),
  targetLevel: Type.Integer({ description: "The highest level that any node supports." }),
  nodes: Type.Array(
    model("NodeVersion", {
      node: nodeSchema,
      machine: nodeSchema,
      state: Type.String(),
      version: Type.String(),
      featureLevelMax: Type.Integer(),
    }),
  ),
});
export type UpgradeStatus = Static<typeof upgradeStatus>;

async function describeUpgrade(session: Session): Promise<UpgradeStatus> {
  const { featureLevel, nodes: all } = await session.request("DescribeFeatures", {});
  const nodes = all
    .map(({ node, machine, state, version, featureLevelMax }) => ({
      node,
      machine,
      state,
      version,
      featureLevelMax,
    }))
    .sort((a, b) => a.node - b.node);
  const targetLevel = Math.max(...nodes.map((node) => node.featureLevelMax));
  const pending = nodes.every((node) => node.featureLevelMax === targetLevel) ? "ready" : "mixed";
  return {
    state: targetLevel === featureLevel ? "finalized" : pending,
    featureLevel,
    targetLevel,
    nodes,
  };
}

export function upgradeRoutes(gateway: Gateway) {
  const status = responseSchema(upgradeStatus, "The feature levels of the cluster and its nodes.");
  return routeGroup(gateway, { tags: ["Cluster"] })
    .get("/v1/cluster/upgrade", async ({ session }) => describeUpgrade(session), {
      detail: {
        operationId: "getUpgradeStatus",
        summary: "Show the progress of an upgrade",
        description:
          "Returns the cluster's feature level and the levels that the nodes support, which show whether the upgrade can be finalized.",
      },
      query: noQuery,
      response: { 200: status, ...problems() },
    })
    .post(
      "/v1/cluster/upgrade/finalize",
      async ({ session, query }) => {
        const { targetLevel } = await describeUpgrade(session);
        const { errorCode, errorMessage } = await session.request("UpdateFeatures", {
          timeoutMs: 30_000,
          featureUpdates: [
            {
              feature: featureName,
              maxVersionLevel: targetLevel,
              allowDowngrade: false,
              upgradeType: 1,
            },
          ],
          validateOnly: query.dryRun === true,
        });
        if (errorCode !== ErrorCode.NONE) throw problemOf(errorCode, errorMessage ?? "");
        return describeUpgrade(session);
      },
      {
        detail: {
          operationId: "finalizeUpgrade",
          summary: "Finalize an upgrade",
          description:
            "Raises the feature level to the target level. Older versions can no longer run. Rejected unless every registered node supports that level.",
        },
        query: strictObject({
          dryRun: Type.Optional(Type.Boolean({ description: "Only validate." })),
        }),
        response: { 200: status, ...problems(504) },
      },
    );
}
