// Measures the commit rate and server CPU of concurrent producers whose transactions each write 100
// records to 10 partitions. Pyralog always syncs transactions. `--durability os` compares that with
// Kafka's default of not syncing. On a small machine its JVMs need minutes to warm up: `--count` sets
// the warm-up in seconds.

import {
  openNetwork,
  TransactionalProducer,
} from "../../test/harness/kafka/transactional_producer.ts";
import type { Options } from "../harness/options.ts";
import { type Figures, runRounds } from "../harness/rounds.ts";
import { replaceTopic, withServers } from "../harness/servers.ts";
import { publish, sideReport } from "../report/report.ts";
import type { System } from "../systems/system.ts";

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
  const [startCpu, startMs] = [system.cpuSeconds(), performance.now()];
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
  return {
    commits_per_s: (count * 1000) / (performance.now() - startMs),
    cpu_us_per_commit: ((system.cpuSeconds() - startCpu) * 1e6) / count,
  };
}

export async function benchTransactions(options: Options, command: string): Promise<void> {
  const warmUpSeconds = options.count ?? (options.quick ? 1 : 25);
  const seconds = options.quick ? 1 : 3;
  await withServers(options, async (ours, others) => {
    const servers = [ours, ...others];
    for (const { name, system } of servers) {
      console.error(`warming up ${name} ...`);
      await replaceTopic(system, topic, shape.partitions, undefined);
      await measure(system, warmUpSeconds);
    }
    const sides = servers.map(({ name, system }) => ({
      name,
      prepare: () => Promise.resolve(),
      measure: () => measure(system, seconds),
    }));
    const runs = await runRounds(sides, options);
    publish({
      options,
      folder: ours.system.folder,
      shape: {
        ...shape,
        seconds,
        warm_up_s: warmUpSeconds,
        nodes: options.nodes,
        durability: options.durability,
      },
      ours: sideReport(ours, runs),
      others: others.map((other) => sideReport(other, runs)),
      compared: { commits_per_s: "rate", cpu_us_per_commit: "cost" },
      command,
    });
  });
}
