// Measures what tracing at the default sample ratio costs. The cost is per request, so each request
// has one record. The collector discards the spans, and its CPU is not counted.
//
// Consecutive runs vary by far more than that cost. So three clusters receive the same fixed rate at
// the same time: one with tracing and two without. The difference between the last two is the noise.

import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare } from "../harness/rounds.ts";
import { leaderOf, replaceTopic } from "../harness/servers.ts";
import { measureLatency } from "../load/open_loop.ts";
import type { System } from "../systems/system.ts";
import { startSystem } from "../systems/systems.ts";

const topic = "tracing";

async function cpuMicrosPerRequest(
  system: System,
  requestsPerSecond: number,
  count: number,
): Promise<number> {
  const { address } = await leaderOf(system, topic);
  const meter = startCpuMeter(system);
  await measureLatency({
    address,
    topic,
    sizeBytes: 100,
    requestsPerSecond,
    count,
    warmupCount: 0,
  });
  return (meter().seconds * 1e6) / count;
}

export async function benchTracing(options: Options): Promise<void> {
  const { rate, quick, count = quick ? 500 : 6 * rate } = options;
  using collector = Bun.serve({ hostname: "127.0.0.1", port: 0, fetch: () => new Response() });
  await using cleanup = new AsyncDisposableStack();
  const start = async (...more: string[]) => {
    const system = await startSystem("pyralog", {
      ...options,
      settings: [...options.settings, ...more],
    });
    cleanup.defer(() => system.stop());
    await replaceTopic(system, topic, 1, undefined);
    // Warms up the JIT.
    await cpuMicrosPerRequest(system, 15 * rate, quick ? count : 10 * count);
    return () => cpuMicrosPerRequest(system, rate, count);
  };
  const [traced, first, second] = await Promise.all([
    start(`observability.tracing_endpoint=${collector.url.href}`),
    start(),
    start(),
  ]);
  const measure = async () => {
    const [on, off, control] = await Promise.all([traced(), first(), second()]);
    return {
      cpu_us_per_request: on,
      overhead_percent: 100 * ((2 * on) / (off + control) - 1),
      noise_percent: 100 * (control / off - 1),
    };
  };
  await measure();
  await compare([{ name: "pyralog", measure }], options, { rate, count });
}
