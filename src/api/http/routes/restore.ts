// Routes for restoring a cluster from its bucket.

import { Type } from "@sinclair/typebox";
import { replicationFactorMax } from "../../../limits/limits.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { Problem } from "../../gateway/problems.ts";
import { jsonParser } from "../json.ts";
import { routeGroup } from "../route_group.ts";
import {
  bodyErrors,
  model,
  noQuery,
  offsetSchema,
  partitionSchema,
  problems,
  responseSchema,
  strictModel,
} from "../schemas.ts";

const options = strictModel("RestoreRequest", {
  from: Type.Optional(
    Type.String({
      pattern: "^[A-Za-z0-9_-]{22}$",
      description: "ID of the old cluster. Required if the bucket has several.",
    }),
  ),
  snapshot: Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: Number.MAX_SAFE_INTEGER,
      description: "Metadata index of a snapshot. Default: the newest.",
    }),
  ),
  replicationFactor: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: replicationFactorMax,
      description: "Caps the replication factor of all topics.",
    }),
  ),
  allowMissing: Type.Optional(
    Type.Boolean({
      description: "Continue if objects are missing. Reading their offsets then fails.",
    }),
  ),
  dryRun: Type.Optional(
    Type.Boolean({ description: "Check the bucket and report, but change nothing." }),
  ),
});

const report = model("RestoreReport", {
  from: Type.String(),
  snapshot: Type.Integer(),
  takenAt: Type.Integer({ description: "When the snapshot was taken, in Unix ms." }),
  missingObjects: Type.Integer(),
  partitions: Type.Array(
    model("RestoredPartition", {
      topic: Type.String(),
      partition: partitionSchema,
      startOffset: offsetSchema,
      endOffset: offsetSchema,
      bytes: Type.Integer(),
    }),
  ),
});

const statusResponse = responseSchema(
  model("RestoreStatus", {
    state: Type.String({ description: "idle, checking, committing, completed or failed." }),
    done: Type.Optional(
      Type.Integer({ description: "Objects checked, or metadata entries committed." }),
    ),
    total: Type.Optional(Type.Integer()),
    report: Type.Optional(report),
    error: Type.Optional(Type.String()),
  }),
  "The last restore that this node started.",
);

export function restoreRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Cluster"] })
    .get("/v1/cluster/restore", async ({ session }) => session.request("DescribeRestore", {}), {
      detail: {
        operationId: "getRestoreStatus",
        summary: "Show the progress and result of a restore",
        description: "Poll this after starting a restore with POST /v1/cluster/restore.",
      },
      query: noQuery,
      response: { 200: statusResponse, ...problems() },
    })
    .post(
      "/v1/cluster/restore",
      async ({ session, body, status }) => {
        const started = await session.request("RestoreCluster", body);
        if (started !== null) return status(202, started);
        throw new Problem(
          "rejected",
          "a restore is already running on this node. GET /v1/cluster/restore shows its progress.",
        );
      },
      {
        detail: {
          operationId: "restoreCluster",
          summary: "Restore another cluster's topics from the bucket",
          description:
            "For a new cluster with the old one's storage.remote.url. Poll the same node for the result. Repeating the request resumes an interrupted restore.",
        },
        parse: jsonParser(gateway),
        query: noQuery,
        body: options,
        response: { 202: statusResponse, ...problems(...bodyErrors) },
      },
    );
}
