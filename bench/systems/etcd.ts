// Runs Debian's etcd as a reference for Raft throughput.

import { join } from "node:path";
import { scratchDir } from "../../test/harness/process/child.ts";
import { needTool, run } from "../../test/harness/tools/tools.ts";
import type { LaunchConfig, Member, NodeConfig, System } from "./system.ts";

function versionOf(server: string): string {
  const banner = Bun.spawnSync([server, "--version"]).stdout.toString();
  return /etcd Version: (\S+)/.exec(banner)?.[1] ?? "unknown";
}

/** Uses etcd's defaults: 100 ms heartbeat, 1,000 ms election timeout, and a synced majority. */
export function prepare(node: NodeConfig): LaunchConfig {
  const server = needTool("etcd", "etcd-server");
  const folder = scratchDir("etcd");
  const dataDir = join(folder, "log");
  run(["mkdir", "-m", "700", dataDir], folder);
  const { id, peerPorts } = node;
  const client = `http://127.0.0.1:${node.port}`;
  const peers = peerPorts.map((port) => `http://127.0.0.1:${port}`);
  const own = peers[id - 1] ?? "";
  const flags = {
    name: `n${id}`,
    "data-dir": dataDir,
    "listen-client-urls": client,
    "advertise-client-urls": client,
    "listen-peer-urls": own,
    "initial-advertise-peer-urls": own,
    "initial-cluster": peers.map((url, index) => `n${index + 1}=${url}`).join(","),
  };
  return {
    name: "etcd",
    version: versionOf(server),
    config: "defaults",
    topicConfigs: {},
    replicationFactor: node.replicationFactor,
    dataDir,
    command: [server, ...Object.entries(flags).map(([name, value]) => `--${name}=${value}`)],
    folder,
    address: client.slice("http://".length),
    ready: isHealthy,
  };
}

async function isHealthy(address: string): Promise<true | undefined> {
  try {
    const response = await fetch(`http://${address}/health`);
    return (await response.text()).includes('"true"') ? true : undefined;
  } catch {
    return undefined; // not listening yet: the caller has a deadline
  }
}

/** The revision grows by one with each applied write. */
export async function etcdStatus(
  address: string,
): Promise<{ isLeader: boolean; revision: number }> {
  const url = `http://${address}/v3/maintenance/status`;
  const text = await (await fetch(url, { method: "POST", body: "{}" })).text();
  const field = (name: string) => new RegExp(`"${name}":"(\\d+)"`).exec(text)?.[1];
  return { isLeader: field("leader") === field("member_id"), revision: Number(field("revision")) };
}

export async function etcdLeader({ members }: System): Promise<Member> {
  for (const member of members) if ((await etcdStatus(member.address)).isLeader) return member;
  throw new Error("etcd has no leader");
}
