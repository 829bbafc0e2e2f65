// Latency of single-record Produce requests with acks=all: fixed rate, open loop, one connection.

import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUpJit } from "../harness/rounds.ts";
import { leaderOf, type Server, withTopic } from "../harness/servers.ts";
import { latencyFigures, measureLatency } from "../load/open_loop.ts";

const topic = "latency";
/**
 * Kafka handles one request per connection at a time. At a higher rate, a cluster on a small machine
 * would show the growth of that queue instead of its latency.
 */
const clusterRateShare = 0.25;

export async function benchLatency(servers: readonly Server[], options: Options): Promise<void> {
  const rate = Math.ceil(options.rate * (options.nodes > 1 ? clusterRateShare : 1));
  const count = options.count ?? (options.quick ? 100 : 3 * rate);
  const load = { topic, sizeBytes: 100, warmupCount: 20, count: count + 20 };
  const sideOf = ({ name, system }: Server): Side => ({
    name,
    async measure(round) {
      const { address } = await leaderOf(system, topic);
      const meter = startCpuMeter(system);
      const requestsPerSecond = round < 0 ? 4 * rate : rate;
      const latency = await measureLatency({ ...load, address, requestsPerSecond });
      return { ...latencyFigures(latency), jit_share: meter().jitShare };
    },
  });
  await withTopic(servers, topic, 1, async () => {
    const sides = servers.map(sideOf);
    await warmUpJit(sides, options, 6 * options.nodes);
    await compare(sides, options, { rate, count });
  });
}
