// Runs a changing mix of hostile clients against every listener of one node of a cluster.
//
//   bun bench/endurance/hostile.ts [--minutes 10] [--limit 1GiB] [--nodes 3] [--no-quorum] [--seed 1]
//     [--nice 0] [--partitions 0] [--producers 0]
//
// A well-behaved user and the administrator use every listener, first alone and then during the
// attack. With --no-quorum, the other nodes are killed after a quarter of the attack. Prints a JSON
// summary, which includes the user's produce latency. Exits with 0 if every node stays below
// server.memory_limit, none exits, and no request of those two fails while there is a quorum. The
// first failure ends the run. To compare latencies on a small machine, give the attackers a low
// priority with --nice 19. --partitions first adds that many idle topics of one partition, and
// --producers has that many idempotent producers write one record to each that the node leads.

import { readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { ErrorCode } from "../../src/base/error_code.ts";
import { produce } from "../../test/harness/kafka/apis.ts";
import { encodeBatch } from "../../test/harness/kafka/batch.ts";
import { BodyWriter, Connection } from "../../test/harness/kafka/connection.ts";
import { Child, exitOnSignals } from "../../test/harness/process/child.ts";
import { describeMachine } from "../../test/harness/process/machine.ts";
import { peakRssBytes } from "../../test/harness/process/proc.ts";
import { Cluster } from "../../test/harness/servers/cluster.ts";
import { login } from "../../test/harness/servers/secured.ts";
import {
  batchOf,
  call,
  ledPartition,
  openKafka,
  provision,
  settingsFor,
  type Target,
  targetOf,
  userOf,
  wellBehaved,
} from "../../test/node/hostile/target.ts";
import { rounded } from "../harness/stats.ts";

const { values: options } = parseArgs({
  options: {
    minutes: { type: "string", default: "10" },
    limit: { type: "string", default: "1GiB" },
    nodes: { type: "string", default: "3" },
    nice: { type: "string", default: "0" },
    partitions: { type: "string", default: "0" },
    producers: { type: "string", default: "0" },
    seed: { type: "string", default: "1" },
    "no-quorum": { type: "boolean", default: false },
  },
});

/** The log lines that explain a failed request. */
const clusterEvents = /^\{(?!.*"logger":"audit").*/gm;
const topicsPerRequest = 200;
const peakIntervalMs = 250;
const failures: string[] = [];
let requests = 0;

/** Repeats `request` until `ms` have passed, and returns its latencies in ms. */
async function repeat(name: string, ms: number, pauseMs: number, request: () => Promise<unknown>) {
  const latencies: number[] = [];
  for (const end = performance.now() + ms; failures.length === 0; await Bun.sleep(pauseMs)) {
    const start = performance.now();
    if (start >= end) break;
    requests += 1;
    await request().catch((error) =>
      failures.push(`${new Date().toISOString()} ${name}: ${error}`),
    );
    latencies.push(performance.now() - start);
  }
  return latencies.sort((a, b) => a - b);
}

/** Returns the percentiles of the time that a 1 KB Kafka produce takes. */
async function work(target: Target, ms: number) {
  const connection = await openKafka(target);
  const partition = await ledPartition(connection, "o-writes");
  const [latencies] = await Promise.all([
    repeat("produce", ms, 10, async () => {
      const { error } = await produce(connection, "o-writes", partition, batchOf(1000));
      if (error !== 0) throw new Error(`error ${error}`);
    }),
    ...Object.entries(wellBehaved).map(([name, use]) => repeat(name, ms, 2000, () => use(target))),
  ]);
  connection.close();
  const at = (fraction: number) => rounded(latencies[Math.floor(fraction * latencies.length)] ?? 0);
  return { p50: at(0.5), p99: at(0.99) };
}

async function createTopics(connection: Connection, names: readonly string[]): Promise<void> {
  const body = new BodyWriter().int32(names.length);
  for (const name of names) body.string(name).int32(1).int16(-1).int32(0).int32(0);
  const response = await connection.request(19, 4, body.int32(30_000).int8(0));
  response.int32();
  response.array(() => {
    const name = response.string();
    const error = response.int16();
    const message = response.nullableString();
    if (error !== ErrorCode.NONE)
      throw new Error(`CreateTopics ${name}: error ${error}, ${message}`);
  });
}

async function writeToTopics(connection: Connection, names: readonly string[], id: number) {
  const record = { key: null, value: Buffer.alloc(10), timestamp: Date.now() };
  const batch = encodeBatch([record], { producer: { id, epoch: 0, sequence: 0 } });
  const body = new BodyWriter().string(null).int16(-1).int32(30_000).int32(names.length);
  for (const name of names) body.string(name).int32(1).int32(0).bytes(batch);
  const response = await connection.request(0, 3, body);
  response.array(() => {
    const name = response.string();
    response.int32();
    response.int32();
    const error = response.int16();
    response.int64(); // base offset
    response.int64(); // log append time
    if (error !== ErrorCode.NONE && error !== ErrorCode.NOT_LEADER_OR_FOLLOWER)
      throw new Error(`Produce to ${name}: error ${error}`);
  });
}

/** Throws if the topics exceed the metadata limit. */
async function addIdleTopics(target: Target, count: number, producerCount: number): Promise<void> {
  const connection = await Connection.open(`127.0.0.1:${target.kafka}`);
  await login(connection, userOf("tenant"));
  const names = Array.from({ length: count }, (_, index) => `t${index}`);
  for (let first = 0; first < count; first += topicsPerRequest) {
    const part = names.slice(first, first + topicsPerRequest);
    await createTopics(connection, part);
    for (let id = 0; id < producerCount; id += 1) await writeToTopics(connection, part, id);
  }
  connection.close();
}

/** Each line of the attackers' log has a time and the attacks that run from then on. */
function lastLineOf(logPath: string): string {
  return readFileSync(logPath, "utf8").trimEnd().split("\n").at(-1) ?? "";
}

async function run(cluster: Cluster): Promise<boolean> {
  const attacked = cluster.server(1);
  const target = targetOf(attacked);
  const ms = Number(options.minutes) * 60_000;
  await provision(target);
  await addIdleTopics(target, Number(options.partitions), Number(options.producers));
  const metrics: string = await call(target.metrics, "admin", "GET /metrics");
  const limit = Number(/^pyralog_memory_limit_bytes (\S+)/m.exec(metrics)?.[1]);
  const usual = await work(target, Math.min(ms / 4, 30_000));
  const program = join(import.meta.dir, "../../test/node/hostile/attacks.ts");
  const logPath = join(tmpdir(), `pyralog-hostile-${process.pid}.log`);
  const args = [JSON.stringify(target), options.seed, String(limit / 512e6)];
  const attackers = new Child({
    command: ["nice", "-n", options.nice, process.execPath, program, ...args],
    logPath,
  });
  const peaks = new Map<number, number>();
  const exited: number[] = [];
  const inspect = (): void => {
    for (const [id, server] of cluster.servers)
      if (server.running) peaks.set(id, peakRssBytes(server.pid));
      else if (!peaks.has(id)) exited.push(id);
  };
  let peak = { bytes: 0, attacks: "" };
  const peakTimer = setInterval(() => {
    const bytes = attacked.running ? peakRssBytes(attacked.pid) : 0;
    if (bytes > peak.bytes) peak = { bytes, attacks: lastLineOf(logPath) };
  }, peakIntervalMs);
  try {
    const attack = await work(target, options["no-quorum"] ? ms / 4 : ms);
    inspect();
    if (options["no-quorum"] && failures.length === 0) {
      for (const [id, server] of cluster.servers)
        if (id > 1 && server.running) await server.kill9();
      await Bun.sleep(0.75 * ms);
      peaks.delete(1);
      inspect();
    }
    if (!attackers.running) failures.push(`the attackers exited; see ${logPath}`);
    const passed = failures.length + exited.length === 0 && Math.max(...peaks.values()) <= limit;
    const report = {
      case: "hostile",
      passed,
      limit_mb: Math.round(limit / 1e6),
      peak_rss_mb: [...peaks].map(([node, bytes]) => ({ node, mb: Math.round(bytes / 1e6) })),
      attacks_at_peak: peak.attacks,
      exited,
      requests,
      failed: failures.length,
      failures: failures.slice(0, 20),
      produce_ms: { usual, attack, p99_ratio: rounded(attack.p99 / usual.p99) },
      attack_log: logPath,
      ...describeMachine(tmpdir()),
      command: ["bun bench/endurance/hostile.ts", ...process.argv.slice(2)].join(" "),
    };
    console.log(JSON.stringify(report));
    for (const id of exited) console.error(cluster.server(id).logTail());
    if (failures.length > 0)
      for (const [id, server] of cluster.servers)
        for (const line of server.log().match(clusterEvents)?.slice(-30) ?? [])
          console.error(`node ${id}: ${line}`);
    return passed;
  } finally {
    clearInterval(peakTimer);
    attackers.kill("SIGKILL");
  }
}

exitOnSignals();
const cluster = await Cluster.start(Number(options.nodes), {
  node: {
    ...settingsFor(options.limit),
    "replication.replication_factor": Math.min(3, Number(options.nodes)),
  },
});
try {
  process.exitCode = (await run(cluster)) ? 0 : 1;
} finally {
  await cluster.dispose();
}
process.exit();
