// A kafkajs client for client_versions.ts, which describes the arguments and the output.

const { setTimeout: sleep } = require("node:timers/promises");
const { Kafka } = require("kafkajs");

const [bootstrap, topic, partitionCount] = process.argv.slice(2);
const kafka = new Kafka({ brokers: bootstrap.split(",") });
const report = (verb, partition, value) => console.log(`${verb} ${partition} ${value} ${Date.now()}`);

async function produce() {
  const producer = kafka.producer();
  await producer.connect();
  for (; ; await sleep(250)) {
    const value = String(Date.now());
    const messages = Array.from({ length: Number(partitionCount) }, (_, partition) => ({ partition, value }));
    try {
      // A retry can omit partitions, also with Kafka (docs/reference/tested_clients.md).
      const results = await producer.send({ topic, messages, acks: -1 });
      for (const { partition } of results) report("wrote", partition, value);
    } catch (error) {
      console.log(String(error));
    }
  }
}

async function consume() {
  const consumer = kafka.consumer({ groupId: topic });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({ eachMessage: async ({ partition, message }) => report("read", partition, message.value) });
}

void produce();
void consume();
