// Produces to a healthy cluster while busy loops saturate every core. Any fenced
// node or controller election is a false positive of the failure detector.

import { availableParallelism } from "node:os";
import { join } from "node:path";
import { Child, removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import { freshClusterSide } from "../harness/fresh_clusters.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { backgroundProducer } from "../load/rdkafka.ts";
import type { Options } from "../harness/options.ts";
import type { System } from "../systems/system.ts";
import { steadyRate } from "../load/steady.ts";
import { compare, type Figures } from "../harness/rounds.ts";
import { startSystem } from "../systems/systems.ts";

const topic = "load";
/** Lets the cluster stabilize before measuring. */
const pauseMs = 3_000;

function countEvents(system: System, event: string): number {
  return system.log().split(`"event":"${event}"`).length - 1;
}

/** Starts one busy loop per core. */
function saturateCores(folder: string): readonly Child[] {
  const command = ["sh", "-c", "while :; do :; done"];
  return Array.from({ length: availableParallelism() }, (_, index) => {
    return new Child({ command, logPath: join(folder, `busy-${index}.log`) });
  });
}

export async function benchFalseAlarms(options: Options): Promise<void> {
  const { nodes, quick } = options;
  const minutes = quick ? 0.05 : 2;
  const side = freshClusterSide({
    name: "pyralog",
    start: () => startSystem("pyralog", options),
    async setUp({ address, topicConfigs, replicationFactor }) {
      const client = await KafkaClient.connect(address);
      await client.createTopic(topic, nodes, topicConfigs, replicationFactor);
      client.close();
      await Bun.sleep(pauseMs);
    },
    async measure(system): Promise<Figures> {
      const folder = scratchDir("busy");
      const events = () =>
        [countEvents(system, "raft-leader"), countEvents(system, "node-fenced")] as const;
      const [electionsBefore, fencedBefore] = events();
      const count = steadyRate * 60 * (minutes + 1);
      const shape = { sizeBytes: 100, count, lingerMs: 0, batchRecords: 10_000 };
      const load = { ...shape, address: system.address, topic, rate: steadyRate };
      const producer = backgroundProducer(load);
      const busy = saturateCores(folder);
      try {
        await Bun.sleep(minutes * 60_000);
        const [elections, fenced] = events();
        return { minutes, elections: elections - electionsBefore, fenced: fenced - fencedBefore };
      } finally {
        for (const child of busy) child.kill("SIGKILL");
        await Promise.all([producer.kill(), ...busy.map((child) => child.exited)]);
        removeScratchDir(folder);
      }
    },
  });
  await compare([side], options);
}
