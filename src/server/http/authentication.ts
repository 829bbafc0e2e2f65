// Basic (RFC 7617) and Bearer (RFC 6750) authentication for the HTTP, gRPC and metrics listeners.

import { Elysia } from "elysia";
import { unmapAddress } from "../../base/address.ts";
import { loginFailureDelayMs } from "../../base/limits.ts";
import { anonymousIdentity, type Identity, type Login } from "../auth/identity.ts";
import type { SaslOptions } from "../auth/sasl_session.ts";
import { Problem } from "../gateway/problems.ts";

/** Probes and static content. */
const publicPaths = new Set([
  "/",
  "/healthz",
  "/readyz",
  "/restartz",
  "/docs",
  "/openapi.json",
  "/console",
]);
const publicPrefixes = ["/docs/", "/problems/", "/console/"];

function isPublicPath(path: string): boolean {
  return publicPaths.has(path) || publicPrefixes.some((prefix) => path.startsWith(prefix));
}

/** Null marks a request for a public path on a listener that authenticates. */
const identities = new WeakMap<Request, Identity | null>();

/** Throws if the request was admitted as public, in case the router read its path differently. */
export function identityOf(request: Request): Identity {
  const identity = identities.get(request);
  if (identity !== null) return identity ?? anonymousIdentity;
  throw new Problem("not-found", "no route matches this path. See /docs for the API reference.");
}

/**
 * A plugin that authenticates every request before it is routed or its body is read. `respond` formats
 * a rejection.
 */
export function authentication(
  options: SaslOptions | null,
  respond = (problem: Problem, path: string): Response => problem.response(path),
  isPublic = isPublicPath,
) {
  const plugin = new Elysia();
  if (options === null) return plugin;
  return plugin.onRequest(async ({ request, server }) => {
    const path = URL.parse(request.url, "http://localhost")?.pathname ?? "";
    if (isPublic(path)) return void identities.set(request, null);
    const address = server?.requestIP(request)?.address ?? "";
    const result = await authenticate(options, request.headers, address);
    return result instanceof Problem ? respond(result, path) : void identities.set(request, result);
  });
}

/** Any password mechanism of the listener enables Basic, and OAUTHBEARER enables Bearer. */
export async function authenticate(
  { authenticator, mechanisms }: SaslOptions,
  headers: Headers,
  address: string,
): Promise<Identity | Problem> {
  const schemes = [
    ...new Set(mechanisms.map((each) => (each === "OAUTHBEARER" ? "Bearer" : "Basic"))),
  ];
  const [name = "", value = ""] = (headers.get("authorization") ?? "").split(" ", 2);
  const mechanism = schemes.find((each) => each.toLowerCase() === name.toLowerCase());
  if (mechanism === undefined) return challenge("authentication is required", schemes, headers);
  const attempt = { clientAddress: unmapAddress(address), mechanism, user: "" };
  let login: Login;
  if (mechanism === "Bearer") {
    login = await authenticator.checkToken(attempt, value);
  } else {
    const text = Buffer.from(value, "base64").toString();
    const colon = text.indexOf(":");
    // Without a colon the text may be a password, which must not be logged as a user name.
    const user = text.slice(0, Math.max(colon, 0));
    login = await authenticator.checkPassword({ ...attempt, user }, text.slice(colon + 1));
  }
  if (login.kind === "accepted") return login.identity;
  await Bun.sleep(loginFailureDelayMs);
  if (login.kind === "rejected") return challenge(login.reason, schemes, headers);
  const slug = login.kind === "throttled" ? "login-throttled" : "busy";
  return new Problem(slug, `${login.reason}. Retry after a short delay.`, { retryable: true });
}

function challenge(reason: string, schemes: readonly string[], headers: Headers): Problem {
  const detail = `${reason}. Send valid ${schemes.join(" or ")} credentials in the Authorization header.`;
  // A script shows its own login form, and the header would make the browser open a second one.
  if (headers.has("x-requested-with")) return new Problem("unauthenticated", detail);
  const offered = schemes.map((scheme) => `${scheme} realm="pyralog"`).join(", ");
  return new Problem("unauthenticated", detail, {}, { "www-authenticate": offered });
}
