// The base of every route plugin that talks to the broker.

import { type Context, type DocumentDecoration, Elysia, ElysiaCustomStatusResponse } from "elysia";
import type { Gateway } from "../../gateway/gateway.ts";
import { checkRoute } from "./route_rules.ts";
import { findSession, sessionOf } from "./authentication.ts";
import { respond } from "./responses.ts";

/**
 * Gives each handler the caller's `session`, and `disableTimeout` for long polls and streams. `detail`
 * holds the OpenAPI fields common to the group. `ruleNameOf` maps a route to its path in route_rules.ts.
 */
export function routeGroup(
  gateway: Gateway,
  detail: DocumentDecoration,
  ruleNameOf = (route: string): string => route,
) {
  return (
    new Elysia({ detail })
      .derive(({ request, server }) => ({
        session: sessionOf(gateway, request, server),
        disableTimeout: (): void => server?.timeout(request, 0),
      }))
      .mapResponse(({ request, responseValue, set }) => serialize(request, responseValue, set))
      .onTransform(({ session, request, route, params }) =>
        checkRoute(session, request.method, ruleNameOf(route), params),
      )
      // The body may arrive long after the login, and some routes write as the node itself.
      .onBeforeHandle(({ session }) => session.checkLogin())
  );
}

/** Leaves everything but a string or a plain JSON value to Elysia. */
function serialize(request: Request, result: unknown, set: Context["set"]): Response | undefined {
  const session = findSession(request);
  const hasStatus = result instanceof ElysiaCustomStatusResponse;
  const status = hasStatus ? Number(result.code) : 200;
  const value: unknown = hasStatus ? result.response : result;
  const isJson = Array.isArray(value) || value?.constructor === Object;
  if (session === undefined || (!isJson && typeof result !== "string")) return undefined;
  const type = String(set.headers["content-type"] ?? "application/json");
  const body = typeof value === "string" ? value : JSON.stringify(value);
  return respond(session, body, { status, headers: { "content-type": type } });
}

/** For the monitoring routes, whose probes are public and have no session. */
export function metricsGuard(gateway: Gateway, isRestricted = true) {
  return new Elysia().onTransform(({ request, server, route }) => {
    if (route !== "/metrics") return;
    const session = sessionOf(gateway, request, server);
    if (isRestricted) checkRoute(session, request.method, route);
  });
}
