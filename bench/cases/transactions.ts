// Measures the commit rate and server CPU of concurrent producers whose transactions each write 100
// records to 10 partitions. Pyralog syncs transactions, and Kafka by default does not.

import {
  openNetwork,
  TransactionalProducer,
} from "../../test/harness/kafka/transactional_producer.ts";
import type { Options } from "../harness/options.ts";
import { type Figures, compare, warmUpJit } from "../harness/rounds.ts";
import { type Server, withTopic } from "../harness/servers.ts";
import type { System } from "../systems/system.ts";
import { startCpuMeter } from "../harness/cpu.ts";

const topic = "transactions";
const shape = { producers: 16, partitions: 10, records: 100, size: 100 };

async function measure(system: System, seconds: number): Promise<Figures> {
  await using cleanup = new AsyncDisposableStack();
  const producers = Array.from({ length: shape.producers }, (_, i) => {
    const network = cleanup.adopt(openNetwork([system.address]), (each) => each.close());
    return new TransactionalProducer(network, `bench-${i}`);
  });
  await Promise.all(producers.map((producer) => producer.init()));
  const value = Buffer.alloc(shape.size, "x");
  const [meter, startMs] = [startCpuMeter(system), performance.now()];
  let count = 0;
  await Promise.all(
    producers.map(async (producer) => {
      while (performance.now() - startMs < seconds * 1000) {
        count += 1;
        await producer.write(topic, value, shape.records / shape.partitions);
        await producer.end("commit");
      }
    }),
  );
  const cpu = meter();
  return {
    commits_per_s: (count * 1000) / (performance.now() - startMs),
    cpu_us_per_commit: (cpu.seconds * 1e6) / count,
    jit_share: cpu.jitShare,
  };
}

export async function benchTransactions(
  servers: readonly Server[],
  options: Options,
): Promise<void> {
  const seconds = options.quick ? 1 : 3;
  const sides = servers.map(({ name, system }) => ({
    name,
    measure: () => measure(system, seconds),
  }));
  await withTopic(servers, topic, shape.partitions, async () => {
    await warmUpJit(sides, options, 45 * options.nodes);
    await compare(sides, options, { ...shape, seconds });
  });
}
