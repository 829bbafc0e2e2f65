// The addresses and the node.toml of each node that `pyralog init` sets up.

import { join } from "node:path";
import { formatAddress, isLoopback } from "../../base/address.ts";
import { formatProfiles, systemConfigDir } from "../profiles.ts";

export interface PlannedNode {
  readonly id: number;
  readonly host: string;
  /** Where `init` writes the node's files. */
  readonly directory: string;
  /** The node has a machine of its own, and its files are written for the systemd unit there. */
  readonly isInstalled: boolean;
  readonly ports: Readonly<Record<"kafka" | "http" | "peer", number>>;
}

/** Nodes that share a host get different ports. */
export function planNodes(directory: string, hosts: readonly string[]): readonly PlannedNode[] {
  return hosts.map((host, i) => {
    const earlier = hosts.slice(0, i).filter((each) => each === host).length;
    const ports = { kafka: 9092 + earlier, http: 8080 + earlier, peer: 7070 + 10 * earlier };
    const isInstalled = !isLoopback(host) && hosts.indexOf(host) === hosts.lastIndexOf(host);
    return { id: i + 1, host, directory: join(directory, `node-${i + 1}`), isInstalled, ports };
  });
}

export function addressOf(
  { host, ports }: PlannedNode,
  listener: keyof PlannedNode["ports"],
): string {
  return formatAddress({ host, port: ports[listener] });
}

/** Where the node reads one of its files. */
function pathOf({ isInstalled, directory }: PlannedNode, name: string): string {
  return isInstalled ? `${systemConfigDir}/${name}` : join(directory, name);
}

/** The profiles.toml with which the CLI logs in on the node's machine. */
export function nodeProfile(node: PlannedNode, nodes: readonly PlannedNode[]): string {
  const ordered = [node, ...nodes.filter((each) => each !== node)];
  const profile = {
    name: "node",
    bootstrap: ordered.map((each) => addressOf(each, "kafka")),
    http: ordered.map((each) => `https://${addressOf(each, "http")}`).join(","),
    tls: true,
    tlsCa: pathOf(node, "ca.crt"),
    username: "admin",
    passwordFile: pathOf(node, "admin.password"),
  };
  return formatProfiles({ current: profile.name, all: [profile] });
}

/** Even a single node gets a peer listener, so that more nodes can join it. */
export function nodeConfig(
  node: PlannedNode,
  nodes: readonly PlannedNode[],
  clusterName: string | null,
  isSecure: boolean,
): string {
  const path = (name: string): string => JSON.stringify(pathOf(node, name));
  const wildcard = node.host.includes(":") ? "::" : "0.0.0.0";
  const bound = isLoopback(node.host) ? node : { ...node, host: wildcard };
  const servers = nodes.length === 1 ? [] : nodes;
  const common = `# Start this node with: pyralog --config ${path("node.toml")}
# "pyralog config init -" lists all settings.

[server]
node_id = ${node.id}
bind_addr = "${addressOf(bound, "kafka")}"
advertised_addr = "${addressOf(node, "kafka")}"
http_addr = "${addressOf(bound, "http")}"
# Peers use this port for metadata and the next port for replication.
peer_addr = "${addressOf(bound, "peer")}"
advertised_peer_host = "${node.host}"
# If you change this once the node has run, move the directory too.
data_dir = ${node.isInstalled ? '"/var/lib/pyralog"' : path("data")}
${nodes.length === 2 ? "\n[replication]\nreplication_factor = 2\n" : ""}
[cluster]
${clusterName === null ? "" : `name = ${JSON.stringify(clusterName)}\n`}bootstrap_servers = [${servers.map((each) => `"${addressOf(each, "peer")}"`).join(", ")}]
`;
  if (!isSecure) return common;
  return `${common}secret_file = ${path("secret")}

[security]
authentication = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"]
super_users = ["User:admin"]
# Creates the user "admin" if it does not exist. After the first start you can remove this line.
${node.isInstalled ? "# The CLI on this machine also reads the file, through profiles.toml." : "# The node then no longer needs the file."}
bootstrap_password_file = ${path("admin.password")}

[security.tls]
cert = ${path("tls.crt")}
key = ${path("tls.key")}
peer_ca = ${path("ca.crt")}
`;
}
