// Retention on five nodes, in each strategy, with and without a bucket. Records have unordered, very old
// and future timestamps, while retention configs change, nodes are paused and drained, and disks are
// replaced. Every record that the model keeps must be readable, and the others must go in the end.
//
//   bun test/chaos/retention.ts [--minutes 10] [--seed 1]
//
// The seed selects the faults, configs and timestamps, but not the timing.

import { ok } from "node:assert";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import * as api from "../harness/kafka/apis.ts";
import { encodeBatch, readBatches } from "../harness/kafka/batch.ts";
import { Connection, ConnectionLost } from "../harness/kafka/connection.ts";
import { exitOnSignals, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";
import { SimRandom } from "../sim/random.ts";

const { values: flags } = parseArgs({
  options: { minutes: { type: "string", default: "10" }, seed: { type: "string", default: "1" } },
});
const random = new SimRandom(Number(flags.seed));
const nodes = [1, 2, 3, 4, 5];
const strategies = ["per_partition", "per_record_hybrid", "per_record_coordinator"];
const [recordsPerBatch, writeIntervalMs, checkIntervalMs] = [100, 200, 3000];
const [requestTimeoutMs, deadlineMs] = [5000, 120_000];
/** All batches have one size. A node may count a frame header or an object's index on top. */
const [batchBytes, overheadBytesMax] = [batchOf(0, 0).length, 256];
/** The offset and the leader epoch come before this position of a batch. */
const immutableFrom = 16;

/** -1 means no limit. */
interface Retention {
  readonly ms: number;
  readonly bytes: number;
}
const unlimited: Retention = { ms: -1, bytes: -1 };

function batchOf(id: number, timestamp: number): Buffer {
  const record = { key: null, value: Buffer.from(`${id}`.padStart(100)), timestamp };
  return encodeBatch(Array.from({ length: recordsPerBatch }, () => record));
}

/** Which batches of a partition must be readable, from what its clients have seen. */
class Model {
  /** By base offset. The other batches are from failed requests, and may be deleted at any time. */
  readonly acknowledged = new Map<number, { readonly timestamp: number; readonly bytes: Buffer }>();
  /** Two while a change is in progress. */
  retentions = [unlimited];
  /** No retention that was in force has allowed deleting the batch at this offset. */
  keptFrom = 0;
  /** The end of the last acknowledged batch. */
  end = 0;

  /** Returns the highest log start offset that is allowed now. */
  expire(highWatermark: number): number {
    for (; this.keptFrom < this.end; this.keptFrom += recordsPerBatch) {
      const batch = this.acknowledged.get(this.keptFrom);
      if (batch === undefined) continue;
      const laterCount = (highWatermark - this.keptFrom) / recordsPerBatch - 1;
      const isExpired = ({ ms, bytes }: Retention): boolean =>
        (ms >= 0 && Date.now() - batch.timestamp >= ms) ||
        (bytes >= 0 && laterCount * (batchBytes + overheadBytesMax) >= bytes);
      if (!this.retentions.some(isExpired)) return this.keptFrom;
    }
    // A batch can expire before its acknowledgment arrives.
    this.keptFrom = Math.max(
      this.keptFrom,
      this.retentions.some(({ ms }) => ms >= 0) ? highWatermark : 0,
    );
    return this.keptFrom;
  }
}

/** A topic with one partition. */
class Log {
  readonly name: string;
  readonly model = new Model();
  readonly #random = new SimRandom(random.uint32());
  #leader: string | null = null;
  verifiedCount = 0;

  constructor(name: string) {
    this.name = name;
  }

  /** Repeats the request until the leader accepts it. */
  #atLeader<T extends Result>(what: string, send: Send<T>): Promise<T> {
    return retry(`${this.name}: ${what}`, async () => {
      const address = this.#leader ?? (await leaderOf(this.name));
      const result = address === null ? null : await attempt(address, send);
      this.#leader = result?.error === api.code.none ? address : null;
      return result;
    });
  }

  #nextTimestamp(): number {
    const [now, percent] = [Date.now(), this.#random.below(100)];
    // Seconds instead of milliseconds.
    if (percent < 15) return Math.floor(now / 1000);
    if (percent < 17) return now + this.#random.below(15_000);
    return percent < 50 ? now - this.#random.below(30_000) : now;
  }

  async write(): Promise<void> {
    const { model, name } = this;
    const timestamp = this.#nextTimestamp();
    const bytes = batchOf(model.acknowledged.size, timestamp);
    const { baseOffset } = await this.#atLeader("a write", (to) => api.produce(to, name, 0, bytes));
    ok(baseOffset >= model.end, `${name}: offset ${baseOffset} was assigned twice`);
    model.acknowledged.set(baseOffset, { timestamp, bytes });
    model.end = baseOffset + recordsPerBatch;
  }

  async configure(retention: Retention): Promise<void> {
    this.model.retentions.push(retention);
    const changes = Object.entries(retention).map(
      ([unit, value]) => [`retention.${unit}`, "set", `${value}`] as const,
    );
    const send = (to: Connection) => api.alterConfigs(to, api.topicResource, this.name, changes);
    // A request that is given up could still undo a later change.
    await retry(`${this.name}: a config change`, () =>
      attempt(anyNode().address, send, deadlineMs),
    );
    await this.checkStart();
    this.model.retentions = [retention];
  }

  /** Returns the log start offset, and the number of batches after it. */
  async checkStart(): Promise<{ start: number; count: number }> {
    const list = (time: number) =>
      this.#atLeader("ListOffsets", (to) => api.listOffset(to, this.name, 0, time));
    const { offset: start } = await list(api.earliest);
    const { offset: end } = await list(api.latest);
    const keptFrom = this.model.expire(end);
    const ageMs = Date.now() - (this.model.acknowledged.get(keptFrom)?.timestamp ?? 0);
    ok(
      start <= keptFrom,
      `${this.name}: the log is [${start}, ${end}), but offset ${keptFrom} is ${ageMs} ms old and must be kept under ${JSON.stringify(this.model.retentions)}`,
    );
    return { start, count: (end - start) / recordsPerBatch };
  }

  /** Reads from the log start offset to the last acknowledged batch. */
  async checkRecords(): Promise<void> {
    const { name, model } = this;
    const { end } = model;
    let { start: next } = await this.checkStart();
    const read = async (from: Connection): Promise<Result> => {
      const { error, bytes } = await api.fetchPartition(from, name, 0, next, {
        minBytes: 1,
        maxWaitMs: 500,
      });
      const before = next;
      if (error === api.code.offsetOutOfRange)
        next = Math.max(next, (await this.checkStart()).start);
      for (const batch of readBatches(bytes)) {
        ok(
          batch.baseOffset === next,
          `${name}: read offset ${batch.baseOffset} instead of ${next}`,
        );
        const written = model.acknowledged.get(next)?.bytes ?? batch.bytes;
        const isSame = written.subarray(immutableFrom).equals(batch.bytes.subarray(immutableFrom));
        ok(isSame, `${name}: the batch at offset ${next} has changed`);
        this.verifiedCount += 1;
        next = batch.lastOffset + 1;
      }
      return { error: next > before ? api.code.none : error || -1 };
    };
    while (next < end) await this.#atLeader(`a read at offset ${next}`, read);
  }
}

