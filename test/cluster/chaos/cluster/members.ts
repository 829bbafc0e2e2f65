// The cluster of a fault run. Each machine has its own group ID, IP address and volume, so that it can
// fail alone.

import { ok } from "node:assert/strict";
import { closeSync, fstatSync, openSync, readdirSync, readSync } from "node:fs";
import { writeFileSync, writeSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { cloudLimits } from "../../../harness/disks/throttled_device.ts";
import { type EmulatedHost, EmulatedNetwork } from "../../../harness/network/emulated_links.ts";
import { scratchDir } from "../../../harness/process/child.ts";
import { treeOf } from "../../../harness/process/proc.ts";
import { Pki } from "../../../harness/servers/pki.ts";
import { node, nodeCommand } from "../../../harness/servers/pyralog.ts";
import { Server } from "../../../harness/servers/server.ts";
import { until } from "../../../harness/until.ts";
import type { Random } from "../payload.ts";
import { type LossMode, Volume } from "../volume.ts";
import type { Endpoint } from "./network.ts";

export type Settings = Readonly<Record<string, string | number>>;

export interface Layout {
  readonly machines: number;
  /** One letter for each machine. */
  readonly racks?: string;
  /** The nodes of each machine. Default: one. */
  readonly nodeCounts?: readonly number[];
  readonly memoryBytesPerNode?: number;
  readonly volumeSize: string;
  /** Gives the volumes the limits of a network volume, and a small page cache. */
  readonly isThrottled?: boolean;
  /** TLS, logins and ACLs. */
  readonly isSecure?: boolean;
  /** Gives each machine a network namespace with an emulated link, instead of a loopback address. */
  readonly hasNamespaces?: boolean;
}

export const ports = { kafka: 9092, http: 8080, peer: 7070, data: 7071 } as const;
const unprovenBytes = 1024 * 1024;

export class Member implements Endpoint {
  readonly id: number;
  readonly gid: number;
  readonly host: string;
  readonly namespace: EmulatedHost | undefined;
  readonly rack: string | undefined;
  readonly nodes: readonly number[];
  readonly server: Server;
  readonly volume: Volume;
  isDrained = false;
  /** A node detects a power loss by a change of the kernel's boot ID. */
  readonly #bootId = join(scratchDir("boot"), "id");
  #eviction = Promise.resolve();

  constructor(id: number, at: Endpoint, layout: Layout, server: Server, volume: Volume) {
    this.id = id;
    ({ gid: this.gid, host: this.host, namespace: this.namespace } = at);
    this.rack = layout.racks?.[id - 1];
    this.nodes = Array.from({ length: layout.nodeCounts?.[id - 1] ?? 1 }, (_, i) => 1000 * i + id);
    this.server = server;
    this.volume = volume;
    writeFileSync(this.#bootId, `${crypto.randomUUID()}\n`);
    this.install(nodeCommand());
  }

  /** Replaces the executable, from the next start on. */
  install(command: readonly string[]): void {
    const mount = `mount --bind ${this.#bootId} /proc/sys/kernel/random/boot_id && exec "$@"`;
    this.server.executable = [
      ...(this.namespace?.prefix ?? []),
      ...["unshare", "--mount", "--propagation", "slave", "sh", "-c", mount, "sh"],
      ...["setpriv", `--regid=${this.gid}`, "--clear-groups", "--pdeathsig=keep", ...command],
    ];
  }

  get address(): string {
    return `${this.host}:${ports.kafka}`;
  }

  /** Starts once with an environment variable, given as NAME=VALUE. */
  async startWith(variable: string): Promise<void> {
    const { executable } = this.server;
    this.server.executable = ["env", variable, ...(executable ?? [])];
    await this.server.start();
    this.server.executable = executable;
  }

  /** Returns the processes that got the signal. With server.nodes, the nodes are children. */
  signal(signal: NodeJS.Signals): readonly number[] {
    const tree = treeOf(this.server.pid);
    for (const pid of tree) process.kill(pid, signal);
    return tree;
  }

  async kill(): Promise<void> {
    if (!this.server.running) return;
    // Nodes would stop cleanly without their supervisor.
    const tree = this.signal("SIGSTOP");
    for (const pid of tree) process.kill(pid, "SIGKILL");
    await this.server.exited;
    await until("the nodes have exited", () => !tree.some(hasOpenFiles));
  }

  /** An eviction opens files, so none may run while the volume is unmounted. */
  limitCache(): Promise<void> {
    if (this.server.running) this.#eviction = this.volume.limitCache();
    return this.#eviction;
  }

  async wipe(): Promise<void> {
    await this.kill();
    await rm(this.server.dataDir, { recursive: true });
  }

  /**
   * Kills the process first. A sync in progress during the volume's shutdown could report success
   * and still lose its data, which a real power loss cannot cause.
   */
  async cutPower(drop: LossMode): Promise<void> {
    await this.kill();
    await this.#eviction;
    this.volume.cutPower(drop);
    await this.volume.remount();
    writeFileSync(this.#bootId, `${crypto.randomUUID()}\n`);
  }

  /**
   * Flips bits in a stopped node's log and returns how many. Skips the newest bytes, where
   * corruption looks like a torn write until a later commit group proves them durable.
   */
  flipBits(random: Random, flips: number): number {
    const folder = join(this.server.dataDir, "log");
    const names = readdirSync(folder).filter((name) => name.endsWith(".seg"));
    let flipped = 0;
    for (let i = 0; i < flips; i += 1) {
      const name = names[random.below(names.length)];
      if (name === undefined) break;
      const file = openSync(join(folder, name), "r+");
      const end = writtenEnd(file) - unprovenBytes;
      if (end <= 0) {
        closeSync(file);
        continue;
      }
      const at = random.below(end);
      const byte = Buffer.alloc(1);
      readSync(file, byte, 0, 1, at);
      // Zeros are usually unwritten space, where a flip has no effect.
      if (byte[0] !== 0) {
        byte[0] = (byte[0] ?? 0) ^ (1 << random.below(8));
        writeSync(file, byte, 0, 1, at);
        flipped += 1;
      }
      closeSync(file);
    }
    return flipped;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    // A process cannot exit while it writes to a frozen volume.
    this.volume.thaw();
    await this.kill();
    await this.server.dispose();
    await this.#eviction;
    this.volume.dispose();
  }
}

/** An orphan may remain as a zombie, which no longer keeps its volume busy. */
function hasOpenFiles(pid: number): boolean {
  try {
    return readdirSync(`/proc/${pid}/task`).length > 1 || readdirSync(`/proc/${pid}/fd`).length > 0;
  } catch {
    return false;
  }
}

/** Returns the end of the last 64 KiB block that contains data. */
function writtenEnd(file: number): number {
  const block = Buffer.alloc(64 * 1024);
  let end = fstatSync(file).size;
  while (end > 0) {
    const from = Math.max(0, end - block.byteLength);
    const read = readSync(file, block, 0, end - from, from);
    if (block.subarray(0, read).some((byte) => byte !== 0)) return end;
    end = from;
  }
  return 0;
}

export class Members {
  readonly all: Member[] = [];
  readonly removed: Member[] = [];
  /** Null for a plaintext cluster without logins. */
  pki: Pki | null = null;
  /** What remains of the rotation of `pki`. */
  readonly rotationSteps: (() => Promise<unknown>)[] = [];
  readonly #layout: Layout;
  readonly #settings: Settings;
  readonly #namespaces: readonly EmulatedHost[];
  readonly #initialHosts: readonly string[];

  private constructor(layout: Layout, settings: Settings, network: EmulatedNetwork | null) {
    this.#layout = layout;
    this.#settings = settings;
    this.#namespaces = network?.hosts ?? [];
    this.#initialHosts = Array.from(
      { length: layout.machines },
      (_, i) => this.#endpoint(i + 1).host,
    );
  }

  /** Does not start the machines. */
  static async create(layout: Layout, settings: Settings): Promise<Members> {
    const network = layout.hasNamespaces ? await EmulatedNetwork.create(layout.machines) : null;
    const members = new Members(layout, settings, network);
    if (layout.isSecure) {
      const added = members.#endpoint(layout.machines + 1).host;
      const hosts = ["127.0.0.1", ...members.#initialHosts, added];
      members.pki = await Pki.create(scratchDir("pki"), hosts);
      members.rotationSteps.push(...members.pki.rotationSteps);
    }
    for (let id = 1; id <= layout.machines; id += 1) members.all.push(await members.prepare(id));
    return members;
  }

  #endpoint(id: number): Endpoint {
    const namespace = this.#namespaces[id - 1];
    return { gid: 20_000 + id, host: namespace?.address ?? `127.0.0.${10 + id}`, namespace };
  }

  /** Returns a stopped machine with an empty volume, at the address of machine `addressId`. */
  async prepare(id: number, addressId = id): Promise<Member> {
    const { racks, nodeCounts, memoryBytesPerNode, volumeSize, hasNamespaces } = this.#layout;
    const at = this.#endpoint(addressId);
    const rack = racks?.[id - 1];
    const nodeCount = nodeCounts?.[id - 1] ?? 1;
    const settings = {
      "server.node_id": id,
      "server.nodes": nodeCount,
      "server.bind_addr": `${at.host}:${ports.kafka}`,
      "server.http_addr": `${at.host}:${ports.http}`,
      "server.peer_addr": `${at.host}:${ports.peer}`,
      "server.replication_addr": `${at.host}:${ports.data}`,
      "cluster.bootstrap_servers": this.#initialHosts.map((host) => `${host}:${ports.peer}`).join(),
      ...(rack && { "kafka.broker_rack": rack }),
      ...(memoryBytesPerNode && { "server.memory_limit": nodeCount * memoryBytesPerNode }),
      ...(hasNamespaces &&
        this.pki === null && {
          "cluster.secret": "a secret for machines in network namespaces",
          "security.insecure_listeners": "kafka,http,peer",
        }),
      ...this.pki?.settings,
      ...this.#settings,
    };
    const limits = this.#layout.isThrottled ? cloudLimits : undefined;
    const volume = new Volume("ext4", volumeSize, undefined, limits);
    const server = await Server.create(
      { node: settings, dataDir: join(volume.path, "data") },
      node,
    );
    return new Member(id, at, this.#layout, server, volume);
  }

  get addresses(): readonly string[] {
    return this.all.map(({ address }) => address);
  }

  /** Returns the machine of a node. */
  of(nodeId: number): Member {
    const member = this.all.find(({ nodes }) => nodes.includes(nodeId));
    ok(member !== undefined, `there is no node ${nodeId}`);
    return member;
  }

  except(excluded: readonly Member[]): Member[] {
    return this.all.filter((member) => !excluded.includes(member));
  }

  remove(id: number): void {
    this.removed.push(...this.all.splice(this.all.indexOf(this.of(id)), 1));
  }

  /** Starts all stopped nodes at once, because a node may need a quorum to become ready. */
  async startAll(): Promise<void> {
    const stopped = this.all.filter(({ server }) => !server.running);
    await Promise.all(stopped.map(({ server }) => server.start()));
  }

  /** Prints the tail of each node's log. */
  printLogs(): void {
    for (const { id, server } of this.all)
      console.error(`--- node ${id}, running: ${server.running}\n${server.logTail().slice(-1500)}`);
  }

  checkRunning(): void {
    for (const { id, server } of this.all) ok(server.running, `node ${id} exited by itself`);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const member of [...this.all, ...this.removed]) await member[Symbol.asyncDispose]();
  }
}
