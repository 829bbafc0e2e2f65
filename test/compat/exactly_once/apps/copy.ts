// Consume-transform-produce with the KafkaJS API, which both kafkajs and Confluent's librdkafka
// binding implement. Runs under Node and exits on any error.
// Arguments: package directory, package name, bootstrap servers.

import { createRequire } from "node:module";
import { join } from "node:path";
import type * as KafkaJs from "kafkajs";

const [home = "", name = "", bootstrap = ""] = process.argv.slice(2);
const isKafkaJs = name === "kafkajs";
const loaded = createRequire(join(home, "package.json"))(name);
const { Kafka }: typeof KafkaJs = isKafkaJs ? loaded : loaded.KafkaJS;

function options<T>(kafkaJS: T, librdkafka: object = {}): T {
  return isKafkaJs ? kafkaJS : ({ kafkaJS, ...librdkafka } as T);
}

const kafka = new Kafka(options({ brokers: bootstrap.split(",") }));
const producer = kafka.producer(
  options({ transactionalId: "app", idempotent: true, maxInFlightRequests: 1 }),
);
const consumer = kafka.consumer(
  options(
    { groupId: "app", sessionTimeout: 6000, heartbeatInterval: 1000, maxWaitTimeInMs: 100 },
    {
      "auto.offset.reset": "earliest",
      "enable.auto.commit": false,
      "group.instance.id": "app",
      "js.consumer.max.batch.size": 500,
    },
  ),
);
/** The end of this process's last commit, by partition. */
const copiedTo = new Map<number, number>();

function crash(error: unknown): void {
  console.error(error);
  process.kill(process.pid, "SIGKILL");
}

async function copy({ topic, partition, messages: fetched }: KafkaJs.Batch): Promise<void> {
  // kafkajs predates KIP-447: after a rebalance it can fetch an offset whose marker is in flight.
  const messages = fetched.filter(({ offset }) => Number(offset) >= (copiedTo.get(partition) ?? 0));
  if (messages.length === 0) return;
  const end = Number(messages.at(-1)?.offset) + 1;
  const transaction = await producer.transaction();
  await transaction.send({
    topic: "output",
    messages: messages.map(({ key, value }) => ({ key, value })),
  });
  const topics = [{ topic, partitions: [{ partition, offset: String(end) }] }];
  const group = isKafkaJs ? { consumerGroupId: "app" } : { consumer };
  // https://github.com/confluentinc/librdkafka/issues/5511: this call can hang, and ignores its timeout.
  const watchdog = isKafkaJs ? undefined : setTimeout(() => crash("sendOffsets hangs"), 30_000);
  await transaction.sendOffsets({ ...(group as { consumerGroupId: string }), topics });
  clearTimeout(watchdog);
  await transaction.commit();
  copiedTo.set(partition, end);
}

// Resolve the previous process's transaction before the consumer fetches its offsets.
await producer.connect();
await (await producer.transaction()).abort();
await consumer.connect();
await consumer.subscribe({ topics: ["input"], ...(isKafkaJs && { fromBeginning: true }) });
await consumer.run({
  ...(isKafkaJs && { autoCommit: false }),
  eachBatch: ({ batch }) => copy(batch).catch(crash),
});