interface Result {
  readonly error: number;
}
type Send<T> = (connection: Connection) => Promise<T>;

/** Returns null if the node does not respond. */
async function attempt<T>(
  address: string,
  send: Send<T>,
  timeoutMs = requestTimeoutMs,
): Promise<T | null> {
  let connection: Connection | undefined;
  const timer = setTimeout(() => connection?.close(), timeoutMs);
  try {
    connection = await Connection.open(address);
    return await send(connection);
  } catch (error) {
    if (error instanceof ConnectionLost) return null;
    throw error;
  } finally {
    clearTimeout(timer);
    connection?.close();
  }
}

async function retry<T extends Result>(what: string, send: () => Promise<T | null>): Promise<T> {
  for (const deadline = performance.now() + deadlineMs; ; await Bun.sleep(200)) {
    const result = await send();
    if (result?.error === api.code.none) return result;
    ok(
      performance.now() < deadline,
      `${what} keeps failing with ${result?.error ?? "no response"}`,
    );
  }
}

async function leaderOf(topic: string): Promise<string | null> {
  const found = await attempt(anyNode().address, (to) => api.clusterMetadata(to, [topic]));
  return found?.nodes.get(found.topics[0]?.partitions[0]?.leader ?? -1) ?? null;
}

function anyNode() {
  return cluster.server(victim === 1 ? 2 : 1);
}

function http(path: string, method = "GET"): Promise<Response> {
  return fetch(`${/HTTP\s+(http:\S+)/.exec(anyNode().log())?.[1]}/v1/${path}`, { method });
}

interface NodeStatus {
  readonly node: number;
  readonly state: string;
  readonly recovering: boolean;
  readonly replicaCount: number;
}

function untilVictim(what: string, condition: (status: NodeStatus) => boolean): Promise<void> {
  const isMet = async (): Promise<boolean> => {
    await Bun.sleep(500);
    const body: { items?: NodeStatus[] } = await (await http("nodes")).json();
    return body.items?.some((each) => each.node === victim && condition(each)) === true;
  };
  return until(`node ${victim} is ${what}`, isMet, deadlineMs);
}

function post(path: string): Promise<void> {
  return until(`POST ${path} succeeds`, async () => (await http(path, "POST")).ok, deadlineMs);
}

async function changeRetention(): Promise<void> {
  const next = (): Retention => ({
    ms: random.pick([-1, 3_600_000, 20_000, 5000, 5000]),
    bytes: random.pick([-1, -1, -1, 20 * batchBytes, 100 * batchBytes]),
  });
  await Promise.all(logs.map((log) => log.configure(next())));
}

