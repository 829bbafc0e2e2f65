// A cluster of real processes on loopback. Each node can be started, stopped and killed.

import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { metadata } from "../kafka/apis.ts";
import { Connection } from "../kafka/connection.ts";
import { freePort, freePorts } from "../process/child.ts";
import { until } from "../until.ts";
import { node } from "./pyralog.ts";
import { Server } from "./server.ts";

/**
 * Nodes share cores and a disk with other tests. A pause must not cause an election or fence a node.
 * Crashes are still detected immediately, by refused connections.
 */
const heartbeatIntervalMs = 500;
const electionTimeoutMs = 2000;

/** The same timeouts for nodes that `Cluster` does not start. */
export const raftTimeoutsEnv = {
  PYRALOG_RAFT_HEARTBEAT_INTERVAL_MS: `${heartbeatIntervalMs}`,
  PYRALOG_RAFT_ELECTION_TIMEOUT_MS: `${electionTimeoutMs}`,
};

export interface ClusterOptions {
  /** Settings of every node, such as "raft.election_timeout_ms". */
  readonly node?: Readonly<Record<string, string | number | boolean>>;
  /** Further settings of one node. */
  readonly settingsOf?: (id: number) => ClusterOptions["node"];
  /** The data directory of one node. Default: a temporary one. */
  readonly dataDirOf?: (id: number) => string;
  /** The command that nodes first start with. Default: the current version. */
  readonly executable?: readonly string[];
  /** The same for one node. */
  readonly executableOf?: (id: number) => readonly string[];
  /** Keeps the failure timeouts of production, with which a short pause fences a node. */
  readonly hasDefaultTimeouts?: boolean;
  /** Puts each node in its own rack: "r1", "r2" and so on. */
  readonly hasRacks?: boolean;
  /**
   * Keeps the automatic rebalance that follows a node's start by 30 s. By default it is postponed for
   * a day, so that the placement a test sees does not depend on the speed of the machine.
   */
  readonly canRebalance?: boolean;
  /** Hosts that the listeners bind to, with brackets for IPv6. Default: 127.0.0.1. */
  readonly kafkaHost?: string;
  readonly peerHost?: string;
}

export class Cluster {
  /** By node ID, starting at 1. */
  readonly servers = new Map<number, Server>();
  readonly #peerPorts = new Map<number, number>();
  readonly #initialVoters: readonly number[];
  readonly #options: ClusterOptions;
  /** Servers that were replaced or that duplicate a node ID. Kept only for cleanup. */
  readonly #retired: Server[] = [];

  private constructor(count: number, options: ClusterOptions) {
    this.#options = options;
    for (const [i, port] of freePorts(count).entries()) this.#peerPorts.set(i + 1, port);
    this.#initialVoters = [...this.#peerPorts.keys()];
  }

  /** Starts a cluster and waits until all nodes are ready. */
  static async start(count: number, options: ClusterOptions = {}): Promise<Cluster> {
    const cluster = new Cluster(count, options);
    try {
      for (let id = 1; id <= count; id += 1) await cluster.add(id);
      await cluster.whenReady();
    } catch (error) {
      await cluster.dispose();
      throw error;
    }
    return cluster;
  }

  /** Starts the process of a new node, on an empty disk, and does not wait for it. */
  add(id: number, settings: ClusterOptions["node"] = {}): Promise<Server> {
    const port = this.#peerPorts.get(id) ?? freePort();
    this.#peerPorts.set(id, port);
    const dataDir = this.#options.dataDirOf?.(id);
    return this.#launch(id, port, dataDir === undefined ? {} : { dataDir }, settings);
  }

  /** Restarts stopped nodes on their data at new addresses, without reconfiguring their peers. */
  move(...ids: readonly number[]): Promise<void> {
    return this.#moveTo(ids, freePorts(ids.length));
  }

  /** Restarts stopped nodes on their data, each at the address of the next one. */
  rotate(...ids: readonly number[]): Promise<void> {
    const ports = ids.map((id) => this.#peerPorts.get(id) ?? 0);
    return this.#moveTo(ids, [...ports.slice(1), ...ports.slice(0, 1)]);
  }

  async #moveTo(ids: readonly number[], ports: readonly number[]): Promise<void> {
    for (const [i, id] of ids.entries()) this.#peerPorts.set(id, ports[i] ?? 0);
    for (const id of ids) {
      const old = this.server(id);
      this.#retired.push(old);
      await this.#launch(id, this.#peerPorts.get(id) ?? 0, { dataDir: old.dataDir });
    }
  }

