// Real nodes, each on its own disk of limited size and write bandwidth. A disk is an ext4 file system
// on a loop device, and the blkio controller of cgroup v1 throttles what the nodes write to it. The
// images are in memory, so that the disks do not share a real one.

import {
  existsSync,
  mkdirSync,
  readFileSync,
  rmdirSync,
  statfsSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import type { NodeDescription } from "../../src/api/http/app.ts";
import { Volume } from "../../test/cluster/chaos/volume.ts";
import { Cluster, type ClusterOptions } from "../../test/harness/servers/cluster.ts";
import { Operator } from "./operator.ts";

const blkio = "/sys/fs/cgroup/blkio";
let group: string | null = null;

/** Moves this process into a cgroup of its own, which its nodes inherit. */
function ownGroup(): string {
  if (group !== null) return group;
  if (!existsSync(blkio))
    throw new Error(`${blkio} is missing; mount the blkio controller of cgroup v1`);
  const [, before = "/"] = /blkio:(.*)/.exec(readFileSync("/proc/self/cgroup", "utf8")) ?? [];
  const path = join(blkio, before, `pyralog-${process.pid}`);
  mkdirSync(path);
  writeFileSync(join(path, "cgroup.procs"), `${process.pid}`);
  process.on("exit", () => {
    writeFileSync(join(blkio, before, "cgroup.procs"), `${process.pid}`);
    // The nodes of an interrupted run have been killed, but may still be exiting.
    for (let i = 0; i < 100 && readFileSync(join(path, "tasks"), "utf8") !== ""; i += 1)
      Bun.sleepSync(50);
    rmdirSync(path);
  });
  return (group = path);
}

export class Disk implements Disposable {
  readonly volume: Volume;
  readonly #device: string;

  constructor(megabytes: number, bytesPerSecond: number) {
    this.volume = new Volume("ext4", `${megabytes}M`, "/dev/shm");
    const { dev } = statSync(this.volume.path);
    this.#device = `${(dev >> 8) & 0xfff}:${(dev & 0xff) | ((dev >> 12) & 0xfff00)}`;
    this.limit(bytesPerSecond);
  }

  get dataDir(): string {
    return join(this.volume.path, "data");
  }

  get capacityBytes(): number {
    const { blocks, bsize } = statfsSync(this.volume.path);
    return blocks * bsize;
  }

  /** As the kernel counts them, after writing back the page cache. */
  writtenBytes(): number {
    Bun.spawnSync(["sync", "-f", this.volume.path]);
    const fields = readFileSync(`/sys/dev/block/${this.#device}/stat`, "utf8").trim().split(/\s+/);
    return Number(fields[6]) * 512;
  }

  /** 0 removes the limit. */
  limit(bytesPerSecond: number): void {
    const rule = `${this.#device} ${Math.round(bytesPerSecond)}`;
    writeFileSync(join(ownGroup(), "blkio.throttle.write_bps_device"), rule);
  }

  [Symbol.dispose](): void {
    this.limit(0);
    this.volume.dispose();
  }
}

export interface Limits {
  readonly diskMegabytes: number;
  readonly diskBytesPerSecond: number;
}

interface Epoch {
  readonly leader: number;
  readonly startOffset: number | null;
  readonly endOffset: number | null;
  readonly copysets: readonly (readonly number[])[];
}

export class LimitedCluster implements AsyncDisposable {
  readonly operator: Operator;
  /** By node ID. */
  readonly disks: ReadonlyMap<number, Disk>;

  private constructor(operator: Operator, disks: ReadonlyMap<number, Disk>) {
    this.operator = operator;
    this.disks = disks;
    // The harness deletes the logs of an interrupted run.
    process.prependListener("exit", this.#printWarnings);
  }

  readonly #printWarnings = (): void => {
    for (const [id, server] of this.operator.cluster.servers) {
      const lines = server.log().match(/^.*"level":"(warn|error)".*$/gm) ?? [];
      for (const line of lines.slice(-10)) console.error(`  node ${id}: ${line}`);
    }
  };

  static async start(
    nodes: number,
    limits: Limits,
    options: ClusterOptions = {},
  ): Promise<LimitedCluster> {
    const disks = new Map<number, Disk>();
    const dataDirOf = (id: number): string => {
      const disk = new Disk(limits.diskMegabytes, limits.diskBytesPerSecond);
      disks.set(id, disk);
      return disk.dataDir;
    };
    const node = { "server.http_addr": "127.0.0.1:0", ...options.node };
    const cluster = await Cluster.start(nodes, { ...options, node, dataDirOf });
    return new LimitedCluster(new Operator(cluster), disks);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const disk of this.disks.values()) disk.limit(0);
    process.off("exit", this.#printWarnings);
    this.#printWarnings();
    await this.operator[Symbol.asyncDispose]();
    for (const disk of this.disks.values()) disk[Symbol.dispose]();
  }

  /** The epochs of partition 0 that have records or are open, oldest first. */
  async epochs(topic: string): Promise<readonly Epoch[]> {
    const path = `/v1/topics/${topic}/partitions/0/placement`;
    const { epochs } = await this.operator.get<{ epochs: Epoch[] }>(path);
    return epochs.filter(({ startOffset, endOffset }) => startOffset !== endOffset);
  }

  async createTopic(name: string, partitions: number, strategy: string): Promise<void> {
    const configs = { "pyralog.copyset.strategy": strategy };
    await this.operator.client.admin.createTopic({ name, partitions, replicas: 3, configs });
  }

  /** The sum of a metric's series on each running node, by node ID. */
  async metric(name: string): Promise<ReadonlyMap<number, number>> {
    const { cluster } = this.operator;
    const running = [...cluster.servers].filter(([, server]) => server.running);
    const sums = running.map(async ([id]) => {
      let sum = 0;
      for (const [key, value] of await cluster.metrics(id))
        if (key.split("{")[0] === `pyralog_${name}`) sum += value;
      return [id, sum] as const;
    });
    return new Map(await Promise.all(sums));
  }

  /** How much a metric grows on each node during `work`. */
  async growth(name: string, work: () => Promise<unknown>): Promise<ReadonlyMap<number, number>> {
    const before = await this.metric(name);
    await work();
    const after = await this.metric(name);
    return new Map(Array.from(after, ([id, value]) => [id, value - (before.get(id) ?? 0)]));
  }

  async drain(id: number): Promise<void> {
    const { operator } = this;
    await operator.run(`cluster drain ${id}`);
    await operator.until(`node ${id} is empty`, async () => {
      return (await operator.get<NodeDescription>(`/v1/nodes/${id}`)).replicaCount === 0;
    });
  }
}
