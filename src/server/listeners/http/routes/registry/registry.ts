// The Confluent Schema Registry API, version 1.

import { Type } from "@sinclair/typebox";
import { Elysia } from "elysia";
import type { Gateway } from "../../../../gateway/gateway.ts";
import { describeCluster } from "../cluster.ts";
import { registryGroup } from "./group.ts";
import { documented, openObject } from "./protocol.ts";
import { lookupRoute, schemaRoutes } from "./schemas.ts";
import { settingRoutes } from "./settings.ts";
import { subjectRoutes } from "./subjects.ts";

function serverRoutes(gateway: Gateway) {
  const probe = documented("pingRegistry", "Check that the registry responds", openObject({}));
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
      documented("getRegistryClusterId", "Get the cluster ID", openObject({})),
    )
    .get(
      "/v1/metadata/version",
      () => ({ version: gateway.version, commitId: "" }),
      documented("getRegistryVersion", "Get the server version", openObject({})),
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
