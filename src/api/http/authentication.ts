// Requires a login for every path of the HTTP and metrics listeners, except the public ones.

import type { SocketAddress } from "bun";
import { Elysia } from "elysia";
import { unmapAddress } from "../../base/address.ts";
import type { AddressBudget } from "../../limits/address_budget.ts";
import { gatewayRequestBytes } from "../../limits/limits.ts";
import { ownerOf } from "../../limits/memory_plan.ts";
import { holdUntil } from "../../server/access/auth/authenticator.ts";
import { anonymousIdentity, type Identity } from "../../server/access/auth/identity.ts";
import type { SaslOptions } from "../../server/access/auth/sasl_session.ts";
import type { ClientSocket } from "../../server/runtime/socket_table.ts";
import { bufferedBytesOf } from "../gateway/bodies.ts";
import { authenticate, identifyNow } from "../gateway/login.ts";
import type { Gateway } from "../gateway/gateway.ts";
import { Session } from "../gateway/session.ts";
import { busy, Problem } from "../gateway/problems.ts";
import { linkPaths } from "./link_path.ts";

/** Probes, static content, and the routes that check a link instead. */
const publicPaths = new Set([
  "/",
  "/healthz",
  "/readyz",
  "/restartz",
  "/docs",
  "/openapi.json",
  "/console",
  ...linkPaths,
]);
const publicPrefixes = ["/docs/", "/problems/", "/console/"];

function isPublicPath(path: string): boolean {
  return publicPaths.has(path) || publicPrefixes.some((prefix) => path.startsWith(prefix));
}

const headerOverheadChars = 16;

/** The URL and the headers, as Bun holds them and as strings. */
function headBytesOf({ url, headers }: Request): number {
  let chars = url.length;
  const all = headers.toJSON();
  for (const name in all) chars += name.length + String(all[name]).length + headerOverheadChars;
  return 2 * chars;
}

/** What the listener knows of a request. */
class Exchange {
  /** The first result, because a connection has no peer once its client has reset it. */
  peer: SocketAddress | null | undefined;
  socket: ClientSocket | null = null;
  /** Null marks a request for a public path on a listener that authenticates. */
  identity: Identity | null = anonymousIdentity;
  session: Session | undefined;
}

const exchangeKey = Symbol("exchange");

/** It is a property of the request, because a WeakMap is slow for keys that all die young. */
export function exchangeOf(request: Request & { [exchangeKey]?: Exchange }): Exchange {
  return (request[exchangeKey] ??= new Exchange());
}

export function peerOf(request: Request, server: Elysia["server"]): Exchange["peer"] {
  return (exchangeOf(request).peer ??= server?.requestIP(request));
}

export function clientAddressOf(request: Request, server: Elysia["server"]): string {
  return unmapAddress(peerOf(request, server)?.address ?? "");
}

/** Charges a request without a charged session to its address while it waits. Throws `busy` if evicted. */
export async function waitCharged<T>(
  logins: AddressBudget,
  request: Request,
  server: Elysia["server"],
  event: Promise<T>,
): Promise<T> {
  const address = clientAddressOf(request, server);
  const amount = gatewayRequestBytes + headBytesOf(request) + bufferedBytesOf(request);
  const result = await holdUntil(event, { budget: logins, address, amount });
  if (result === null) throw busy();
  return result;
}

/** Creates the request's session on first use. */
export function sessionOf(gateway: Gateway, request: Request, server: Elysia["server"]): Session {
  const exchange = exchangeOf(request);
  if (exchange.session !== undefined) return exchange.session;
  const identity = identityOf(request);
  const caller = { principal: identity.principal, clientAddress: clientAddressOf(request, server) };
  const session = new Session(gateway, caller, identity).continueTrace(request);
  if (exchange.socket !== null) gateway.sockets.logIn(exchange.socket, session);
  session.attach(exchange.socket);
  exchange.session = session;
  session.headBytes = headBytesOf(request);
  return session;
}

/**
 * Moves a new connection to its user before its request waits for a login. A fleet that connects at once would
 * overflow the `logins` pool otherwise. While that pool is nearly empty, this is not worth its cost.
 */
export function identifyEarly(
  { budgets, sockets }: Gateway,
  sasl: SaslOptions,
  socket: ClientSocket,
  request: Request,
): void {
  if (socket.owner !== null || budgets.logins.used < budgets.logins.capacity / 16) return;
  const identity = identifyNow(sasl, request.headers, socket.address);
  if (identity === null) return;
  const owner = ownerOf({ principal: identity.principal, clientAddress: socket.address });
  sockets.logIn(socket, { owner, identity });
}

/** For a route that authenticates its caller itself. Call it before `sessionOf`. */
export function setIdentity(request: Request, identity: Identity): void {
  exchangeOf(request).identity = identity;
}

export function findSession(request: Request): Session | undefined {
  return exchangeOf(request).session;
}

/** Throws if the request was admitted as public, in case the router read its path differently. */
export function identityOf(request: Request): Identity {
  const { identity } = exchangeOf(request);
  if (identity !== null) return identity;
  throw new Problem("not-found", "no route matches this path. See /docs for the API reference.");
}

/**
 * A plugin that authenticates every request before it is routed or its body is read. `respond` formats
 * a rejection.
 */
export function authentication(
  options: SaslOptions | null,
  respond = (problem: Problem, path: string, _request: Request): Response => problem.response(path),
  isPublic = isPublicPath,
) {
  const plugin = new Elysia();
  if (options === null) return plugin;
  return plugin.onRequest(async ({ request, server }) => {
    const path = URL.parse(request.url)?.pathname ?? "";
    if (isPublic(path)) return void (exchangeOf(request).identity = null);
    const address = clientAddressOf(request, server);
    const heldBytes = headBytesOf(request) + bufferedBytesOf(request);
    const result = await authenticate(options, request.headers, address, heldBytes);
    if (result instanceof Problem) return respond(result, path, request);
    return setIdentity(request, result);
  });
}
