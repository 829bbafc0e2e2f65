// Manages the node processes of `pyralog dev` and `pyralog test-cluster`. Their ports are saved in
// dev.json, because nodes must find their peers at the same ports after a restart.

import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import type { DevNodeState, NodeView } from "../../contracts/operations/dev_cluster.ts";
import type {
  Login,
  NodeSecurity,
  Setup,
  SupervisedMessage,
  SupervisorMessage,
  SupervisorRequest,
} from "../../contracts/operations/supervision.ts";
import { CommandError, CommandExit } from "../command_error.ts";
import { certificatePaths, type ClusterOptions, securitySettings } from "./cluster_options.ts";
import { NodeChannel } from "./node_channel.ts";

const host = "127.0.0.1";
/** Consecutive ports to try. */
const portTries = 100;
/** The Kafka and registry ports for containers are this far above a node's Kafka port. */
export const containerPortOffsets = { kafka: 10, registry: 20 };
const replicationFactorMax = 3;
const segmentBytes = 64 * 1024 * 1024;
const bucketFolder = "dev-bucket";
/** Short enough to watch. */
const remoteIntervalMs = 10_000;
const stopMsMax = 15_000;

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
    if (error instanceof Error && "code" in error && error.code === "EADDRINUSE") return null;
    throw error;
  }
}

export function isFree(port: number): boolean {
  const listener = tryListen(port);
  listener?.stop(true);
  return listener !== null;
}

