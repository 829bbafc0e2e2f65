// Measures what idle partitions cost the server. One Java consumer reads a whole topic, of 2,000
// partitions or of one, while 200 records per second arrive on one partition.

import { join } from "node:path";
import { Child, waitUntil } from "../../test/harness/process/child.ts";
import { kafkaLibs } from "../../test/harness/tools/kafka_jars.ts";
import { needJava } from "../../test/harness/tools/tools.ts";
import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUp } from "../harness/rounds.ts";
import { replaceTopic } from "../harness/servers.ts";
import { BurstProducer } from "../load/bursts.ts";
import { startSystem } from "../systems/systems.ts";

const topic = "mostly-idle";
const load = { burstsPerSecond: 200, batchesPerBurst: 1, recordsPerBatch: 1, recordBytes: 100 };
const consumeTimeoutMs = 120_000;

export async function benchIdlePartitions(options: Options): Promise<void> {
  await using cleanup = new AsyncDisposableStack();
  const seconds = options.quick ? 1 : 3;
  // Each side has its own node, so that the other side's session does not count against it.
  const startSide = async (name: string, partitions: number): Promise<Side> => {
    const system = await startSystem("pyralog", options);
    cleanup.defer(() => system.stop());
    await replaceTopic(system, topic, partitions, undefined);
    const consumer = new Child({
      command: [
        ...[
          needJava(17),
          "-cp",
          `${kafkaLibs()}/*`,
          "org.apache.kafka.tools.consumer.ConsoleConsumer",
        ],
        ...["--bootstrap-server", system.address, "--topic", topic, "--from-beginning"],
        ...["--formatter-property", "print.offset=true"],
      ],
      logPath: join(system.folder, "consumer.log"),
    });
    cleanup.defer(async () => void (await consumer.stop()));
    const producer = cleanup.use(await BurstProducer.connect(system.address, topic, 1));
    let produced = 0;
    return {
      name,
      async measure() {
        const stopMeter = startCpuMeter(system);
        await producer.run(load, seconds);
        produced += load.burstsPerSecond * seconds;
        await waitUntil("the consumer prints the last record", consumer, consumeTimeoutMs, () =>
          consumer.log().includes(`Offset:${produced - 1}\t`) ? true : undefined,
        );
        const cpu = stopMeter();
        return { cores: cpu.seconds / seconds, jit_share: cpu.jitShare };
      },
    };
  };
  const partitions = options.count ?? 2_000;
  const sides = [
    await startSide("many-partitions", partitions),
    await startSide("one-partition", 1),
  ];
  await Promise.all(sides.map((side) => warmUp([side], options.quick ? 1 : 3)));
  await compare(sides, options, { partitions, rate: load.burstsPerSecond });
}
