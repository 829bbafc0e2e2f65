// The base of every route plugin that talks to the broker.

import { type DocumentDecoration, Elysia } from "elysia";
import type { Gateway } from "../../gateway/gateway.ts";
import { Session } from "../../gateway/session.ts";
import { checkRoute } from "./route_rules.ts";
import { identityOf } from "./authentication.ts";

/**
 * Gives each handler the caller's `session`, and `disableTimeout` for long polls and streams. `detail`
 * holds the OpenAPI fields common to the group. `ruleNameOf` maps a route to its path in route_rules.ts.
 */
export function routeGroup(
  gateway: Gateway,
  detail: DocumentDecoration,
  ruleNameOf = (route: string): string => route,
) {
  return new Elysia({ detail })
    .derive(({ request, server }) => ({
      session: sessionOf(gateway, request, server?.requestIP(request)?.address ?? "").continueTrace(
        request,
      ),
      disableTimeout: (): void => server?.timeout(request, 0),
    }))
    .onTransform(({ session, request, route, params }) =>
      checkRoute(session, request.method, ruleNameOf(route), params),
    );
}

/** For the monitoring routes, whose probes are public and have no session. */
export function metricsGuard(gateway: Gateway) {
  return new Elysia().onTransform(({ request, server, route }) => {
    if (route !== "/metrics") return;
    checkRoute(
      sessionOf(gateway, request, server?.requestIP(request)?.address ?? ""),
      request.method,
      route,
    );
  });
}

export function sessionOf(gateway: Gateway, request: Request, clientAddress: string): Session {
  const identity = identityOf(request);
  return new Session(gateway, { principal: identity.principal, clientAddress }, identity);
}