/** The configs change during each fault, so the node returns with old ones. */
const faults: Readonly<Record<string, () => Promise<void>>> = {
  async pause() {
    const { pid } = cluster.server(victim);
    process.kill(pid, "SIGSTOP");
    await changeRetention();
    await Bun.sleep(random.below(8000));
    process.kill(pid, "SIGCONT");
    await untilVictim("active", ({ state }) => state === "active");
  },
  async drain() {
    await post(`nodes/${victim}/drain`);
    await changeRetention();
    await untilVictim("drained", ({ replicaCount }) => replicaCount === 0);
    await post(`nodes/${victim}/undrain`);
  },
  async "replace the disk of"() {
    await (await cluster.wipe(victim)).whenReady();
    await changeRetention();
    await untilVictim("rebuilt", ({ state, recovering }) => state === "active" && !recovering);
  },
};

function report(text: string): void {
  console.log(`${Math.round(process.uptime())} s: ${text}`);
}

/** Runs each fault at least once. */
async function injectFaults(): Promise<void> {
  const endAt = performance.now() + Number(flags.minutes) * 60_000;
  await changeRetention();
  const cycle = Object.entries(faults).flatMap((each) =>
    each[0] === "pause" ? [each, each] : [each],
  );
  for (let round = 0; ; round += 1)
    for (const [name, inject] of random.sample(cycle, cycle.length)) {
      await Bun.sleep(4000);
      ok(
        cluster.servers.values().every(({ running }) => running),
        "a node has exited",
      );
      ok(!cluster.hasLogged("bucket-conflict"), "a node took its cluster for a copy");
      if (round > 0 && performance.now() >= endAt) return;
      victim = random.pick(nodes);
      report(`${name} node ${victim}`);
      await inject();
    }
}

async function expectShrinking(log: Log, retention: Retention, countMax: number): Promise<void> {
  await log.configure(retention);
  const what = `${log.name} has at most ${countMax} batches under ${JSON.stringify(retention)}`;
  const { end } = log.model;
  const hasShrunk = async (): Promise<boolean> => {
    await Bun.sleep(500);
    const { start, count } = await log.checkStart();
    return start >= end && count <= countMax;
  };
  await until(what, hasShrunk, deadlineMs);
}

async function run(): Promise<void> {
  let isRunning = true;
  const repeat = async (step: () => Promise<void>, pauseMs: number): Promise<void> => {
    for (; isRunning; await Bun.sleep(pauseMs)) await step();
  };
  const script = async (): Promise<void> => {
    await injectFaults();
    for (const log of logs) {
      await log.checkRecords();
      const { start } = await log.checkStart();
      report(
        `${log.name}: ${log.model.end} records, ${start} deleted, ${log.verifiedCount} reads of batches`,
      );
    }
    report("waiting for retention.bytes, under writes");
    await Promise.all(
      logs.map((log) => expectShrinking(log, { ms: -1, bytes: 20 * batchBytes }, 40)),
    );
    isRunning = false;
  };
  await Promise.all([
    script(),
    ...logs.map((log) => repeat(() => log.write(), writeIntervalMs)),
    ...logs.map((log) => repeat(() => log.checkRecords(), checkIntervalMs)),
  ]);
  const hasChunks = (): boolean => existsSync(join(bucket, "chunks"));
  ok(hasChunks(), "nothing was uploaded");
  report("waiting for retention.ms");
  await Promise.all(logs.map((log) => expectShrinking(log, { ms: 1000, bytes: -1 }, 0)));
  await until("the bucket has no chunks", () => !hasChunks(), deadlineMs);
  report("every record that had to be kept was readable, and the expired ones are gone");
}

async function createLog(strategy: string, isTiered: boolean): Promise<Log> {
  const name = isTiered ? `${strategy}-tiered` : strategy;
  const configs = {
    "pyralog.copyset.strategy": strategy,
    "retention.ms": "-1",
    ...(isTiered && { "remote.storage.enable": "true", "local.retention.ms": "1000" }),
  };
  const send = (to: Connection) => api.createTopic(to, name, { replicationFactor: 3, configs });
  await retry(`creating ${name}`, () => attempt(anyNode().address, send, deadlineMs));
  return new Log(name);
}

exitOnSignals();
const bucket = scratchDir("bucket");
const logs: Log[] = [];
/** The node of the current or last fault. */
let victim = 0;
const cluster = await Cluster.start(nodes.length, {
  canRebalance: true,
  node: {
    "server.http_addr": "127.0.0.1:0",
    "kafka.log_retention_check_interval_ms": 1000,
    "storage.remote.url": `file://${bucket}`,
    "storage.remote.upload_interval_ms": 1000,
    "storage.remote.snapshot_interval_ms": 1000,
    "storage.remote.snapshot_retention_ms": 1000,
    "storage.remote.cleanup_interval_ms": 2000,
  },
});
try {
  for (const strategy of strategies)
    for (const isTiered of [false, true]) logs.push(await createLog(strategy, isTiered));
  await run();
} catch (error) {
  for (const [id, server] of cluster.servers) console.error(`node ${id}:\n${server.logTail()}`);
  console.error(`seed ${flags.seed} failed:`, error instanceof Error ? error.message : error);
  process.exitCode = 1;
} finally {
  await cluster.dispose();
  removeScratchDir(bucket);
}
process.exit();
