// The addresses and the node.toml of each node that `pyralog init` sets up.

import { join } from "node:path";
import { formatAddress, isLoopback } from "../../base/address.ts";

export interface PlannedNode {
  readonly id: number;
  readonly host: string;
  readonly directory: string;
  readonly ports: Readonly<Record<"kafka" | "http" | "peer", number>>;
}

/** Nodes that share a host get different ports. */
export function planNodes(directory: string, hosts: readonly string[]): readonly PlannedNode[] {
  return hosts.map((host, i) => {
    const earlier = hosts.slice(0, i).filter((each) => each === host).length;
    const ports = { kafka: 9092 + earlier, http: 8080 + earlier, peer: 7070 + 10 * earlier };
    return { id: i + 1, host, directory: join(directory, `node-${i + 1}`), ports };
  });
}

export function addressOf(
  { host, ports }: PlannedNode,
  listener: keyof PlannedNode["ports"],
): string {
  return formatAddress({ host, port: ports[listener] });
}

/** Even a single node gets a peer listener, so that more nodes can join it. */
export function nodeConfig(
  node: PlannedNode,
  nodes: readonly PlannedNode[],
  isSecure: boolean,
): string {
  const path = (name: string): string => JSON.stringify(join(node.directory, name));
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
data_dir = ${path("data")}
${nodes.length === 2 ? "\n[replication]\nreplication_factor = 2\n" : ""}
[cluster]
bootstrap_servers = [${servers.map((each) => `"${addressOf(each, "peer")}"`).join(", ")}]
`;
  if (!isSecure) return common;
  return `${common}secret_file = ${path("secret")}

[security]
authentication = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"]
super_users = ["User:admin"]
# Creates the user "admin" if it does not exist. After the first start you can remove both this line
# and the file.
bootstrap_password_file = ${path("admin.password")}

[security.tls]
cert = ${path("tls.crt")}
key = ${path("tls.key")}
peer_ca = ${path("ca.crt")}
`;
}
