// Liveness, readiness and Prometheus metrics. These routes ignore the query string, which probes and
// scrapers often add to.

import { Type } from "@sinclair/typebox";
import { Elysia } from "elysia";
import type { Registry } from "prom-client";
import { responseSchema } from "../schemas.ts";

export interface Monitoring {
  /** Loads the registry on the first scrape, to keep startup fast. */
  readonly metrics: () => Promise<Registry>;
  /** Empty when the node is ready. */
  readonly notReadyReasons: () => readonly string[];
}

const statusSchema = Type.Object({ status: Type.String() });
const notReadySchema = Type.Object({ status: Type.String(), reasons: Type.Array(Type.String()) });

export function monitoringRoutes(monitoring: Monitoring) {
  return new Elysia({ normalize: false, tags: ["Monitoring"] })
    .get("/healthz", () => ({ status: "alive" }), {
      detail: { summary: "Liveness probe" },
      response: { 200: responseSchema(statusSchema, "The process is running.") },
    })
    .get(
      "/readyz",
      ({ status }) => {
        const reasons = [...monitoring.notReadyReasons()];
        return reasons.length === 0
          ? { status: "ready" }
          : status(503, { status: "unready", reasons });
      },
      {
        detail: { summary: "Readiness probe" },
        response: {
          200: responseSchema(
            statusSchema,
            "The node accepts writes and can reach the controller.",
          ),
          503: responseSchema(notReadySchema, "The node is not ready."),
        },
      },
    )
    .get(
      "/metrics",
      async ({ set }) => {
        const registry = await monitoring.metrics();
        set.headers["content-type"] = registry.contentType;
        return registry.metrics();
      },
      {
        detail: { summary: "Prometheus metrics" },
        response: { 200: responseSchema(Type.String(), "Text exposition format.", ["text/plain"]) },
      },
    );
}
