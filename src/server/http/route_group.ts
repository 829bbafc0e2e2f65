// The base of every route plugin that talks to the broker.

import { type DocumentDecoration, Elysia } from "elysia";
import type { Gateway } from "../gateway/gateway.ts";
import { Session } from "../gateway/session.ts";
import { checkRoute } from "./route_rules.ts";

/**
 * Gives each handler the caller's `session`, and `disableTimeout` for long polls and streams. `detail`
 * holds the OpenAPI fields common to the group.
 */
export function routeGroup(gateway: Gateway, detail: DocumentDecoration) {
  return new Elysia({ detail })
    .derive(({ request, server }) => ({
      session: new Session(gateway, server?.requestIP(request)?.address ?? ""),
      disableTimeout: (): void => server?.timeout(request, 0),
    }))
    .onTransform(({ session, request, route, params }) =>
      checkRoute(session, request.method, route, params),
    );
}
