// Runs Pyralog for benchmarks: dist/pyralog if it exists, otherwise the sources.

import { existsSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { scratchDir } from "../../test/harness/process/child.ts";
import { root } from "../../test/harness/tools/tools.ts";
import {
  type Durability,
  hostOf,
  type System,
  type LaunchConfig,
  type NodeConfig,
  startServer,
} from "./system.ts";

export interface PyralogOptions {
  /** Where to create its folder. Defaults to the temporary directory. */
  readonly parent?: string | undefined;
  /** Path of another Pyralog build to run instead of this checkout. */
  readonly executable?: string | undefined;
  /** Default: fsync, as in the node itself. */
  readonly durability?: Durability;
  /** 0 lets the node pick a port. */
  readonly port?: number;
  /** Further `section.key=value` settings. */
  readonly settings?: readonly string[];
  /** Omit for a single node. */
  readonly node?: NodeConfig;
}

let hasWarnedStale = false;

/** The executable from `bun run build` if it exists, or else the source entry point. */
function nodeCommand(): { readonly command: readonly string[]; readonly version: string } {
  const executable = join(root, "dist/pyralog");
  const main = join(root, "src/main.ts");
  if (existsSync(executable)) {
    if (!hasWarnedStale && newestMillis(join(root, "src")) > statSync(executable).mtimeMs) {
      hasWarnedStale = true;
      console.error("dist/pyralog is older than src/; rebuild it with `bun run build`");
    }
    return { command: [executable], version: "dist/pyralog" };
  }
  if (!existsSync(main))
    throw new Error(`there is no node to start: neither ${executable} nor ${main}`);
  return { command: [process.execPath, main], version: "src/main.ts" };
}

function newestMillis(folder: string): number {
  return readdirSync(folder, { recursive: true, encoding: "utf8" })
    .filter((name) => name.endsWith(".ts"))
    .reduce((newest, name) => Math.max(newest, statSync(join(folder, name)).mtimeMs), 0);
}

/** A node that listens beyond loopback needs these. */
const networkSettings = [
  "cluster.secret=a secret for nodes in network namespaces",
  "security.insecure_listeners=kafka,peer",
];

function clusterSettings(node: NodeConfig): readonly string[] {
  const peers = node.peerPorts.map((port, index) => `${hostOf(node, index + 1)}:${port}`);
  return [
    `server.node_id=${node.id}`,
    `server.peer_addr=${peers[node.id - 1]}`,
    `server.replication_addr=${hostOf(node)}:0`,
    `cluster.bootstrap_servers=${peers.join(",")}`,
    ...(node.hosts === undefined ? [] : networkSettings),
  ];
}

export function prepare(options: PyralogOptions = {}): LaunchConfig {
  const { executable } = options;
  const { command, version } =
    executable === undefined ? nodeCommand() : { command: [executable], version: executable };
  const folder = scratchDir("node", options.parent);
  const dataDir = join(folder, "log");
  const port = options.port ?? 0;
  const durability = options.durability ?? "fsync";
  const { node } = options;
  const settings = [
    `server.bind_addr=${hostOf(node)}:${port}`,
    "server.http_addr=off",
    `server.data_dir=${dataDir}`,
    `replication.durability=${durability}`,
    ...(node === undefined ? [] : clusterSettings(node)),
    ...(options.settings ?? []),
  ];
  return {
    name: "pyralog",
    version,
    config: [`durability=${durability}`, ...(options.settings ?? [])].join(" "),
    topicConfigs: {},
    replicationFactor: node?.replicationFactor ?? 1,
    dataDir,
    command: [...command, ...settings.flatMap((setting) => ["--set", setting])],
    folder,
    address: port === 0 ? undefined : `${hostOf(node)}:${port}`,
    addressIn: /Kafka\s+(\S+:\d+)/,
  };
}

export function start(options: PyralogOptions = {}): Promise<System> {
  return startServer(prepare(options), 30_000);
}
