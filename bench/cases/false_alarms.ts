// F5 of failover: a healthy cluster while programs that do nothing but compute want all cores, and a
// client writes. Nobody has to be fenced and no leader of the metadata replaced: each would be a pause
// for nothing.

import { availableParallelism } from "node:os";
import { join } from "node:path";
import { Child, removeScratchDir, scratchDir } from "../../test/harness/child.ts";
import type { Fresh } from "../harness/fresh_clusters.ts";
import { KafkaClient } from "../kafka_client.ts";
import { backgroundProducer } from "../load/rdkafka.ts";
import type { Options } from "../harness/options.ts";
import type { Peer } from "../systems/system.ts";
import { steadyRate } from "../load/steady.ts";
import type { Figures } from "../harness/rounds.ts";

const topic = "load";
/** The cluster comes to rest before it is watched. */
const restMs = 3_000;

function counted(peer: Peer, event: string): number {
  return peer.log().split(`"event":"${event}"`).length - 1;
}

/** So many programs per core that each core always has one to run. */
function busyCores(folder: string): readonly Child[] {
  const command = ["sh", "-c", "while :; do :; done"];
  return Array.from({ length: availableParallelism() }, (_, index) => {
    return new Child({ command, logPath: join(folder, `busy-${index}.log`) });
  });
}

export function falseAlarms(options: Options): Pick<Fresh, "settle" | "measure"> {
  const { minutes, nodes } = options;
  return {
    async settle({ address, topicConfigs, copies }) {
      const client = await KafkaClient.connect(address);
      await client.createTopic(topic, nodes, topicConfigs, copies);
      client.close();
      await Bun.sleep(restMs);
    },
    async measure(peer): Promise<Figures> {
      const folder = scratchDir("busy");
      const events = () => [counted(peer, "raft-leader"), counted(peer, "node-fenced")] as const;
      const [electionsBefore, fencedBefore] = events();
      const count = steadyRate * 60 * (minutes + 1);
      const shape = { sizeBytes: 100, count, lingerMs: 0, batchRecords: 10_000 };
      const load = { ...shape, address: peer.address, topic, rate: steadyRate };
      const producer = backgroundProducer(load);
      const busy = busyCores(folder);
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
  };
}
