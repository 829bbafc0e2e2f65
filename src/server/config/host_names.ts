// The names under which an HTTP listener may be addressed. A listener without TLS and logins has no other
// defense against a web page whose DNS name leads to it (ADR 155).

import { hostname } from "node:os";
import { isLoopback, parseAddress } from "../../base/address.ts";
import type { Config } from "./config.ts";
import type { ListenerConfig } from "./listeners.ts";

export interface HostRule {
  /** In lowercase, accepted besides `localhost` and IP addresses. `*` matches any prefix. */
  readonly names: readonly string[];
  /** Beyond loopback, a name without a dot is accepted too, and a health probe may use any name. */
  readonly isLoopback: boolean;
}

/** Returns null if the listener accepts any name. */
export function hostRuleOf(
  { server, cluster, clientListeners }: Config,
  { address, tls, mechanisms }: ListenerConfig,
): HostRule | null {
  const hostOf = (each: string | null) => (each === null ? [] : parseAddress(each).host);
  const names = [
    ...server.allowed_hosts,
    ...clientListeners.flatMap(({ advertised }) => hostOf(advertised)),
  ];
  const isLocal = isLoopback(parseAddress(address).host);
  if (!isLocal) {
    if (tls !== "off" || mechanisms.length > 0) return null;
    // A node without `advertised_addr` advertises one of these.
    const own = [address, server.bind_addr, server.peer_addr, ...cluster.bootstrap_servers];
    names.push(hostname(), ...own.flatMap(hostOf));
    if (server.advertised_peer_host !== null) names.push(server.advertised_peer_host);
  }
  return { names: names.map((name) => name.toLowerCase()), isLoopback: isLocal };
}
