// `node measure.mjs OPTIONS` produces or consumes records with one client, and prints the CPU time of
// this process per record, in microseconds. OPTIONS is JSON. The first fifth of the records only warms
// the runtime up. Every producer is idempotent, and every consumer joins a group.

const { client, entry, mode, address, topic, records, bytes, batch } = JSON.parse(process.argv[2]);
const imported = await import(entry);
const library = imported.default ?? imported;
const groupId = crypto.randomUUID();

async function kafkaJs(kafka, producerOptions, consumerOptions, subscription) {
  if (mode === "produce") {
    const producer = kafka.producer(producerOptions);
    await producer.connect();
    return (messages) => producer.send({ topic, messages });
  }
  const consumer = kafka.consumer(consumerOptions);
  await consumer.connect();
  await consumer.subscribe({ topics: [topic], ...subscription });
  await consumer.run({
    eachBatch: async ({ batch: { messages } }) => messages.forEach(({ value }) => consumed(value)),
  });
}

/** For "produce", each returns a function that sends an array of records and waits for all. */
const clients = {
  async pyralog() {
    const pyralog = new library.Client({ bootstrap: [address] });
    // A baseline from before 0.8.0 has only the loop over batches.
    if (mode === "consume" && pyralog.topic === undefined)
      for await (const each of pyralog.groupConsumer(groupId, [topic]))
        for (const { value } of each.records) consumed(value);
    if (mode === "consume")
      await pyralog.topic(topic, { format: "bytes" }).consume(groupId, async ({ value }) => consumed(value));
    const producer = pyralog.producer();
    const check = (error) => error === null || fail(error);
    return (messages) => {
      for (const message of messages) producer.enqueue(message, check);
      return producer.flush();
    };
  },
  kafkajs: () =>
    kafkaJs(
      new library.Kafka({ brokers: [address], logLevel: library.logLevel.NOTHING }),
      { idempotent: true },
      { groupId },
      { fromBeginning: true },
    ),
  confluent: () =>
    kafkaJs(
      new library.KafkaJS.Kafka({ "bootstrap.servers": address, log_level: 0 }),
      { "enable.idempotence": true },
      { "group.id": groupId, "auto.offset.reset": "earliest", "js.consumer.max.batch.size": -1 },
    ),
  async platformatic() {
    const options = { clientId: "bench", bootstrapBrokers: [address] };
    if (mode === "produce") {
      const serializers = library.stringSerializers;
      const producer = new library.Producer({ ...options, idempotent: true, serializers });
      return (messages) => producer.send({ messages });
    }
    const consumer = new library.Consumer({ ...options, groupId, autocommit: 5000 });
    const stream = await consumer.consume({ topics: [topic], mode: "earliest" });
    stream.on("data", ({ value }) => consumed(value));
  },
};

function fail(error) {
  console.error(error);
  process.exit(1);
}

let count = 0;
let warm = null;

function advance(step) {
  count += step;
  if (warm === null && count >= records / 5) warm = { count, usage: process.cpuUsage() };
  if (count < records) return;
  const { user, system } = process.cpuUsage(warm.usage);
  console.log((user + system) / (count - warm.count));
  // Confluent's add-on can hang in process.exit while its threads run.
  process.kill(process.pid, "SIGKILL");
}

function consumed(value) {
  if (value.length !== bytes) fail(`a value has ${value.length} bytes`);
  advance(1);
}

const send = await clients[client]();
const value = "x".repeat(bytes);
while (mode === "produce") {
  await send(Array.from({ length: batch }, (_, i) => ({ topic, key: `key-${count + i}`, value })));
  advance(batch);
}
