// `node round_trip.mjs OPTIONS` writes 1,000 records to a topic, reads them in a consumer group and in
// a share group, and prints the counts or the error. OPTIONS is JSON. It must exit by itself.

import { deepEqual } from "node:assert/strict";
import { Client } from "pyralog-client";

const { connection, topic, compression, configs } = JSON.parse(process.argv[2]);
const sent = Array.from({ length: 1000 }, (_, i) => `${i} `.repeat(100));
const text = (bytes) => new TextDecoder().decode(bytes);

const client = new Client(connection);
try {
  if (configs !== undefined) await client.admin.createTopic({ name: topic, configs });
  const producer = client.producer({ compression });
  await Promise.all(sent.map((value) => producer.send({ topic, value })));

  const read = [];
  for await (const { records } of client.groupConsumer(topic, [topic], { untilEnd: true }))
    read.push(...records.map(({ value }) => text(value)));
  deepEqual(read, sent);
  const [{ offset }] = await client.admin.groups.lag(topic);

  const group = `${topic}-queue`;
  await client.admin.configure({ group }, { "share.auto.offset.reset": "earliest" });
  const queue = client.shareConsumer(group, [topic], { maxRecords: sent.length });
  const jobs = new Set();
  for await (const { value } of queue) if (jobs.add(text(value)).size === sent.length) queue.stop();
  console.log(`${offset} committed, ${jobs.size} accepted`);
} catch (error) {
  console.log(`${error.problem ?? error.name}: ${error.message}`);
} finally {
  await client.close();
}
