// `node round_trip.mjs OPTIONS` writes 1,000 records to a topic, reads them in a consumer group and in
// a share group, and prints the counts or the error. OPTIONS is JSON. It must exit by itself.

import { deepEqual } from "node:assert/strict";
import { Client } from "pyralog-client";

const { connection, topic, compression, configs } = JSON.parse(process.argv[2]);
const sent = Array.from({ length: 1000 }, (_, i) => `${i} `.repeat(100));

const client = new Client(connection);
try {
  if (configs !== undefined) await client.admin.createTopic({ name: topic, configs });
  const producer = client.producer({ compression });
  await Promise.all(sent.map((value) => producer.send({ topic, value })));

  const read = [];
  const texts = client.topic(topic, { format: "text" });
  await texts.consume(`${topic}-group`, ({ value }) => read.push(value), { untilEnd: true });
  deepEqual(read, sent);
  const [{ offset }] = await client.admin.groups.lag(`${topic}-group`);

  // Apache Kafka cannot declare a queue.
  await client.admin.configure({ group: topic }, { "share.auto.offset.reset": "earliest" });
  const jobs = new Set();
const stopping = new AbortController();
  const handle = ({ value }) => jobs.add(value).size === sent.length && stopping.abort();
  await client.queue(topic, { format: "text" }).work(handle, { signal: stopping.signal });
  console.log(`${offset} committed, ${jobs.size} accepted`);
} catch (error) {
  console.log(`${error.problem ?? error.name}: ${error.message}`);
} finally {
  await client.close();
}
