// The ports of `pyralog dev` and `pyralog test-cluster`. They are saved in dev.json, because nodes must
// find their peers at the same ports after a restart.

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { findListener } from "../../platform/platform.ts";
import { CommandError, CommandExit } from "../command_error.ts";
import type { ClusterOptions } from "./cluster_options.ts";

export const host = "127.0.0.1";
/** Consecutive ports to try. */
const portTries = 100;
/** The Kafka and registry ports for containers are this far above a node's Kafka port. */
export const containerPortOffsets = { kafka: 10, registry: 20 };

/** An entry of dev.json. */
export interface NodePorts {
  readonly node: number;
  readonly kafka: number;
  readonly http: number;
  /** 0 in a single-node cluster. */
  readonly peer: number;
}

/** Returns null if the port is in use. */
export function tryListen(port: number): { stop(force: boolean): void } | null {
  try {
    return Bun.listen({ hostname: host, port, socket: { data: () => {} } });
  } catch (error) {
    const code = error instanceof Error && "code" in error ? error.code : null;
    // Windows denies access to the ranges of ports that Hyper-V has reserved.
    if (code === "EADDRINUSE" || code === "EACCES") return null;
    throw error;
  }
}

export async function isFree(port: number): Promise<boolean> {
  if ((await findListener(host, port)) !== null) return false;
  const listener = tryListen(port);
  listener?.stop(true);
  return listener !== null;
}

/** Returns the first port at or above `preferred` that is free and not yet assigned. */
async function findFreePort(preferred: number, taken: Set<number>): Promise<number> {
  for (let port = preferred; port < preferred + portTries; port += 1) {
    if (taken.has(port) || !(await isFree(port))) continue;
    taken.add(port);
    return port;
  }
  const message = `ports ${preferred} to ${preferred + portTries - 1} are all in use`;
  throw new CommandError(CommandExit.failed, message, "stop the processes that use them");
}

/**
 * A single node uses the standard ports, and a larger cluster 19092, 19192 and so on. All are below
 * 32768, from where Linux may give a port to any outgoing connection while the node is stopped.
 */
function defaultPorts(node: number, count: number): NodePorts {
  const first = count === 1 ? 0 : 10_000 + (node - 1) * portTries;
  return { node, kafka: first + 9092, http: first + 8080, peer: count === 1 ? 0 : first + 7070 };
}

export function savePorts(directory: string, ports: readonly NodePorts[]): void {
  writeFileSync(resolve(directory, "dev.json"), `${JSON.stringify(ports, null, 2)}\n`);
}

function loadPorts(directory: string): readonly NodePorts[] {
  const file = join(directory, "dev.json");
  if (!existsSync(file)) return [];
  try {
    return JSON.parse(readFileSync(file, "utf8")) as readonly NodePorts[]; // proof: savePorts writes this file
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    const next = "start over: pyralog dev --fresh";
    throw new CommandError(CommandExit.failed, `${file} is corrupt`, next);
  }
}

/**
 * Returns the ports of the dev cluster in `directory`, and a message for each preferred port that is in
 * use. Client ports may change between runs, but peer ports may not. A null `count` keeps the size of
 * the cluster, or 1 for a new one, and a larger `count` adds nodes.
 */
export async function assignPorts(directory: string, options: ClusterOptions) {
  const saved = loadPorts(directory);
  const { port } = options;
  const count = options.count ?? Math.max(saved.length, 1);
  if (count < saved.length) {
    throw new CommandError(
      CommandExit.usage,
      `${directory} holds a cluster of ${saved.length} nodes, which cannot shrink to ${count}`,
      "omit --nodes, use another --dir, or delete the data with --fresh",
    );
  }
  const taken = new Set(port === null ? [] : Array.from({ length: count }, (_, i) => port + i));
  const notices: string[] = [];
  const assign = async (preferred: number): Promise<number> => {
    const found = await findFreePort(preferred, taken);
    if (found !== preferred) notices.push(`port ${preferred} is in use; using ${found}`);
    return found;
  };
  const ports: NodePorts[] = [];
  for (let node = 1; node <= count; node += 1) {
    const defaults = defaultPorts(node, count);
    const { kafka, http, peer } = saved[node - 1] ?? { ...defaults, peer: 0 };
    if (peer !== 0 && !(await isFree(peer))) {
      const message = `peer port ${peer} of node ${node} is in use`;
      const next = "stop the process that uses it, or use --fresh";
      throw new CommandError(CommandExit.failed, message, next);
    }
    ports.push({
      node,
      kafka: port === null ? await assign(kafka) : port + node - 1,
      http: await assign(http),
      peer: peer !== 0 || defaults.peer === 0 ? peer : await assign(defaults.peer),
    });
  }
  await requireFixedPorts(ports, options);
  return { ports, notices };
}

/** Throws if a port that follows from an option is in use. */
export async function requireFixedPorts(
  ports: readonly NodePorts[],
  { port, containerHost }: ClusterOptions,
): Promise<void> {
  const require = async (option: string, needed: number): Promise<void> => {
    if (await isFree(needed)) return;
    const message = `port ${needed}, which ${option} needs, is in use`;
    throw new CommandError(CommandExit.failed, message, "choose another --port");
  };
  for (const { kafka } of ports) {
    if (port !== null) await require("--port", kafka);
    if (containerHost === null) continue;
    for (const offset of Object.values(containerPortOffsets))
      await require("--container-host", kafka + offset);
  }
}
