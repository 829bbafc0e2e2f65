// Cluster nodes that can fail independently. Each has its own user, IP address and volume.

import { chmodSync, chownSync, copyFileSync, existsSync, openSync, readSync } from "node:fs";
import { closeSync, fstatSync, mkdirSync, readdirSync, writeFileSync, writeSync } from "node:fs";
import { dirname, join } from "node:path";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { treeOf } from "../../harness/process/proc.ts";
import { root } from "../../harness/tools/tools.ts";
import { node } from "../../harness/servers/pyralog.ts";
import { Server, type ServerKind } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import type { Random } from "../payload.ts";
import { type LossMode, Volume } from "../volume.ts";
import type { Endpoint, Namespace } from "./network.ts";
import type { ClientOptions } from "../../../src/client/client.ts";
import { Security } from "./security.ts";

type Settings = Readonly<Record<string, string | number>>;

const firstUid = 20_000;
const ports = { kafka: 9092, peer: 7070, data: 7071 } as const;
const segmentBytes = 16 * 1024 * 1024;
const unprovenBytes = 1024 * 1024;

/** Copies the executable to a folder that the nodes' users can read. */
function sharedExecutable(folder: string): string {
  const built = process.env["PYRALOG_BIN"] ?? join(root, "dist", "pyralog");
  if (!existsSync(built)) throw new Error(`there is no ${built}; build with: bun run build`);
  const shared = join(folder, "pyralog");
  copyFileSync(built, shared);
  return shared;
}

/** A node detects a power loss by a change of the kernel's boot ID. */
const bootIdPath = "/proc/sys/kernel/random/boot_id";

function kindOf(
  executable: string,
  uid: number,
  bootId: string,
  prefix: readonly string[],
): ServerKind {
  return {
    name: "pyralog",
    async prepare(options, folder, dataDir) {
      const prepared = await node.prepare(options, folder, dataDir);
      const mounted = `mount --bind ${bootId} ${bootIdPath} && exec "$@"`;
      const as = [
        ...prefix,
        ...["unshare", "--mount", "--propagation", "slave", "sh", "-c", mounted, "sh"],
        ...["setpriv", `--reuid=${uid}`, `--regid=${uid}`, "--clear-groups"],
        ...["--pdeathsig=keep", executable],
      ];
      return {
        ...prepared,
        // Replace the executable and keep its arguments.
        command: async (port) => [...as, ...(await prepared.command(port)).slice(1)],
      };
    },
  };
}

export class Member implements Endpoint {
  readonly id: number;
  readonly uid: number;
  readonly host: string;
  readonly server: Server;
  readonly volume: Volume;
  readonly #dataDir: string;
  readonly #bootId: string;

  private constructor(
    id: number,
    host: string,
    server: Server,
    volume: Volume,
    dataDir: string,
    bootId: string,
  ) {
    this.id = id;
    this.uid = firstUid + id;
    this.host = host;
    this.server = server;
    this.volume = volume;
    this.#dataDir = dataDir;
    this.#bootId = bootId;
  }

  static async create(
    id: number,
    executable: string,
    settings: Settings,
    volumeSize: string,
    namespace?: Namespace,
  ): Promise<Member> {
    const volume = new Volume("ext4", volumeSize);
    const dataDir = join(volume.path, "data");
    chmodSync(dirname(volume.path), 0o755);
    const uid = firstUid + id;
    const host = namespace?.host ?? hostOf(id);
    const own = {
      "server.node_id": id,
      "server.bind_addr": `${host}:${ports.kafka}`,
      "server.http_addr": "off",
      "server.peer_addr": `${host}:${ports.peer}`,
      "server.replication_addr": `${host}:${ports.data}`,
      "storage.segment_max_size": segmentBytes,
      ...settings,
    };
    const bootId = join(dirname(executable), `boot-${id}`);
    writeFileSync(bootId, `${crypto.randomUUID()}\n`);
    const server = await Server.create(
      { node: own, dataDir },
      kindOf(executable, uid, bootId, namespace?.prefix ?? []),
    );
    chownSync(dataDir, uid, uid);
    return new Member(id, host, server, volume, dataDir, bootId);
  }

  get address(): string {
    return `${this.host}:${ports.kafka}`;
  }

  async kill(): Promise<void> {
    if (!this.server.running) return;
    // With server.nodes, the nodes are children. They would stop cleanly without their supervisor.
    const tree = treeOf(this.server.pid);
    for (const signal of ["SIGSTOP", "SIGKILL"]) for (const pid of tree) process.kill(pid, signal);
    await this.server.exited;
    await until("the nodes have exited", () => !tree.some(hasOpenFiles));
  }

  /**
   * Kills the process first. A sync in progress during the volume's shutdown could report success
   * and still lose its data, which a real power loss cannot cause.
   */
  async cutPower(drop: LossMode): Promise<void> {
    await this.kill();
    this.volume.cutPower(drop);
    await this.volume.remount();
    writeFileSync(this.#bootId, `${crypto.randomUUID()}\n`);
  }

  /**
   * Flips bits in a stopped node's log and returns how many. Skips the newest bytes, where
   * corruption looks like a torn write until a later commit group proves them durable.
   */
  flipBits(random: Random, flips: number): number {
    const folder = join(this.#dataDir, "log");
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

  async dispose(): Promise<void> {
    // A process cannot exit while it writes to a frozen volume.
    this.volume.thaw();
    await this.kill();
    await this.server.dispose();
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

function hostOf(id: number): string {
  return `127.0.0.${10 + id}`;
}

export class Members {
  readonly #folder: string;
  readonly all: readonly Member[];
  /** Null for a plaintext cluster without logins. */
  security: Security | null = null;

  private constructor(folder: string, all: readonly Member[]) {
    this.#folder = folder;
    this.all = all;
  }

  static async start(
    count: number,
    settings: Settings | ((host: string, id: number) => Settings),
    { isSecure = false, volumeSize = "2G", namespaces = [] as readonly Namespace[] } = {},
  ): Promise<Members> {
    const folder = scratchDir("cluster");
    chmodSync(folder, 0o755);
    const executable = sharedExecutable(folder);
    const hosts = Array.from({ length: count }, (_, i) => namespaces[i]?.host ?? hostOf(i + 1));
    const initialVoters = hosts.map((host) => `${host}:${ports.peer}`);
    const all: Member[] = [];
    const members = new Members(folder, all);
    try {
      if (isSecure) members.security = await Security.create(folder, hosts);
      for (const [i, host] of hosts.entries()) {
        const id = i + 1;
        const nodeSettings = {
          "cluster.bootstrap_servers": initialVoters.join(","),
          ...members.security?.settings,
          ...(typeof settings === "function" ? settings(host, id) : settings),
        };
        all.push(await Member.create(id, executable, nodeSettings, volumeSize, namespaces[i]));
      }
      await members.startAll();
      await members.security?.addUser(members.addresses);
      return members;
    } catch (error) {
      await members.dispose();
      throw error;
    }
  }

  get addresses(): readonly string[] {
    return this.all.map(({ address }) => address);
  }

  get clientOptions(): ClientOptions {
    return { bootstrap: this.addresses, ...this.security?.credentials };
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

  /** Saves the nodes' logs under .cache/test and returns the folder. */
  saveLogs(name: string): string {
    const folder = join(root, ".cache", "test", name);
    mkdirSync(folder, { recursive: true });
    for (const { id, server } of this.all) writeFileSync(join(folder, `${id}.log`), server.log());
    return folder;
  }

  async dispose(): Promise<void> {
    for (const member of this.all) await member.dispose();
    removeScratchDir(this.#folder);
  }
}
