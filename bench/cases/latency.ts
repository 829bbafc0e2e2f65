// Measures the latency of single-record Produce requests with acks=all, at a fixed rate. Each round
// also measures as many minimal servers, which show what the machine allows. The `os` workload gives
// Pyralog's topic that durability, and the minimal servers then do not sync.

import { join } from "node:path";
import {
  Child,
  freePort,
  output,
  removeScratchDir,
  scratchDir,
  waitUntil,
} from "../../test/harness/process/child.ts";
import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUpJit } from "../harness/rounds.ts";
import { leaderOf, type Server, withTopic } from "../harness/servers.ts";
import { percentile } from "../harness/stats.ts";
import { nativeProgram } from "../native/native.ts";

const recordBytes = 100;
/** The first requests of new connections are not counted. */
const skipped = 20;

async function measure(address: string, topic: string, rate: number, count: number) {
  const numbers = [recordBytes, rate, skipped + count].map(String);
  const text = await output([await nativeProgram("open_loop"), address, topic, ...numbers]);
  const micros = text
    .trimEnd()
    .split("\n")
    .slice(skipped)
    .map((line) => Number(line) / 1000);
  return {
    p50_us: percentile(micros, 0.5),
    p90_us: percentile(micros, 0.9),
    p99_us: percentile(micros, 0.99),
    max_us: percentile(micros, 1),
  };
}

/** Its file is on the same file system as the nodes' data. Returns its port. */
async function startMinimalServer(
  cleanup: AsyncDisposableStack,
  durability: "fsync" | "os",
  followerPorts: readonly number[] = [],
): Promise<number> {
  const folder = cleanup.adopt(scratchDir("minimal"), removeScratchDir);
  const port = freePort();
  const child = new Child({
    command: [
      await nativeProgram("minimal_server"),
      join(folder, "data"),
      durability,
      ...[port, ...followerPorts].map(String),
    ],
    logPath: join(folder, "server.log"),
  });
  cleanup.defer(async () => void (await child.stop()));
  await waitUntil("the minimal server listens", child, 30_000, () => child.log() || undefined);
  return port;
}

async function compareLatency(
  servers: readonly Server[],
  options: Options,
  workload: string,
): Promise<void> {
  const topic = `latency-${workload}`;
  // At the higher rate, a Kafka cluster on a small machine would show its queues instead.
  const rate = options.nodes === 1 ? 500 : 250;
  const count = options.count ?? (options.quick ? 100 : 4 * rate);
  const sides = servers.map(
    ({ name, system }): Side => ({
      name,
      async measure(round) {
        const { address } = await leaderOf(system, topic);
        const speedup = round < 0 ? 4 : 1;
        const meter = startCpuMeter(system);
        return {
          ...(await measure(address, topic, speedup * rate, speedup * count)),
          jit_share: meter().jitShare,
        };
      },
    }),
  );
  await withTopic(servers, topic, 1, async () => {
    await warmUpJit(sides, options, 15);
    await using cleanup = new AsyncDisposableStack();
    const durability = workload === "os" ? "os" : "fsync";
    const followers: number[] = [];
    while (followers.length < options.nodes - 1)
      followers.push(await startMinimalServer(cleanup, durability));
    const address = `127.0.0.1:${await startMinimalServer(cleanup, durability, followers)}`;
    sides.push({ name: "minimal", measure: () => measure(address, topic, rate, count) });
    await compare(sides, options, workload);
  });
}

export async function benchLatency(servers: readonly Server[], options: Options): Promise<void> {
  const topicConfigs = { "pyralog.durability": "os" };
  const unsynced = servers.map(({ name, system }) => ({
    name,
    system: name.startsWith("kafka") ? system : { ...system, topicConfigs },
  }));
  for (const workload of options.workloads)
    await compareLatency(workload === "os" ? unsynced : servers, options, workload);
}
