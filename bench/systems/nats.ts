// Runs NATS with JetStream, as a reference for a replicated log that takes one record per request.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { freePort, scratchDir } from "../../test/harness/process/child.ts";
import { cached, needTool, run } from "../../test/harness/tools/tools.ts";
import type { LaunchConfig, NodeConfig } from "./system.ts";

const version = "2.15.4";

function needServer(): string {
  return cached(`nats-server-${version}`, (scratch) => {
    const install = ["install", `github.com/nats-io/nats-server/v2@v${version}`];
    run(["env", `GOBIN=${scratch}`, needTool("go", "golang-go"), ...install], scratch);
    return join(scratch, "nats-server");
  });
}

/**
 * By default, JetStream acknowledges from the page cache and syncs every two minutes. With `syncs`, it
 * syncs every write. The server of node N is named `nN`.
 */
export function prepare(node: NodeConfig, syncs: boolean): LaunchConfig {
  const folder = scratchDir("nats");
  const dataDir = join(folder, "log");
  const address = `127.0.0.1:${node.port}`;
  const monitor = `127.0.0.1:${freePort()}`;
  const peers = node.peerPorts.map((port) => `127.0.0.1:${port}`);
  const routes = peers.map((peer) => `nats://${peer}`);
  const config = join(folder, "nats.conf");
  const settings = {
    server_name: `n${node.id}`,
    listen: address,
    http: monitor,
    jetstream: { store_dir: dataDir, ...(syncs && { sync_interval: "always" }) },
    ...(peers.length > 1 && { cluster: { name: "bench", listen: peers[node.id - 1], routes } }),
  };
  writeFileSync(config, JSON.stringify(settings));
  return {
    name: syncs ? "nats-fsync" : "nats",
    version,
    config: syncs ? "sync_interval: always" : "defaults (page cache)",
    topicConfigs: {},
    replicationFactor: node.replicationFactor,
    dataDir,
    command: [needServer(), "--config", config],
    folder,
    address,
    ready: () => isHealthy(monitor),
  };
}

/** In a cluster, this also waits for JetStream's metadata leader. */
async function isHealthy(monitor: string): Promise<true | undefined> {
  try {
    return (await fetch(`http://${monitor}/healthz`)).ok ? true : undefined;
  } catch {
    return undefined; // not listening yet: the caller has a deadline
  }
}
