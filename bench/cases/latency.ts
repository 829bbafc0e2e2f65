// Measures the latency of single-record Produce requests with acks=all, at a fixed rate. On one node,
// each round also measures a minimal durable server, which shows what the disk allows.

import { join } from "node:path";
import {
  Child,
  freePort,
  removeScratchDir,
  scratchDir,
  waitUntil,
} from "../../test/harness/process/child.ts";
import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUpJit } from "../harness/rounds.ts";
import { leaderOf, type Server, withTopic } from "../harness/servers.ts";
import { latencyFigures, measureLatency } from "../load/open_loop.ts";
import { nativeProgram } from "../native/native.ts";

const topic = "latency";
/** At the full rate, a Kafka cluster on a small machine would show its queues instead. */
const clusterRateShare = 0.5;

/** Its file is on the same file system as the nodes' data. Returns its address. */
async function startMinimalServer(cleanup: AsyncDisposableStack): Promise<string> {
  const [folder, port] = [cleanup.adopt(scratchDir("minimal"), removeScratchDir), freePort()];
  const child = new Child({
    command: [await nativeProgram("minimal_server"), `${port}`, join(folder, "data")],
    logPath: join(folder, "server.log"),
  });
  cleanup.defer(async () => void (await child.stop()));
  await waitUntil("the minimal server listens", child, 30_000, () => child.log() || undefined);
  return `127.0.0.1:${port}`;
}

export async function benchLatency(servers: readonly Server[], options: Options): Promise<void> {
  const rate = Math.ceil(options.rate * (options.nodes > 1 ? clusterRateShare : 1));
  const count = options.count ?? (options.quick ? 100 : 4 * rate);
  const measure = async (address: string, speedup = 1) =>
    latencyFigures(
      await measureLatency({
        address,
        topic,
        sizeBytes: 100,
        requestsPerSecond: speedup * rate,
        count: speedup * count + 20,
        warmupCount: 20,
      }),
    );
  const sides = servers.map(
    ({ name, system }): Side => ({
      name,
      async measure(round) {
        const { address } = await leaderOf(system, topic);
        const meter = startCpuMeter(system);
        return { ...(await measure(address, round < 0 ? 4 : 1)), jit_share: meter().jitShare };
      },
    }),
  );
  await withTopic(servers, topic, 1, async () => {
    await warmUpJit(sides, options, 15);
    await using cleanup = new AsyncDisposableStack();
    if (options.nodes === 1) {
      const address = await startMinimalServer(cleanup);
      sides.push({ name: "minimal", measure: () => measure(address) });
    }
    await compare(sides, options, { rate, count });
  });
}
