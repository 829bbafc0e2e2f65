// kafkajs commits and aborts transactions on a topic that already has records. Exactly the committed
// records must remain.

import { equal, ok } from "node:assert/strict";
import { Kafka, logLevel, Partitioners } from "kafkajs";
import type { Client } from "../../../../src/client/client.ts";
import { report, type Tasks, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

const topic = "kafkajs";
const partitions = 15;
const padding = "x".repeat(200);

/**
 * A lost connection, or an error code that the Kafka protocol marks as retriable, such as NOT_COORDINATOR.
 * kafkajs does not retry EndTxn after those. It wraps the cause when it has run out of retries.
 */
function isRetriable(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  return ("retriable" in error && error.retriable === true) || isRetriable(error.cause);
}

/** Each transaction writes its number to every partition. Every fifth one is aborted. */
class Load {
  readonly committed: number[] = [];
  /** The commit failed with an error, so either outcome is allowed (KIP-98). */
  readonly unknown = new Set<number>();
  readonly #done: Promise<void>;
  #isStopped = false;

  constructor(address: string, tasks: Tasks) {
    const retry = { initialRetryTime: 20, maxRetryTime: 200, retries: 50 };
    this.#done = this.#run(new Kafka({ brokers: [address], logLevel: logLevel.NOTHING, retry }));
    tasks.spawn("kafkajs", () => this.#done);
  }

  stop(): Promise<void> {
    this.#isStopped = true;
    return this.#done;
  }

  async #run(kafka: Kafka): Promise<void> {
    for (let number = 0; !this.#isStopped; number += 1) {
      const producer = kafka.producer({
        transactionalId: "load",
        maxInFlightRequests: 1,
        createPartitioner: Partitioners.DefaultPartitioner,
      });
      try {
        await producer.connect();
        for (; !this.#isStopped; number += 1) {
          const transaction = await producer.transaction();
          // kafkajs retries by broker. After a leader change, a send to several partitions would repeat
          // acknowledged records under new sequence numbers (docs/reference/tested_clients.md).
          const message = { key: String(number), value: padding };
          for (let partition = 0; partition < partitions; partition += 1)
            await transaction.send({ topic, messages: [{ ...message, partition }] });
          if (number % 5 === 4) await transaction.abort();
          else {
            this.unknown.add(number);
            await transaction.commit();
            this.unknown.delete(number);
            this.committed.push(number);
          }
          await Bun.sleep(20);
        }
      } catch (error) {
        // The next producer resolves the transaction.
        if (!isRetriable(error)) throw error;
        report(`  kafkajs starts a new producer after ${String(error)}`);
        await Bun.sleep(100);
      }
      await producer.disconnect();
    }
  }
}

export async function startKafkaJs({ access, members, plan, tasks }: Fixture): Promise<Workload> {
  const { records = 2000 } = plan.sizes;
  await access.admin.createTopic({ name: topic, partitions });
  await access.fill(topic, partitions * records, padding.length);
  const load = new Load(members.of(1).address, tasks);
  return {
    topics: [topic],
    waitForProgress: () => waitForGrowth("kafkajs commits", () => [load.committed.length], 3),
    async finish() {
      await load.stop();
      await verify(access.client("admin"), load, records);
      return `kafkajs committed ${load.committed.length} transactions, and none is lost`;
    },
  };
}

async function verify(client: Client, load: Load, initialCount: number): Promise<void> {
  const found = Array.from({ length: partitions }, (): number[] => []);
  const last = load.committed.at(-1) ?? 0;
  let initial = 0;
  // The markers of the last transaction may still be in flight, so the log end is not the end.
  for await (const { partition, records } of client.consumer([{ topic }], {
    isolation: "read_committed",
  })) {
    for (const { key } of records)
      if (key === null) initial += 1;
      else found[partition]?.push(Number(Buffer.from(key).toString()));
    if (found.every((numbers) => numbers.includes(last))) break;
  }
  equal(initial, partitions * initialCount);
  const [first = [], ...rest] = found.map((numbers) => numbers.filter((number) => number <= last));
  equal(first.filter((number) => !load.unknown.has(number)).join(), load.committed.join());
  ok(
    rest.every((numbers) => numbers.join() === first.join()),
    "transactions are atomic",
  );
}
