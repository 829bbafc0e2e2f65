// The base of every route plugin that talks to the broker.

import { type Context, type DocumentDecoration, Elysia, ElysiaCustomStatusResponse } from "elysia";
import type { Gateway } from "../gateway/gateway.ts";
import { Problem } from "../gateway/problems.ts";
import { decodeSlashes } from "./path_parameters.ts";
import { checkRequest, checkRoute, readsOwnBody } from "./route_rules.ts";
import { findSession, sessionOf } from "./authentication.ts";
import { checkResponseRoom, respond } from "./responses.ts";
import { bufferedBytesOf } from "../gateway/bodies.ts";
import type { Session } from "../gateway/session.ts";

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
      session: sessionOf(gateway, request, server),
      disableTimeout: (): void => server?.timeout(request, 0),
    }))
    .mapResponse(({ request, responseValue, set }) => serialize(request, responseValue, set))
    .onTransform(({ session, request, route, params }) => {
      gateway.recordRoute(route);
      decodeSlashes(request, route, params);
      const path = ruleNameOf(route);
      checkRoute(session, request.method, path, params);
      checkRequest(request, path);
    })
    .onBeforeHandle(async ({ session, request, route }) => {
      // A request with a body is admitted by the code that reads it.
      if (!readsOwnBody(request.method, route) && !request.bodyUsed) {
        const bufferedBytes = bufferedBytesOf(request);
        const unreadBytes = bufferedBytes > 0 && request.body !== null ? bufferedBytes : 0;
        const room = session.admit(request, unreadBytes, unreadBytes);
        if (room !== null) await room;
        const slice = session.nextSlice();
        if (slice !== null) await slice;
      }
      // The body may arrive long after the login, and some routes write as the node itself.
      session.checkLogin();
    });
}

/** Every result of a read passes here, so no handler has to check the access again after a wait. */
function withholdIfRevoked(session: Session, result: unknown): void {
  if (session.reportsChange || (result instanceof Response && !result.ok)) return;
  try {
    session.checkAccess();
  } catch (error) {
    // Canceling fails only if the source has failed.
    if (result instanceof Response) result.body?.cancel().catch(() => {});
    throw error;
  }
}

/** Leaves everything but a string or a plain JSON value to Elysia. */
function serialize(request: Request, result: unknown, set: Context["set"]): Response | undefined {
  const session = findSession(request);
  if (session === undefined) return undefined;
  withholdIfRevoked(session, result);
  const hasStatus = result instanceof ElysiaCustomStatusResponse;
  const status = hasStatus ? Number(result.code) : 200;
  const value: unknown = hasStatus ? result.response : result;
  const isJson = Array.isArray(value) || value?.constructor === Object;
  if (!isJson && typeof result !== "string") return undefined;
  const type = String(set.headers["content-type"] ?? "application/json");
  const body =
    typeof value === "string"
      ? value
      : stringify(value, session.gateway.budgets.responses.capacity);
  if (request.method === "GET") checkResponseRoom(session, body.length);
  return respond(session, body, { status, headers: { "content-type": type } });
}

/** Stops early, because repeated names and escapes can make the text far larger than the value. */
function stringify(value: unknown, charsMax: number): string {
  let chars = 0;
  return JSON.stringify(value, (key, each: unknown) => {
    chars += key.length + (typeof each === "string" ? JSON.stringify(each).length : 1);
    if (chars <= charsMax) return each;
    throw new Problem(
      "body-too-large",
      `the response exceeds ${charsMax} bytes. Request less, or raise server.memory_limit.`,
    );
  });
}

/** For the monitoring routes, whose probes are public and have no session. */
export function metricsGuard(gateway: Gateway, isRestricted = true) {
  return new Elysia().onTransform(({ request, server, route }) => {
    if (route !== "/metrics") return;
    const session = sessionOf(gateway, request, server);
    if (isRestricted) checkRoute(session, request.method, route);
  });
}
