// Liveness, readiness and Prometheus metrics. These routes ignore unknown query parameters, which
// probes and scrapers often add.

import { type Static, Type } from "@sinclair/typebox";
import { AddressBudget } from "../../../limits/address_budget.ts";
import { holdUntil } from "../../../server/access/auth/authenticator.ts";
import type { SocketTable } from "../../../server/runtime/socket_table.ts";
import { clientAddressOf, findSession, waitCharged } from "../authentication.ts";
import { respond } from "../responses.ts";
import { Elysia } from "elysia";
import { model, parseIntegers, problems, responseSchema } from "../schemas.ts";
import type { Monitoring } from "../../../server/listeners/api_contract.ts";

export const restartCheckSchema = model("RestartCheck", {
  safe: Type.Boolean(),
  reasons: Type.Array(Type.String(), { description: "Why the restart should wait." }),
  warnings: Type.Array(Type.String(), {
    description: "What a restart interrupts even in a healthy cluster.",
  }),
});
export type RestartCheck = Static<typeof restartCheckSchema>;

const restartPollMs = 500;
/** A wait ends after this many polls in a row without a DNS name, as in an uninstall (ADR 147). */
const detachedPollsMax = 20;
/**
 * Machines that wait for the same repair become safe together, but only one of them may stop. So after
 * this many unsafe polls, the check must pass for as many per rank, which outlasts a usual shutdown.
 */
const staggerPolls = 20;
/** The route needs no login, so beyond this the address with the most gets the current result. */
const restartWaitersMax = 64;

const statusSchema = model("ProbeStatus", { status: Type.String() });
const notReadySchema = model("UnreadyStatus", {
  status: Type.String(),
  reasons: Type.Array(Type.String()),
});

export function monitoringRoutes(
  monitoring: Monitoring,
  logins: AddressBudget,
  sockets: Pick<SocketTable, "identify">,
) {
  const restartWaiters = new AddressBudget(restartWaitersMax);
  /** Concurrent scrapes share it. */
  let rendering: Promise<Uint8Array<ArrayBuffer>> | null = null;
  let isDetached = false;
  /** Waiters share it and do not await it, because a lookup can take longer than the login deadline. */
  let detachedCheck: Promise<void> | null = null;
  return new Elysia({ normalize: false, tags: ["Monitoring"] })
    .get("/healthz", () => ({ status: "alive" }), {
      detail: {
        operationId: "checkLiveness",
        summary: "Liveness probe",
        description:
          "Succeeds as long as the process responds, even if the cluster is unavailable. It needs no login.",
      },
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
        detail: {
          operationId: "checkReadiness",
          summary: "Readiness probe",
          description:
            "A load balancer should send requests to the node only while this succeeds. It needs no login.",
        },
        response: {
          200: responseSchema(
            statusSchema,
            "The node serves requests, can reach the controller, and has reached its peers and caught up since it started. So have the other nodes of its machine.",
          ),
          503: responseSchema(notReadySchema, "The node is not ready."),
        },
      },
    )
    .get(
      "/restartz",
      async ({ query, request, server, status }) => {
        const deadline = performance.now() + 1000 * (query.waitSeconds ?? 0);
        const address = clientAddressOf(request, server);
        const slot = { budget: restartWaiters, address, amount: 1 };
        const polls = { unsafe: 0, safeInRow: 0, detachedInRow: 0 };
        for (;;) {
          const check = await waitCharged(logins, request, server, monitoring.checkRestart());
          const result = check.safe ? check : status(503, check);
          polls.unsafe += Number(!check.safe);
          polls.safeInRow = check.safe ? polls.safeInRow + 1 : 0;
          const rank = polls.unsafe < staggerPolls ? 0 : monitoring.machineRank();
          if (polls.safeInRow > rank * staggerPolls) return result;
          if (request.signal.aborted || performance.now() >= deadline) return result;
          detachedCheck ??= monitoring.isDetached().then((value) => {
            isDetached = value;
            detachedCheck = null;
          });
          polls.detachedInRow = isDetached ? polls.detachedInRow + 1 : 0;
          if (polls.detachedInRow > detachedPollsMax) return result;
          server?.timeout(request, 0);
          // Restarts the deadline of a connection without a login.
          sockets.identify(server?.port ?? 0, server?.requestIP(request) ?? null, null);
          if ((await holdUntil(Bun.sleep(restartPollMs), slot)) === null) return result;
        }
      },
      {
        detail: {
          operationId: "checkRestart",
          summary: "Check whether this node is safe to stop",
          description: "Covers all nodes of the machine. For a Kubernetes preStop hook.",
        },
        transform: parseIntegers("waitSeconds"),
        query: Type.Object(
          {
            waitSeconds: Type.Optional(
              Type.Integer({
                minimum: 0,
                maximum: 86_400,
                description:
                  "How long to wait for it to become safe (default 0). The wait also ends after 10 s without a DNS record for server.advertised_peer_host.",
              }),
            ),
          },
          { additionalProperties: true },
        ),
        response: {
          200: responseSchema(restartCheckSchema, "The node is safe to stop."),
          422: problems()[422],
          503: responseSchema(restartCheckSchema, "Stopping it would break a quorum."),
        },
      },
    )
    .get(
      "/metrics",
      async ({ request, server }) => {
        const init = { headers: { "content-type": "text/plain; version=0.0.4; charset=utf-8" } };
        rendering ??= monitoring
          .metrics()
          .then((each) => Buffer.from(each))
          .finally(() => (rendering = null));
        const text = await waitCharged(logins, request, server, rendering);
        const session = findSession(request);
        session?.checkAccess();
        return session === undefined ? new Response(text, init) : respond(session, text, init);
      },
      {
        detail: {
          operationId: "getMetrics",
          summary: "Prometheus metrics",
          description:
            "Returns the metrics of all nodes on this machine, for Prometheus to scrape.",
        },
        response: { 200: responseSchema(Type.String(), "Text exposition format.", ["text/plain"]) },
      },
    );
}
