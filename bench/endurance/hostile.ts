// Runs a changing mix of hostile clients against every listener of one node of a cluster.
//
//   bun bench/endurance/hostile.ts [--minutes 10] [--limit 512MB] [--nodes 3] [--no-quorum] [--seed 1]
//     [--nice 0]
//
// A well-behaved user and the administrator use every listener, first alone and then during the
// attack. With --no-quorum, the other nodes are killed after a quarter of the attack. Prints a JSON
// summary, which includes the user's produce latency. Exits with 0 if every node stays below
// server.memory_limit, none exits, and no request of those two fails while there is a quorum. The
// first failure ends the run. To compare latencies on a small machine, give the attackers a low
// priority with --nice 19.

import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { produce } from "../../test/harness/kafka/apis.ts";
import { Child, exitOnSignals } from "../../test/harness/process/child.ts";
import { describeMachine } from "../../test/harness/process/machine.ts";
import { peakRssBytes } from "../../test/harness/process/proc.ts";
import { Cluster } from "../../test/harness/servers/cluster.ts";
import {
  batchOf,
  call,
  ledPartition,
  openKafka,
  provision,
  settingsFor,
  type Target,
  targetOf,
  wellBehaved,
} from "../../test/hostile/target.ts";
import { rounded } from "../harness/stats.ts";

const { values: options } = parseArgs({
  options: {
    minutes: { type: "string", default: "10" },
    limit: { type: "string", default: "512MB" },
    nodes: { type: "string", default: "3" },
    nice: { type: "string", default: "0" },
    seed: { type: "string", default: "1" },
    "no-quorum": { type: "boolean", default: false },
  },
});

/** The log lines that explain a failed request. */
const clusterEvents = /^\{(?!.*"logger":"audit").*/gm;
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

async function run(cluster: Cluster): Promise<boolean> {
  const attacked = cluster.server(1);
  const target = targetOf(attacked);
  const ms = Number(options.minutes) * 60_000;
  await provision(target);
  const metrics: string = await call(target.metrics, "admin", "GET /metrics");
  const limit = Number(/^pyralog_memory_limit_bytes (\S+)/m.exec(metrics)?.[1]);
  const usual = await work(target, Math.min(ms / 4, 30_000));
  const program = join(import.meta.dir, "../../test/hostile/attacks.ts");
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
