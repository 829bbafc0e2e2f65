// Measures a node with many partitions that each have a record: its memory, and the time from exec to
// the first acknowledged record after kill -9.

import { singleRecordBatch } from "../../test/harness/kafka/batch.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { removeScratchDir } from "../../test/harness/process/child.ts";
import { treeRssBytes } from "../../test/harness/process/proc.ts";
import { startUntilAcknowledged } from "../harness/first_ack.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side } from "../harness/rounds.ts";
import { prepareSystem } from "../systems/systems.ts";

export const partitionCount = 50_000;
const topics = Array.from({ length: 10 }, (_, index) => `partitions-${index}`);

export async function benchPartitions(options: Options): Promise<void> {
  const count = options.count ?? (options.quick ? 1000 : partitionCount);
  const perTopic = Math.ceil(count / topics.length);
  const batch = singleRecordBatch(new Uint8Array(100), Date.now());
  const settings = ["server.memory_limit=4GiB", ...options.settings];
  const config = prepareSystem("pyralog", { ...options, settings });
  let node = await startUntilAcknowledged(config);
  const side: Side = {
    name: "pyralog",
    async prepare() {
      const client = await KafkaClient.connect(node.address);
      for (const topic of topics) {
        await client.createTopic(topic, perTopic);
        await client.produceEach(topic, perTopic, batch);
      }
      client.close();
    },
    async measure() {
      const rssBytes = treeRssBytes(node.child.pid);
      node.child.kill("SIGKILL");
      await node.child.exited;
      node = await startUntilAcknowledged(config, topics.at(-1));
      return { rss_mb: rssBytes / 1e6, restart_ms: node.millis };
    },
  };
  try {
    await compare([side], options);
  } finally {
    await node.child.stop();
    removeScratchDir(config.folder);
  }
}
