// Sends one record and prints its offset, then sends many records in batches.
//
//   node produce.js 127.0.0.1:9092

import { Client, KafkaError } from "../client.ts";

const [address = "127.0.0.1:9092"] = process.argv.slice(2);
const client = new Client({ bootstrap: [address] });

try {
  await client.admin.createTopic({ name: "orders", partitions: 3 });
} catch (error) {
  // The topic may already exist.
  if (!(error instanceof KafkaError && error.codeName === "TOPIC_ALREADY_EXISTS")) throw error;
}

const producer = client.producer({ compression: "gzip" });
const order = { id: 1, item: "tea" };
const { partition, offset } = await producer.send({
  topic: "orders",
  key: "customer-42",
  value: JSON.stringify(order),
  headers: { source: "example" },
});
console.log(`order 1 is at offset ${offset} of partition ${partition}`);

let failed = 0;
for (let id = 2; id <= 1000; id += 1) {
  const value = JSON.stringify({ id, item: "tea" });
  producer.enqueue({ topic: "orders", key: `customer-${id % 100}`, value }, (error) => {
    if (error !== null) failed += 1;
  });
  await producer.waitForCapacity();
}
await producer.flush();
console.log(`999 more, ${failed} of them failed`);
await client.close();
