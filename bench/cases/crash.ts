// Measures how a failover grows with the partitions: the time from SIGKILL until every partition has
// taken an idempotent write. Each round starts a new cluster. The victim is not the controller.

import { elementAt } from "../../src/base/arrays.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import type { Options } from "../harness/options.ts";
import { compare } from "../harness/rounds.ts";
import { controllerOf, waitForIdle, withServers } from "../harness/servers.ts";
import { EveryPartitionProducer } from "../load/every_partition.ts";
import type { System } from "../systems/system.ts";

/** The partitions of the cluster, ascending. */
export const crashWorkloads = ["30", "300", "1000"];

const topic = "crash";
const recordBytes = 100;

async function measurePause(system: System, partitions: number) {
  const client = await KafkaClient.connect(system.address);
  await client
    .createTopic(topic, partitions, system.topicConfigs, system.replicationFactor)
    .finally(() => client.close());
  const addresses = system.members.map(({ address }) => address);
  using producer = new EveryPartitionProducer(addresses, topic);
  await producer.init();
  for (let i = 0; i < 3; i += 1) await producer.write(recordBytes);
  await waitForIdle(system);
  const victim = (await controllerOf(system)) === 3 ? 2 : 3;
  elementAt(system.members, victim - 1).kill("SIGKILL");
  return { pause_ms: elementAt(await producer.write(recordBytes), 0) };
}

export async function benchCrash(options: Options): Promise<void> {
  for (const workload of options.workloads) {
    const measure = () =>
      withServers(options, ({ system }) => measurePause(system, Number(workload)));
    await compare([{ name: "pyralog", measure }], options, workload);
  }
}
