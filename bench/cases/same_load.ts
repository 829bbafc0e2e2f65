// Compares what a record costs in clusters of three and ten nodes. Every node gets the same load and
// the same warm-up. Both clusters run at once, so that sharing the machine's cores affects them equally.

import { startCpuMeter, startDataThreadMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Figures, warmUpJit } from "../harness/rounds.ts";
import { deleteAllRecords, waitForIdle, withServers, withTopic } from "../harness/servers.ts";
import { batchOf, connectProducers } from "../load/saturate.ts";
import type { System } from "../systems/system.ts";
import { recordBytes, recordsPer16k, scaleSettings } from "./saturation.ts";

const topic = "same-load";
const partitionsPerNode = 12;
/** Thirteen nodes at this rate do not fill two cores. */
const batchesPerNodeSecond = 48;

/** Sends `rounds` batches to each partition. The cost excludes what idle data threads use. */
async function measureCost(system: System, rounds: number, isPaced: boolean) {
  const batchesPerNode = rounds * partitionsPerNode;
  const durationMs = isPaced ? (1000 * batchesPerNode) / batchesPerNodeSecond : 0;
  const batch = batchOf(recordsPer16k, recordBytes);
  using producers = await connectProducers(system.address, topic, batch);
  const idle = startDataThreadMeter(system);
  await Bun.sleep(durationMs / 4);
  const idleSeconds = 4 * idle();
  const meter = startCpuMeter(system);
  const dataThreads = startDataThreadMeter(system);
  await producers.run(rounds, durationMs);
  const gigabytes = (system.members.length * batchesPerNode * recordsPer16k * recordBytes) / 1e9;
  return { secondsPerGb: (dataThreads() - idleSeconds) / gigabytes, jitShare: meter().jitShare };
}

async function compareSizes(three: System, ten: System, options: Options): Promise<void> {
  const rounds = options.quick ? 4 : 40;
  const side = (isPaced: boolean) => ({
    name: "pyralog",
    async prepare() {
      await Promise.all([three, ten].map((system) => deleteAllRecords(system, topic)));
      if (isPaced) await waitForIdle(ten);
    },
    async measure(): Promise<Figures> {
      const run = (system: System) => measureCost(system, (isPaced ? 1 : 3) * rounds, isPaced);
      const [small, large] = await Promise.all([run(three), run(ten)]);
      return {
        three_s_per_gb: small.secondsPerGb,
        ten_s_per_gb: large.secondsPerGb,
        jit_share: Math.max(small.jitShare, large.jitShare),
      };
    },
  });
  await warmUpJit([side(false)], options, 180);
  await warmUpJit([side(true)], options, 40);
  await compare([side(true)], options);
}

export function benchSameLoad(options: Options): Promise<void> {
  const settingsOf = (nodes: number) => [...(nodes > 5 ? scaleSettings : []), ...options.settings];
  const withCluster = (nodes: number, body: (system: System) => Promise<void>) =>
    withServers({ ...options, nodes, settings: settingsOf(nodes) }, (server) =>
      withTopic([server], topic, nodes * partitionsPerNode, () => body(server.system)),
    );
  return withCluster(3, (three) => withCluster(10, (ten) => compareSizes(three, ten, options)));
}