  /** Starts a second process with the same node ID, at another address. Its disk is empty by default. */
  async startDuplicate(
    id: number,
    settings: ClusterOptions["node"] = {},
    dataDir?: string,
  ): Promise<Server> {
    const first = this.server(id);
    const second = await this.#launch(
      id,
      freePort(),
      dataDir === undefined ? {} : { dataDir },
      settings,
    );
    this.servers.set(id, first);
    this.#retired.push(second);
    return second;
  }

  /** The current value of `cluster.bootstrap_servers`. */
  get #peers(): string {
    return this.#initialVoters
      .map((id) => `${this.#peerHost}:${this.#peerPorts.get(id)}`)
      .join(",");
  }

  get #peerHost(): string {
    return this.#options.peerHost ?? "127.0.0.1";
  }

  async #launch(
    id: number,
    peerPort: number,
    options: { readonly dataDir?: string } = {},
    overrides: ClusterOptions["node"] = {},
  ): Promise<Server> {
    const settings = {
      "server.node_id": id,
      "server.bind_addr": `${this.#options.kafkaHost ?? "127.0.0.1"}:${freePort()}`,
      "server.http_addr": "off",
      "server.peer_addr": `${this.#peerHost}:${peerPort}`,
      "server.replication_addr": `${this.#peerHost}:0`,
      "cluster.bootstrap_servers": this.#peers,
      "storage.segment_max_size": 16 * 1024 * 1024,
      ...(this.#options.hasDefaultTimeouts !== true && {
        "raft.heartbeat_interval_ms": heartbeatIntervalMs,
        "raft.election_timeout_ms": electionTimeoutMs,
      }),
      ...(this.#options.hasRacks === true && { "kafka.broker_rack": `r${id}` }),
      ...(this.#options.canRebalance !== true && {
        "kafka.pyralog_auto_rebalance_delay_ms": 86_400_000,
      }),
      ...this.#options.node,
      ...this.#options.settingsOf?.(id),
      ...overrides,
    };
    const server = await Server.create({ ...options, node: settings }, node);
    this.servers.set(id, server);
    server.executable = this.#options.executableOf?.(id) ?? this.#options.executable ?? null;
    await server.launch();
    return server;
  }

  server(id: number): Server {
    const server = this.servers.get(id);
    if (server === undefined) throw new Error(`there is no node ${id}`);
    return server;
  }

  async whenReady(): Promise<void> {
    await Promise.all([...this.servers.values()].map((server) => server.whenReady()));
  }

  /** Waits until every node has the topic. Its creation waits only for the node that responds. */
  async waitForTopic(name: string): Promise<void> {
    for (const [id, { address }] of this.servers) {
      const connection = await Connection.open(address);
      await until(`node ${id} has topic ${name}`, async () => {
        const [topic] = await metadata(connection, [name]);
        return topic?.error === 0;
      }).finally(() => connection.close());
    }
  }

  /** Returns the running nodes whose log segments contain `text`. */
  nodesStoring(text: string): readonly number[] {
    return [...this.servers].flatMap(([id, { running, dataDir }]) => {
      if (!running) return [];
      const folder = join(dataDir, "log");
      // The node renames its other files, such as a new checkpoint, while they are listed.
      const segments = readdirSync(folder).filter((name) => name.endsWith(".seg"));
      return segments.some((name) => readFileSync(join(folder, name)).includes(text)) ? [id] : [];
    });
  }

  /** The ID of the controller with the highest term in the logs of running nodes, or 0. */
  get controller(): number {
    let found = { node: 0, term: 0 };
    for (const [id, server] of this.servers) {
      if (!server.running) continue;
      for (const [, text] of server.log().matchAll(/"term":(\d+),"event":"raft-leader"/g)) {
        const term = Number(text);
        if (term > found.term) found = { node: id, term };
      }
    }
    return found.node;
  }

  /** Returns a node's metrics, keyed by name and labels. Requires `server.http_addr`. */
  async metrics(id: number): Promise<ReadonlyMap<string, number>> {
    const [, base = ""] = /HTTP\s+(http:\S+)/.exec(this.server(id).log()) ?? [];
    const lines = (await (await fetch(`${base}/metrics`)).text()).split("\n");
    return new Map(
      lines.map((line) => [
        line.slice(0, line.lastIndexOf(" ")),
        Number(line.slice(line.lastIndexOf(" "))),
      ]),
    );
  }

  /** Restarts a node on an empty disk. */
  async wipe(id: number): Promise<Server> {
    const old = this.server(id);
    if (old.running) await old.kill9();
    await old.dispose();
    return this.add(id, { "cluster.replace_node": true });
  }

  /**
   * Flips a bit in each occurrence of `text` in a stopped node's metadata log. Returns the count.
   */
  corruptMetadata(id: number, text: string): number {
    const folder = join(this.server(id).dataDir, "meta");
    let count = 0;
    for (const name of readdirSync(folder).filter((each) => each.endsWith(".seg"))) {
      const bytes = readFileSync(join(folder, name));
      for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text, at + 1)) {
        bytes[at] = (bytes[at] ?? 0) ^ 1;
        count += 1;
      }
      if (count > 0) writeFileSync(join(folder, name), bytes);
    }
    return count;
  }

  /** Whether any running node has logged `line` since it last started. */
  hasLogged(line: string): boolean {
    return [...this.servers.values()].some(
      (server) => server.running && server.log().includes(line),
    );
  }

  async dispose(): Promise<void> {
    await Promise.all(
      [...this.servers.values(), ...this.#retired].map((server) => server.dispose()),
    );
  }
}
