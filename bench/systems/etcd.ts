// etcd as a peer, from Debian: what a Raft of its own makes of a leader that dies. It speaks HTTP/JSON
// beside gRPC, so a case that has it brings a load for it.

import { join } from "node:path";
import { scratchDir } from "../../test/harness/child.ts";
import { needTool, run } from "../../test/harness/tools.ts";
import type { Prepared, Seat } from "./system.ts";

function versionOf(server: string): string {
  const said = Bun.spawnSync([server, "--version"]).stdout.toString();
  return /etcd Version: (\S+)/.exec(said)?.[1] ?? "unknown";
}

/** Its defaults: heartbeat 100 ms, election after 1,000 ms; every write is synced at a majority. */
export function prepare(seat: Seat): Prepared {
  const server = needTool("etcd", "etcd-server");
  const folder = scratchDir("etcd");
  const dataDir = join(folder, "log");
  run(["mkdir", "-m", "700", dataDir], folder);
  const { id, peerPorts } = seat;
  const client = `http://127.0.0.1:${seat.port}`;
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
    copies: seat.copies,
    dataDir,
    command: [server, ...Object.entries(flags).map(([name, value]) => `--${name}=${value}`)],
    folder,
    address: client.slice("http://".length),
    ready: isHealthy,
  };
}

async function isHealthy(address: string): Promise<true | undefined> {
  try {
    const answer = await fetch(`http://${address}/health`);
    return (await answer.text()).includes('"true"') ? true : undefined;
  } catch {
    return undefined; // not listening yet: the caller has a deadline
  }
}
