// The Confluent Schema Registry API, version 1.

import { Type } from "@sinclair/typebox";
import { Elysia } from "elysia";
import type { Gateway } from "../../../gateway/gateway.ts";
import { describeCluster } from "../cluster.ts";
import { registryGroup } from "./group.ts";
import { documented, openObject } from "./protocol.ts";
import { lookupRoute, schemaRoutes } from "./schemas.ts";
import { settingRoutes } from "./settings.ts";
import { subjectRoutes } from "./subjects.ts";

function serverRoutes(gateway: Gateway) {
  const probe = documented(
    "pingRegistry",
    "Check that the registry responds",
    "Returns an empty object. Some clients call this to test their connection.",
    openObject({}),
  );
  return registryGroup(gateway)
    .get("", () => ({}), probe)
    .post("", () => ({}), {
      ...probe,
      detail: { ...probe.detail, operationId: "pingRegistryByPost" },
      parse: "none",
    })
    .get(
      "/contexts",
      () => ["."],
      documented(
        "listContexts",
        "List contexts; only the default exists",
        "Confluent's registry uses contexts to separate sets of subjects. This route exists for the clients that list them.",
        Type.Array(Type.String()),
      ),
    )
    .get(
      "/v1/metadata/id",
      async ({ session }) => {
        const { clusterId } = await describeCluster(session);
        return {
          scope: {
            path: [],
            clusters: { "kafka-cluster": clusterId, "schema-registry-cluster": "schema-registry" },
          },
        };
      },
      documented(
        "getRegistryClusterId",
        "Get the cluster ID",
        "Returns the ID of the Pyralog cluster, in the format of Confluent's registry.",
        openObject({}),
      ),
    )
    .get(
      "/v1/metadata/version",
      () => ({ version: gateway.version, commitId: "" }),
      documented(
        "getRegistryVersion",
        "Get the server version",
        "Some clients and user interfaces call this when they connect.",
        openObject({}),
      ),
    );
}

/** The application must convert their errors with `registryErrorResponse`. */
export function registryRoutes<const Prefix extends string>(gateway: Gateway, prefix: Prefix) {
  return new Elysia({ prefix })
    .use(subjectRoutes(gateway))
    .use(lookupRoute(gateway))
    .use(schemaRoutes(gateway))
    .use(settingRoutes(gateway))
    .use(serverRoutes(gateway));
}
