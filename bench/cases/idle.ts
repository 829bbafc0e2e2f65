// Measures the CPU use and disk writes of an idle node with many partitions, each written once.

import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { singleRecordBatch } from "../../test/harness/kafka/batch.ts";
import type { Options } from "../harness/options.ts";
import { publish, sideReport } from "../report/report.ts";
import { type Figures, runRounds, type Side } from "../harness/rounds.ts";
import { type Server, withServers } from "../harness/servers.ts";

const topic = "idle";
const partitionsDefault = 10_000;
/**
 * Long enough for flushes, preallocation, garbage collection and the last checkpoint, which is
 * written within a minute.
 */
const pauseMs = 70_000;
const windowMs = 60_000;
const quickWindowMs = 10_000;

async function writeEach(address: string, partitions: number): Promise<void> {
  const client = await KafkaClient.connect(address);
  try {
    await client.createTopic(topic, partitions);
    const batch = singleRecordBatch(crypto.getRandomValues(new Uint8Array(100)), Date.now());
    await client.produceEach(topic, partitions, batch);
  } finally {
    client.close();
  }
}

function sideOf({ name, system }: Server, millis: number): Side {
  return {
    name,
    prepare: () => Promise.resolve(),
    async measure(): Promise<Figures> {
      const start = { cpu: system.cpuSeconds(), io: system.io(), ms: performance.now() };
      await Bun.sleep(millis);
      const seconds = (performance.now() - start.ms) / 1000;
      const written = system.io().diskWrittenBytes - start.io.diskWrittenBytes;
      return {
        cpu_percent: ((system.cpuSeconds() - start.cpu) / seconds) * 100,
        written_bytes_per_s: written / seconds,
        rss_mb: system.rssBytes() / 1e6,
      };
    },
  };
}

export async function benchIdle(options: Options, command: string): Promise<void> {
  const partitions = options.partitions ?? partitionsDefault;
  const millis = options.quick ? quickWindowMs : windowMs;
  await withServers(options, async (ours, others) => {
    const servers = [ours, ...others];
    for (const { system } of servers) await writeEach(system.address, partitions);
    await Bun.sleep(options.quick ? quickWindowMs : pauseMs);
    const runs = await runRounds(
      servers.map((server) => sideOf(server, millis)),
      options,
    );
    publish({
      options,
      folder: ours.system.folder,
      shape: { partitions, window_s: millis / 1000 },
      ours: sideReport(ours, runs),
      others: others.map((other) => sideReport(other, runs)),
      compared: { cpu_percent: "cost" },
      command,
    });
  });
}
