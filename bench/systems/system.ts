// The common interface of a benchmarked system, either one process or a cluster.

import { join } from "node:path";
import { Child, removeScratchDir, waitUntil } from "../../test/harness/process/child.ts";
import { probeBroker } from "../../test/harness/kafka/client.ts";
import { treeCpuSeconds, treeRssBytes } from "../../test/harness/process/proc.ts";

/** Whether a system acknowledges after syncing or after writing to the page cache. */
export type Durability = "fsync" | "os";

export interface Description {
  /** A short name, such as "kafka". */
  readonly name: string;
  readonly version: string;
  /** The notable settings of this run, in the system's own syntax. */
  readonly config: string;
  /** The working directory, which holds the server's log and is removed afterward. */
  readonly folder: string;
  readonly dataDir: string;
  /** The topic configs needed for the durability described in `config`. */
  readonly topicConfigs: Readonly<Record<string, string>>;
  /** Defaults to 1. */
  readonly replicationFactor?: number;
}

/** The identity and addresses of one cluster node. */
export interface NodeConfig {
  /** Starts at 1. */
  readonly id: number;
  /** The client port. */
  readonly port: number;
  /** The peer ports of all nodes, ordered by ID. */
  readonly peerPorts: readonly number[];
  readonly replicationFactor: number;
  /** The IP addresses of all nodes, ordered by ID. Default: loopback. */
  readonly hosts?: readonly string[] | undefined;
}

/** Returns the IP address of the node with this ID. */
export function hostOf(node: NodeConfig | undefined, id = node?.id ?? 1): string {
  return node?.hosts?.[id - 1] ?? "127.0.0.1";
}

/** A server that is configured but not started. */
export interface LaunchConfig extends Description {
  readonly command: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  /** host:port of the client listener, or undefined if the server picks a port and logs it. */
  readonly address: string | undefined;
  /** Extracts the address from the log. */
  readonly addressIn?: RegExp;
  /** Resolves to true once the server accepts requests. Defaults to a Kafka Metadata probe. */
  readonly ready?: (address: string) => Promise<true | undefined>;
}

/** One process of a system. */
export interface Member {
  readonly address: string;
  readonly dataDir: string;
  readonly pid: number;
  kill(signal: NodeJS.Signals): void;
  isRunning(): boolean;
  /** Starts an exited cluster member again, with more environment variables, and waits until it is ready. */
  restart(env?: LaunchConfig["env"]): Promise<void>;
  cpuSeconds(): number;
  /** Returns its stdout and stderr. */
  log(): string;
}

export interface System extends Description {
  /** host:port of the first member's client listener. */
  readonly address: string;
  /** The process of the first member. */
  readonly pid: number;
  readonly members: readonly Member[];
  /** Resolves when all processes are gone and their folders are removed. */
  stop(): Promise<void>;
  /** User + system seconds of the servers and their descendants so far. */
  cpuSeconds(): number;
  rssBytes(): number;
  /** Returns the stdout and stderr of all members. */
  log(): string;
}

function launch({ command, env, folder }: LaunchConfig): Child {
  const logPath = join(folder, "server.log");
  return new Child({ command, logPath, cwd: folder, ...(env === undefined ? {} : { env }) });
}

/** Waits until the server passes its readiness probe. */
async function whenReady(
  launchConfig: LaunchConfig,
  child: Child,
  deadlineMs: number,
): Promise<string> {
  const { name, addressIn } = launchConfig;
  const address =
    launchConfig.address ??
    (await waitUntil(`${name} logs its address`, child, deadlineMs, () =>
      addressIn === undefined ? undefined : addressIn.exec(child.log())?.[1],
    ));
  const ready = launchConfig.ready ?? probeBroker;
  await waitUntil(`${name} is ready at ${address}`, child, deadlineMs, () => ready(address));
  return address;
}

/** Adds each process that it starts to `children`. */
async function startMember(
  config: LaunchConfig,
  children: Child[],
  deadlineMs: number,
): Promise<Member> {
  let child = launch(config);
  children.push(child);
  return {
    address: await whenReady(config, child, deadlineMs),
    dataDir: config.dataDir,
    get pid() {
      return child.pid;
    },
    kill: (signal) => child.kill(signal),
    isRunning: () => child.running,
    async restart(env) {
      child = launch({ ...config, env: { ...config.env, ...env } });
      children.push(child);
      await whenReady(config, child, deadlineMs);
    },
    cpuSeconds: () => treeCpuSeconds(child.pid),
    log: () => child.log(),
  };
}

/** Starts all members at once, because a new cluster needs a quorum to become ready. */
export async function startCluster(
  first: LaunchConfig,
  others: readonly LaunchConfig[],
  readyDeadlineMs: number,
): Promise<System> {
  const all = [first, ...others];
  const children: Child[] = [];
  const stop = async (): Promise<void> => {
    // The data is discarded, and a clean shutdown of Kafka takes many seconds.
    for (const child of children) child.kill("SIGKILL");
    await Promise.all(children.map((child) => child.exited));
    for (const { folder } of all) removeScratchDir(folder);
  };
  try {
    const started = all.map((config) => startMember(config, children, readyDeadlineMs));
    const members = await Promise.all(started);
    const [{ address, pid } = { address: "", pid: 0 }] = members;
    const sum = (of: (member: Member) => number): number =>
      members.reduce((total, member) => total + of(member), 0);
    return {
      ...first,
      address,
      pid,
      members,
      stop,
      cpuSeconds: () => sum((member) => member.cpuSeconds()),
      rssBytes: () => sum((member) => treeRssBytes(member.pid)),
      log: () => members.map((member) => member.log()).join("\n"),
    };
  } catch (error) {
    await stop();
    throw error;
  }
}

export function startServer(launchConfig: LaunchConfig, readyDeadlineMs: number): Promise<System> {
  return startCluster(launchConfig, [], readyDeadlineMs);
}
