// Runs three nodes with a CPU quota each, as under a Kubernetes limit, and with the default failure
// timeouts. At 200 records per second no leader may change, and a rolling restart must then succeed.
// With --baseline, it only prints the produce latency of new clusters of this version and of a commit.
// Needs root and cgroup v1.
//
//   bun test/cluster/load/cpu_quota.ts [--seconds 600] [--cores 0.25] [--baseline COMMIT [--pairs 3]]

import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { Client } from "../../../src/client/client.ts";
import { exitOnSignals, freePorts, output } from "../../harness/process/child.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { nodeCommand } from "../../harness/servers/pyralog.ts";
import { buildRelease } from "../../harness/tools/releases.ts";

const { values: flags } = parseArgs({
  options: {
    seconds: { type: "string", default: "600" },
    cores: { type: "string", default: "0.25" },
    baseline: { type: "string" },
    pairs: { type: "string", default: "3" },
  },
});
const ids = [1, 2, 3];
const topic = "load";
const periodUs = 100_000;
const cpuController = "/sys/fs/cgroup/cpu";

/** Creates a cgroup below that of this process, and removes it on exit. */
function createGroup(id: number): string {
  if (!existsSync(cpuController))
    throw new Error(`${cpuController} is missing; mount the cpu controller of cgroup v1`);
  const [, own = "/"] = /\bcpu\b.*:(.*)/.exec(readFileSync("/proc/self/cgroup", "utf8")) ?? [];
  const path = join(cpuController, own, `pyralog-${process.pid}-${id}`);
  mkdirSync(path);
  process.on("exit", () => {
    // The nodes of an interrupted run have been killed, but may still be exiting.
    for (let i = 0; i < 100 && readFileSync(join(path, "tasks"), "utf8") !== ""; i += 1)
      Bun.sleepSync(50);
    rmdirSync(path);
  });
  writeFileSync(join(path, "cpu.cfs_period_us"), `${periodUs}`);
  writeFileSync(join(path, "cpu.cfs_quota_us"), `${Math.round(Number(flags.cores) * periodUs)}`);
  return path;
}

exitOnSignals();
const groups = ids.map(createGroup);
const httpAddresses = freePorts(ids.length).map((port) => `127.0.0.1:${port}`);

function startCluster(executable: readonly string[]): Promise<Cluster> {
  const enterGroup = 'echo $$ > "$0/cgroup.procs" && exec "$@"';
  return Cluster.start(ids.length, {
    executableOf: (id) => ["sh", "-c", enterGroup, groups[id - 1] ?? "", ...executable],
    settingsOf: (id) => ({ "server.http_addr": httpAddresses[id - 1] ?? "" }),
    hasDefaultTimeouts: true,
    canRebalance: true,
  });
}

const bootstrapOf = (cluster: Cluster) => ids.map((id) => cluster.server(id).address);

/** Throws unless every record is acknowledged. */
async function produce(cluster: Cluster, name: string, seconds: string): Promise<void> {
  const target = ["-b", bootstrapOf(cluster).join(), "-o", "json"];
  const load = ["bench", topic, "--keep", "--rate", "200", "--duration", `${seconds}s`];
  const { records, failed, latencyMs } = JSON.parse(
    await output([...nodeCommand(), ...load, ...target]),
  );
  const latencies = ["p50", "p99", "max"].map((key) => `${key} ${latencyMs[key].toFixed(0)} ms`);
  console.log(`${name}: ${records} records, ${latencies.join(", ")}`);
  if (failed > 0) throw new Error(`${failed} records were not acknowledged`);
}

async function checkLeaders(cluster: Cluster): Promise<void> {
  await using cleanup = new AsyncDisposableStack();
  const client = new Client({ bootstrap: bootstrapOf(cluster) });
  const { admin } = cleanup.adopt(client, () => client.close());
  await admin.createTopic({ name: topic, partitions: 6, replicas: 3 });
  await cluster.waitForTopic(topic);
  const leaders = async () =>
    (await admin.topic(topic)).partitions
      .map((each) => `${each.leader}@${each.leaderEpoch}`)
      .join(" ");
  const before = await leaders();
  await produce(cluster, "steady load", flags.seconds);
  const after = await leaders();
  const logs = ids.map((id) => cluster.server(id).log()).join("\n");
  console.log(`leaders and epochs were ${before}, and are ${after}`);
  if (after === before && !/node-(fenced|disk-impaired|isolated)/.test(logs)) return;
  console.error(`${logs}\na partition has a new epoch, or a node was taken out of service`);
  process.exitCode = 1;
}

async function restartInTurn(cluster: Cluster): Promise<void> {
  const env = { PYRALOG_HTTP: httpAddresses.join() };
  const waitUntilSafe = (id: number) =>
    output([...nodeCommand(), "cluster", "restart-check", `${id}`, "--wait", "2m"], { env });
  for (const id of ids) {
    await waitUntilSafe(id);
    await cluster.server(id).stop();
    await cluster.server(id).start();
    console.log(`restarted node ${id}`);
  }
  await waitUntilSafe(1);
}

if (flags.baseline === undefined) {
  const cluster = await startCluster(nodeCommand());
  await checkLeaders(cluster);
  await Promise.all([restartInTurn(cluster), produce(cluster, "rolling restart", "40")]);
  await cluster.dispose();
} else {
  const versions = { [flags.baseline]: [buildRelease(flags.baseline)], current: nodeCommand() };
  for (let pair = 0; pair < Number(flags.pairs); pair += 1)
    for (const [name, executable] of Object.entries(versions)) {
      const cluster = await startCluster(executable);
      await produce(cluster, name, flags.seconds);
      await cluster.dispose();
    }
}
