// The HTTP address that a node gives its clients (ADR 326).

import { isWildcard, parseAddress } from "../../base/address.ts";
import type { HttpEndpoint } from "../../contracts/host/node_contract.ts";
import type { Config } from "./config.ts";

/** `boundPort` replaces a configured port of 0. Null if the node serves no HTTP, or its port is not yet known. */
export function httpEndpointOf(
  { server, clientListeners }: Config,
  boundPort?: number,
): HttpEndpoint | null {
  const listener = clientListeners.find(({ name }) => name === "http");
  if (listener === undefined) return null;
  const scheme = listener.tls === "off" ? "http" : "https";
  if (listener.advertised !== null) return { scheme, ...parseAddress(listener.advertised) };
  const { host, port: configured } = parseAddress(listener.address);
  const port = boundPort ?? configured;
  const hasKafkaHost = isWildcard(host) || host === parseAddress(server.bind_addr).host;
  return port === 0 ? null : { scheme, host: hasKafkaHost ? null : host, port };
}