/** Returns the first port at or above `preferred` that is free and not yet assigned. */
function findFreePort(preferred: number, taken: Set<number>): number {
  for (let port = preferred; port < preferred + portTries; port += 1) {
    if (taken.has(port) || !isFree(port)) continue;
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

/** Replaces the defaults of `pyralog dev`. */
export interface Overrides {
  readonly ports: readonly NodePorts[];
  /** The nodes' whole environment. */
  readonly env: Readonly<Record<string, string | undefined>>;
}

export class DevNodes {
  readonly directory: string;
  readonly ports: readonly NodePorts[];
  /** A message for each preferred port that was in use. */
  readonly notices: string[] = [];
  readonly options: ClusterOptions;
  /** As the last node to become ready has reported it. */
  security: NodeSecurity = { protocol: "", mechanisms: [], hasHttps: false, bootstrapUser: null };
  readonly #command: readonly string[];
  readonly #overrides: Overrides | undefined;
  readonly #children = new Map<number, Bun.Subprocess>();
  /** The channel of each node's latest process. */
  readonly #channels = new Map<number, NodeChannel>();
  readonly #states = new Map<number, DevNodeState>();
  /** Blocked links, each recorded at only one of its two nodes. */
  readonly #blockedPeers = new Map<number, ReadonlySet<number>>();
  /** Called when a node exits unexpectedly. */
  onUnexpectedExit: (node: number, message: string) => void = () => {};

  /** A null `count` keeps the existing size, or 1 for a new cluster. A larger one adds nodes. */
  constructor(
    directory: string,
    command: readonly string[],
    options: ClusterOptions,
    overrides?: Overrides,
  ) {
    const { count } = options;
    this.options = options;
    this.#overrides = overrides;
    this.directory = directory;
    this.#command = command;
    mkdirSync(join(directory, bucketFolder), { recursive: true });
    const saved = this.#loadPorts();
    if (count !== null && count < saved.length) {
      throw new CommandError(
        CommandExit.usage,
        `${directory} holds a cluster of ${saved.length} nodes, which cannot shrink to ${count}`,
        "omit --nodes, use another --dir, or delete the data with --fresh",
      );
    }
    this.ports = overrides?.ports ?? this.#assignPorts(saved, count ?? Math.max(saved.length, 1));
    this.#requireFixedPorts();
    writeFileSync(this.#file, `${JSON.stringify(this.ports, null, 2)}\n`);
  }

  #requireFixedPorts(): void {
    const { port, containerHost } = this.options;
    const require = (option: string, needed: number): void => {
      if (isFree(needed)) return;
      const message = `port ${needed}, which ${option} needs, is in use`;
      throw new CommandError(CommandExit.failed, message, "choose another --port");
    };
    for (const { kafka } of this.ports) {
      if (port !== null) require("--port", kafka);
      if (containerHost === null) continue;
      for (const offset of Object.values(containerPortOffsets))
        require("--container-host", kafka + offset);
    }
  }

  get #env(): Overrides["env"] {
    return this.#overrides?.env ?? process.env;
  }

  get #file(): string {
    return join(this.directory, "dev.json");
  }

  #loadPorts(): readonly NodePorts[] {
    if (!existsSync(this.#file)) return [];
    try {
      return JSON.parse(readFileSync(this.#file, "utf8")) as readonly NodePorts[]; // proof: the constructor writes this file
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error;
      const next = "start over: pyralog dev --fresh";
      throw new CommandError(CommandExit.failed, `${this.#file} is corrupt`, next);
    }
  }

  /** Client ports may change between runs. Peer ports may not. */
  #assignPorts(saved: readonly NodePorts[], count: number): readonly NodePorts[] {
    const { port } = this.options;
    const taken = new Set(port === null ? [] : Array.from({ length: count }, (_, i) => port + i));
    return Array.from({ length: count }, (_, i) => {
      const defaults = defaultPorts(i + 1, count);
      const { node, kafka, http } = saved[i] ?? defaults;
      const savedPeerPort = saved[i]?.peer ?? 0;
      if (savedPeerPort !== 0 && !isFree(savedPeerPort)) {
        const message = `peer port ${savedPeerPort} of node ${node} is in use`;
        throw new CommandError(
          CommandExit.failed,
          message,
          "stop the process that uses it, or use --fresh",
        );
      }
      return {
        node,
        kafka: port === null ? this.#assignPort(kafka, taken) : port + i,
        http: this.#assignPort(http, taken),
        peer:
          savedPeerPort !== 0 || defaults.peer === 0
            ? savedPeerPort
            : this.#assignPort(defaults.peer, taken),
      };
    });
  }

  #assignPort(preferred: number, taken: Set<number>): number {
    const found = findFreePort(preferred, taken);
    if (found !== preferred) this.notices.push(`port ${preferred} is in use; using ${found}`);
    return found;
  }

  view(): readonly NodeView[] {
    return this.ports.map(({ node, kafka, http }) => ({
      node,
      state: this.#states.get(node) ?? "stopped",
      pid: this.#children.get(node)?.pid ?? null,
      kafka: `${host}:${kafka}`,
      http: `${this.#scheme}://${host}:${http}`,
      log: this.#logOf(node),
      isolatedFrom: this.ports
        .map((each) => each.node)
        .filter(
          (other) =>
            this.#blockedPeers.get(node)?.has(other) || this.#blockedPeers.get(other)?.has(node),
        ),
    }));
  }

  get bootstrap(): string {
    return this.ports.map(({ kafka }) => `${host}:${kafka}`).join(",");
  }

  get http(): string {
    return this.ports.map(({ http }) => `${this.#scheme}://${host}:${http}`).join(",");
  }

  get #scheme(): string {
    return this.security.hasHttps ? "https" : "http";
  }

  /** Comma-separated addresses. Null without a container host. */
  get forContainers(): { readonly bootstrap: string; readonly registry: string } | null {
    const { containerHost } = this.options;
    if (containerHost === null) return null;
    const list = (prefix: string, offset: number): string =>
      this.ports.map(({ kafka }) => `${prefix}${containerHost}:${kafka + offset}`).join(",");
    const { kafka, registry } = containerPortOffsets;
    return { bootstrap: list("", kafka), registry: list(`${this.#scheme}://`, registry) };
  }

  get caFile(): string | null {
    return this.options.hasTls ? certificatePaths(this.directory).ca : null;
  }

  /** The SASL mechanism for passwords, if the nodes have one. */
  get mechanism(): string | undefined {
    const { mechanisms } = this.security;
    return ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"].find((each) => mechanisms.includes(each));
  }

  get logins(): readonly Login[] {
    if (this.mechanism === undefined) return [];
    return this.options.setup.users.concat(this.security.bootstrapUser ?? []);
  }

  get #running(): readonly (readonly [number, NodeChannel])[] {
    return [...this.#channels].filter(([node]) => this.#states.get(node) === "running");
  }

  get #ready(): readonly NodeChannel[] {
    return this.#running.flatMap(([, channel]) => (channel.isReady ? channel : []));
  }

  get hasMajority(): boolean {
    return this.#running.length * 2 > this.ports.length;
  }

  requireMajority(): void {
    if (this.hasMajority) return;
    const message = `only ${this.#running.length} of ${this.ports.length} nodes are running`;
    throw new CommandError(CommandExit.failed, message, "restart or resume a majority first");
  }

  async awaitReady(node: number): Promise<void> {
    await this.#channels.get(node)?.awaitReady();
  }

  /** Waits until the running nodes accept clients and list each other. */
  async awaitCluster(): Promise<void> {
    const nodes = this.#running.map(([node]) => node);
    await Promise.all(nodes.map((node) => this.awaitReady(node)));
    if (nodes.length > 1) await this.broadcast({ kind: "await-brokers", nodes });
  }

  /** Sends the request to the nodes that are running and ready. */
  async broadcast(request: SupervisorRequest): Promise<void> {
    await Promise.all(this.#ready.map((channel) => channel.request(request)));
  }

  /** Has one node change the metadata, and waits until all running nodes have applied the change. */
  async change(request: SupervisorRequest): Promise<void> {
    this.requireMajority();
    // This waits for an election, if the test has just killed the controller.
    if (this.ports.length > 1) await this.broadcast({ kind: "sync" });
    await this.#ready[0]?.request(request);
    await this.broadcast({ kind: "sync" });
  }

  async setUp(setup: Setup): Promise<void> {
    if (Object.values(setup).flat().length > 0) await this.change({ kind: "set-up", setup });
  }

  #send(node: number, message: SupervisorMessage): void {
    this.#children.get(node)?.send(message);
  }

  #sendBlockedPeers(node: number): void {
    this.#send(node, { kind: "isolate", blockedPeers: [...(this.#blockedPeers.get(node) ?? [])] });
  }

  #logOf(node: number): string {
    return join(this.directory, `node-${node}.log`);
  }

  start(node: number): void {
    const ports = this.ports.find((each) => each.node === node);
    if (ports === undefined || this.#children.has(node)) return;
    const log = openSync(this.#logOf(node), "a");
    const channel = new NodeChannel(node, (message) => this.#send(node, message));
    const child = Bun.spawn([...this.#command, "serve", ...this.#settings(ports)], {
      env: this.#env,
      stdin: "ignore",
      stdout: log,
      stderr: log,
      // Ctrl-C must reach only this process, which then stops the nodes.
      detached: true,
      // The channel also lets the node notice when this process exits.
      ipc: (message: SupervisedMessage) => {
        if (message.kind === "ready") this.security = message.security;
        channel.onMessage(message);
      },
      onExit: (_, code) => this.#onExit(node, code),
    });
    closeSync(log);
    this.#children.set(node, child);
    this.#states.set(node, "running");
    this.#channels.set(node, channel);
    this.#sendBlockedPeers(node);
  }

  /** Drops all traffic between the node and `others` until `heal`. */
  partition(node: number, others: readonly number[]): void {
    const blockedPeers = new Set([...(this.#blockedPeers.get(node) ?? []), ...others]);
    this.#blockedPeers.set(node, blockedPeers);
    this.#sendBlockedPeers(node);
  }

  /** Removes all simulated partitions. */
  heal(): void {
    this.#blockedPeers.clear();
    for (const { node } of this.ports) this.#sendBlockedPeers(node);
  }

  #settings({ node, kafka, http, peer }: NodePorts): readonly string[] {
    const count = this.ports.length;
    const settings: Record<string, string | number> = {
      "server.nodes": 1,
      "server.node_id": node,
      "server.bind_addr": `${host}:${kafka}`,
      "server.http_addr": `${host}:${http}`,
      "server.data_dir": join(this.directory, `node-${node}`),
      "storage.segment_max_size": segmentBytes,
      ...securitySettings(this.directory, this.options),
    };
    if (this.options.containerHost !== null) {
      const port = kafka + containerPortOffsets.kafka;
      settings["listeners.containers.bind_addr"] = `0.0.0.0:${port}`;
      settings["listeners.containers.advertised_addr"] = `${this.options.containerHost}:${port}`;
      settings["server.registry_addr"] = `0.0.0.0:${kafka + containerPortOffsets.registry}`;
      settings["security.insecure_listeners"] = "containers,registry";
    }
    // A variable has lower precedence than --set.
    if (!this.#env["PYRALOG_STORAGE_REMOTE_URL"]) {
      settings["storage.remote.url"] = Bun.pathToFileURL(join(this.directory, bucketFolder)).href;
      for (const name of [
        "upload_interval",
        "snapshot_interval",
        "snapshot_retention",
        "cleanup_interval",
      ])
        settings[`storage.remote.${name}_ms`] = remoteIntervalMs;
    }
    if (count > 1) {
      const peers = this.ports.map((each) => `${host}:${each.peer}`);
      settings["server.peer_addr"] = `${host}:${peer}`;
      settings["cluster.bootstrap_servers"] = peers.join(",");
      settings["replication.replication_factor"] = Math.min(count, replicationFactorMax);
    }
    const texts = Object.entries(settings).map(([name, value]) => `${name}=${value}`);
    return [...texts, ...this.options.settings].flatMap((text) => ["--set", text]);
  }

  #onExit(node: number, code: number | null): void {
    this.#children.delete(node);
    const state = this.#states.get(node);
    if (state !== "running" && state !== "paused")
      return this.#channels.get(node)?.onExit(`was ${state}`);
    this.#states.set(node, "failed");
    const lines = readFileSync(this.#logOf(node), "utf8").trimEnd().split("\n");
    const start = lines.findLastIndex((line) => line.startsWith("pyralog: "));
    // A list of problems continues on numbered and indented lines.
    const end = lines.findIndex((line, at) => at > start && !/^(\d+\.|  ) /.test(line));
    const reason =
      start < 0
        ? `see ${this.#logOf(node)}`
        : lines.slice(start, end < 0 ? lines.length : end).join("\n");
    const message = `exited with ${code ?? "a signal"}: ${reason.replace("pyralog: ", "")}`;
    this.onUnexpectedExit(node, message);
    this.#channels.get(node)?.onExit(message);
  }

  /** Simulates a crash with SIGKILL. */
  async kill(node: number): Promise<void> {
    this.#states.set(node, "killed");
    const child = this.#children.get(node);
    child?.kill("SIGKILL");
    await child?.exited;
  }

  async stop(node: number): Promise<void> {
    const child = this.#children.get(node);
    if (child === undefined) return;
    this.#states.set(node, "stopped");
    // A paused process cannot handle SIGTERM.
    child.kill("SIGCONT");
    child.kill("SIGTERM");
    const killTimer = setTimeout(() => child.kill("SIGKILL"), stopMsMax);
    await child.exited;
    clearTimeout(killTimer);
  }

  pause(node: number): void {
    this.#children.get(node)?.kill("SIGSTOP");
    this.#states.set(node, "paused");
  }

  resume(node: number): void {
    this.#children.get(node)?.kill("SIGCONT");
    this.#states.set(node, "running");
  }

  async stopAll(): Promise<void> {
    await Promise.all(this.ports.map(({ node }) => this.stop(node)));
  }
}

export const actions = ["kill", "start", "pause", "resume", "stop"] as const;
export type Action = (typeof actions)[number];

/** Returns an error message, or null on success. */
export async function act(nodes: DevNodes, action: Action, node: number): Promise<string | null> {
  const found = nodes.view().find((each) => each.node === node);
  if (found === undefined) return `node ${node} does not exist`;
  const { state } = found;
  const isAlive = state === "running" || state === "paused";
  if (action === "start" ? isAlive : !isAlive) return `node ${node} is ${state}`;
  await nodes[action](node);
  return null;
}

/** Deletes only the files that `pyralog dev` created in the directory. */
export function clean(directory: string): void {
  if (!existsSync(directory)) return;
  for (const name of readdirSync(directory)) {
    if (
      /^(dev\.(json|sock)|dev-(bucket|login\.json|password|(ca|node)\.(pem|key))|node-\d+(\.log)?)$/.test(
        name,
      )
    )
      rmSync(join(directory, name), { recursive: true, force: true });
  }
}
