// The bytes that one server writes for a compacted table: it is loaded in transactions, and then takes
// twice as many updates and deletes as it has keys. Records have about 250 bytes.

import { readFileSync } from "node:fs";
import { alterConfigs } from "../../test/harness/kafka/apis.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";
import { openNetwork } from "../../test/harness/kafka/transactional_producer.ts";
import { Table } from "../../test/harness/kafka/table.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Figures } from "../harness/rounds.ts";
import { withServers } from "../harness/servers.ts";
import type { System } from "../systems/system.ts";

const [partitions, valueBytes, brokerResource] = [4, 232, 4];
const updatesPerKey = 2;
/** The cleaner counts as idle once the server has hardly used the CPU for this long. */
const idleMs = 2000;

/** Bytes passed to write calls. The client reads no records, so responses add little. */
function writtenBytes({ pid }: System): number {
  return Number(/^wchar: (\d+)$/m.exec(readFileSync(`/proc/${pid}/io`, "utf8"))?.[1]);
}

async function waitUntilIdle(system: System): Promise<void> {
  for (let before = -Infinity; system.cpuSeconds() - before > (0.1 * idleMs) / 1000; ) {
    before = system.cpuSeconds();
    await Bun.sleep(idleMs);
  }
}

async function measure(system: System, topic: string, keys: number): Promise<Figures> {
  await using cleanup = new AsyncDisposableStack();
  const connection = cleanup.adopt(await Connection.open(system.address), (each) => each.close());
  const client = cleanup.adopt(await KafkaClient.connect(system.address), (each) => each.close());
  const network = cleanup.adopt(openNetwork([system.address]), (each) => each.close());
  const backoff = ["log.cleaner.backoff.ms", "set", "100"] as const;
  const { error, message } = await alterConfigs(connection, brokerResource, "", [backoff]);
  if (error !== 0) throw new Error(`${system.name} rejected a config: ${message}`);
  const segmentBytes = Math.max(1 << 20, Math.round((keys * valueBytes) / partitions / 20));
  const configs = { "cleanup.policy": "compact", "segment.bytes": `${segmentBytes}` };
  await client.createTopic(topic, partitions, { ...system.topicConfigs, ...configs });

  const before = writtenBytes(system);
  const table = new Table(network, { topic, partitions, keys, valueBytes });
  await table.load();
  // A cleaner that falls behind does fewer passes, so both get time to catch up.
  for (let tenth = 1; tenth <= 10 * updatesPerKey; tenth += 1) {
    await waitUntilIdle(system);
    while (table.records < keys * (1 + tenth / 10)) await table.update();
  }
  await waitUntilIdle(system);
  const written = writtenBytes(system) - before;
  await client.deleteTopic(topic);
  return { written_mb: written / 1e6 };
}

/** The count is the number of keys. */
export async function benchChangelog(options: Options): Promise<void> {
  const count = options.count ?? (options.quick ? 40_000 : 20_000_000);
  const keys = partitions * Math.ceil(count / partitions);
  await withServers(options, async (ours, others) => {
    const sides = [ours, ...others].map(({ name, system }) => ({
      name,
      measure: (round: number) => measure(system, `changelog${round}`, keys),
    }));
    await compare(sides, options, { count: keys });
  });
}
