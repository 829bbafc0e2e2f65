// A librdkafka consumer in a KIP-848 group. Prints each value, and leaves the group on SIGTERM.

const [home, brokers, group, subscription] = process.argv.slice(2);
const { KafkaConsumer } = require(`${home}/node_modules/@confluentinc/kafka-javascript`);

const consumer = new KafkaConsumer(
  { "bootstrap.servers": brokers, "client.id": "librdkafka", "group.id": group, "group.protocol": "consumer", "auto.commit.interval.ms": 200 },
  { "auto.offset.reset": "earliest" },
);
consumer.on("ready", () => consumer.subscribe([subscription]).consume());
consumer.on("data", ({ value }) => console.log(String(value)));
process.on("SIGTERM", () => consumer.disconnect(() => process.exit(0)));
consumer.connect();
