// The two forms of `cluster.bootstrap_servers` (ADR 154). Without `server.peer_addr`, it lists Kafka
// addresses, and each node's peer ports follow from its Kafka port. With it, it lists peer addresses.

import { isIP } from "node:net";
import { hostname } from "node:os";
import {
  type Address,
  formatAddress,
  isLoopback,
  isWildcard,
  parseAddress,
} from "../../base/address.ts";
import { isLocal } from "../runtime/local_address.ts";
import type { Sections } from "./config_keys.ts";
import type { ListenerConfig } from "./listeners.ts";

/** Far enough apart for consecutive Kafka ports, and for the ports of `server.nodes`. */
const portOffsets = { peer: 1000, replication: 2000 };
const kafkaPortMax = 65_535 - portOffsets.replication;

/** `written` are the settings before `withPeerAddresses`, here and below. */
function listsKafkaAddresses({ server, cluster }: Sections): boolean {
  return server.peer_addr === null && cluster.bootstrap_servers.length > 0;
}

function shift(address: string, offset: number): string {
  const { host, port } = parseAddress(address);
  return formatAddress({ host, port: port + offset });
}

/** Returns the peer address that an entry of the list stands for. */
export function peerAddressOf(written: Sections, entry: string): Address {
  return parseAddress(listsKafkaAddresses(written) ? shift(entry, portOffsets.peer) : entry);
}

/** If the list has Kafka addresses, fills in the node's peer addresses and what it advertises. */
export function withPeerAddresses(written: Sections): Sections {
  if (!listsKafkaAddresses(written)) return written;
  const { server, cluster } = written;
  const bound = parseAddress(server.bind_addr);
  const own = isWildcard(bound.host) ? findOwnEntry(cluster.bootstrap_servers, bound.port) : null;
  return {
    ...written,
    server: {
      ...server,
      peer_addr: shift(server.bind_addr, portOffsets.peer),
      replication_addr: server.replication_addr ?? shift(server.bind_addr, portOffsets.replication),
      advertised_addr: server.advertised_addr ?? (own && formatAddress(own)),
      advertised_peer_host: server.advertised_peer_host ?? own?.host ?? null,
    },
  };
}

/** A reload must neither wait for DNS nor change what the node advertises. */
const localHosts = new Map<string, boolean>();

function isLocalCached(host: string): boolean {
  const result = localHosts.get(host) ?? isLocal(host);
  localHosts.set(host, result);
  return result;
}

/**
 * Returns the one entry that is named like this machine, or else the one that resolves to it. The name
 * comes first, because a new pod may have no DNS record yet, or another pod's old IP address.
 */
function findOwnEntry(entries: readonly string[], port: number): Address | null {
  const candidates = entries.map(parseAddress).filter((each) => each.port === port);
  const only = (isOwn: (host: string) => boolean): Address | null => {
    const [first = null, second] = candidates.filter(({ host }) => isOwn(host));
    return second === undefined ? first : null;
  };
  return (
    only((host) => host.split(".")[0] === hostname().split(".")[0]) ??
    // A single name may be that of a Service, which resolves to every node.
    only((host) => (entries.length > 1 || isIP(host) !== 0) && isLocalCached(host))
  );
}

/** Reports a list that would leave the node waiting for peers at the wrong ports. */
export function validateBootstrapServers(
  written: Sections,
  listeners: readonly ListenerConfig[],
  reject: (problem: string) => void,
  warn: (line: string) => void,
): void {
  const { server, cluster } = written;
  if (cluster.bootstrap_servers.length === 0) return;
  const kafka = listeners.filter(({ protocol }) => protocol === "kafka");
  const random = kafka.filter((each) => parseAddress(each.advertised ?? each.address).port === 0);
  for (const { setting, address } of random)
    reject(
      `${setting} = "${address}" picks a random port, but a cluster member must advertise a fixed one; specify a port`,
    );
  const own = kafka.flatMap(({ address, advertised }) => [address, advertised ?? address]);
  if (server.peer_addr !== null)
    validatePeerList(cluster.bootstrap_servers, server.peer_addr, own, reject, warn);
  else if (random.length === 0)
    validateKafkaList(cluster.bootstrap_servers, server.bind_addr, own, reject, warn);
}

function portOf(address: string): number {
  return parseAddress(address).port;
}

function isOnLoopback(address: string): boolean {
  return isLoopback(parseAddress(address).host);
}

/** `own` are the bound and advertised addresses of this node's Kafka listeners. */
function validatePeerList(
  entries: readonly string[],
  peerAddress: string,
  own: readonly string[],
  reject: (problem: string) => void,
  warn: (line: string) => void,
): void {
  const peerPort = portOf(peerAddress);
  const suspects = entries.filter(
    (entry) => portOf(entry) !== peerPort && own.map(portOf).includes(portOf(entry)),
  );
  const [first] = suspects;
  if (first === undefined) return;
  const example = formatAddress({ ...parseAddress(first), port: peerPort });
  // Another machine may use this node's Kafka port as its peer port.
  const isCertain =
    suspects.some((entry) => own.includes(entry)) || !entries.map(portOf).includes(peerPort);
  (isCertain ? reject : warn)(
    `cluster.bootstrap_servers lists ${suspects.join(", ")}, but ${portOf(first)} is a Kafka port. Because server.peer_addr is set, the list must have peer addresses, such as "${example}". Change the list, or remove server.peer_addr on all nodes`,
  );
}

function validateKafkaList(
  entries: readonly string[],
  bindAddress: string,
  own: readonly string[],
  reject: (problem: string) => void,
  warn: (line: string) => void,
): void {
  const port = portOf(bindAddress);
  const unusable = [bindAddress, ...entries].find(
    (address) => portOf(address) === 0 || portOf(address) > kafkaPortMax,
  );
  if (unusable !== undefined)
    return reject(
      `the peer ports cannot follow from ${unusable}, because they are ${portOffsets.peer} and ${portOffsets.replication} above the Kafka port; use a port from 1 to ${kafkaPortMax}, or set server.peer_addr and list peer addresses in cluster.bootstrap_servers`,
    );
  const rule = `Without server.peer_addr, the list must have each node's host with the port of its server.bind_addr, which is ${port} here. To list peer addresses instead, set server.peer_addr on all nodes`;
  const other = entries.find((entry) => own.includes(entry) && portOf(entry) !== port);
  if (other !== undefined)
    reject(`cluster.bootstrap_servers lists this node as ${other}, at another port. ${rule}`);
  // A node that joins later need not list itself.
  else if (!entries.map(portOf).includes(port))
    warn(
      `cluster.bootstrap_servers has no entry with this node's Kafka port, which is fine only if it joins a running cluster. ${rule}`,
    );
  // Only a warning, because a name may resolve to loopback, or a proxy may forward to it.
  else if (isOnLoopback(bindAddress) && !entries.some(isOnLoopback))
    warn(
      `server.bind_addr = "${bindAddress}" accepts local connections only, so nodes on other machines cannot reach this one; set it to "0.0.0.0:${port}", or to this node's address in cluster.bootstrap_servers`,
    );
}
