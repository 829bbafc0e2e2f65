// Every client reads a compacted log to its end from every offset. All partitions hold the same log,
// and partition N is read from offset N.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Kafka, logLevel } from "kafkajs";
import { Client } from "../../../src/client/client.ts";
import { fetchPartition } from "../../harness/kafka/apis.ts";
import { readBatches } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { until } from "../../harness/until.ts";
import { get, type HttpServer, startHttp } from "../../node/http/http.ts";
import { javaSession } from "./java_driver.ts";
import { compressionTypes, registerCodecs } from "./kafkajs_codecs.ts";

/** One character per record: "k" is kept, "-" is superseded, and "t" is a tombstone that expires. */
const batches = [
  ["none", "--"],
  ["gzip", "-k-"],
  ["snappy", "k-k"],
  ["none", "-"],
  ["lz4", "k-"],
  ["zstd", "-k"],
  ["none", "-k-"],
  ["gzip", "-t"],
  ["none", "k"],
] as const;
const layout = batches.map(([, records]) => records).join("");
const end = layout.length;
const starts = Array.from({ length: end + 1 }, (_, start) => start);
const topic = "table";
const timeoutMs = 120_000;
const valueAt = (offset: number): string => `value-${offset}.`.repeat(20);
const line = (
  partition: number,
  offset: number | string,
  value: Uint8Array | string | null,
): string => `${partition} ${offset} ${Buffer.from(value ?? "").toString()}`;
const expected = starts
  .flatMap((start) =>
    starts
      .filter((at) => at >= start && layout[at] === "k")
      .map((at) => line(start, at, valueAt(at))),
  )
  .toSorted();

let http: HttpServer;
let client: Client;
let kafka: Kafka;

beforeAll(async () => {
  registerCodecs();
  http = await startHttp({
    kafka: { "log.cleaner.backoff.ms": 50, "group.initial.rebalance.delay.ms": 0 },
  });
  client = new Client({ bootstrap: [http.server.address] });
  kafka = new Kafka({ brokers: [http.server.address], logLevel: logLevel.NOTHING });
  const configs = {
    "cleanup.policy": "compact",
    "max.compaction.lag.ms": "50",
    "delete.retention.ms": "0",
  };
  await client.admin.createTopic({ name: topic, partitions: starts.length, configs });
  let offset = 0;
  const producer = kafka.producer();
  await producer.connect();
  for (const [codec, records] of batches) {
    const messages = records.split("").flatMap((kind) => {
      const key = kind === "k" ? `key-${offset}` : "deleted";
      const value = kind === "t" ? null : valueAt(offset);
      offset += 1;
      return starts.map((partition) => ({ partition, key, value }));
    });
    await producer.send({ topic, messages, compression: compressionTypes[codec] });
  }
  await producer.disconnect();
  const connection = await Connection.open(http.server.address);
  for (const partition of starts) {
    await until(`partition ${partition} is compacted`, async () => {
      const read = async (from: number) =>
        readBatches((await fetchPartition(connection, topic, partition, from)).bytes).flatMap(
          ({ codec, count }) => (count > 0 ? `${codec}:${count}` : []),
        );
      return (await read(0)).join() === "gzip:1,snappy:2,lz4:1,zstd:1,none:1,none:1";
    });
  }
  connection.close();
}, timeoutMs);

afterAll(async () => {
  await client.close();
  await http.server.dispose();
});

/** Creates a group that is positioned at the start offsets. */
async function createGroup(group: string): Promise<string> {
  await client.admin.groups.commit(
    group,
    starts.map((start) => ({ topic, partition: start, offset: start })),
  );
  return group;
}

test("compaction: the TypeScript client reads to the end from every offset", async () => {
  const assignments = starts.map((offset) => ({ topic, partition: offset, from: { offset } }));
  const found: string[] = [];
  for await (const { partition, records } of client.consumer(assignments, {
    untilEnd: true,
    partitionBytes: 1,
  }))
    found.push(...records.map(({ offset, value }) => line(partition, offset, value)));
  expect(found.toSorted()).toEqual(expected);
});

test("compaction: HTTP pages to the end from every offset, and a removed record is a 404", async () => {
  const found: string[] = [];
  for (const start of starts) {
    for (let from = `${start}:${start}`; !from.startsWith(`${start}:${end}@`);) {
      const { body } = await get(
        `${http.base()}/v1/topics/${topic}/records?partition=${start}&from=${from}&limit=1`,
      );
      for (const { offset, value } of body.records) found.push(line(start, offset, value));
      expect(body.next).not.toBe(from);
      from = body.next;
    }
    for (const suffix of ["", "/copies"]) {
      const response = await fetch(
        `${http.base()}/v1/topics/${topic}/partitions/0/records/${start}${suffix}`,
      );
      expect([start, suffix, response.status]).toEqual([
        start,
        suffix,
        layout[start] === "k" ? 200 : 404,
      ]);
    }
  }
  expect(found.toSorted()).toEqual(expected);
});

test(
  "compaction: librdkafka reaches the end of every partition from every offset",
  async () => {
    const flags = ["-e", "-q", "-X", "check.crcs=true", "-f", "%p %o %s\\n"];
    const output = await kcat(http.server.address, [
      "-G",
      await createGroup("kcat"),
      ...flags,
      topic,
    ]);
    expect(output.toString().trimEnd().split("\n").toSorted()).toEqual(expected);
  },
  timeoutMs,
);

test(
  "compaction: the Java consumer's position reaches the end offset from every offset",
  async () => {
    const session = await javaSession(http.server.address);
    try {
      const records = await session.consume(topic, { group: await createGroup("java"), count: -1 });
      expect(
        records.map(({ partition, offset, value }) => line(partition, offset, value)).toSorted(),
      ).toEqual(expected);
    } finally {
      await session.close();
    }
  },
  timeoutMs,
);

// This adds records, so it runs last.
test(
  "compaction: kafkajs reads from every offset, and on into the tail",
  async () => {
    const consumer = kafka.consumer({
      groupId: await createGroup("kafkajs"),
      maxWaitTimeInMs: 200,
    });
    const found: string[] = [];
    try {
      await consumer.subscribe({ topic });
      await consumer.run({
        eachMessage: async ({ partition, message }) =>
          void found.push(line(partition, message.offset, message.value)),
      });
      await until("kafkajs has the surviving records", () => found.length >= expected.length);
      expect(found.splice(0).toSorted()).toEqual(expected);
      // Keeps the new records in the tail.
      await client.admin.configureTopic(topic, { "max.compaction.lag.ms": null });
      const producer = client.producer();
      await Promise.all(
        starts.map((partition) => producer.send({ topic, partition, key: "new", value: "new" })),
      );
      await until("kafkajs has the new records", () => found.length >= starts.length);
      expect(found.toSorted()).toEqual(starts.map((start) => line(start, end, "new")).toSorted());
    } finally {
      await consumer.disconnect();
    }
  },
  timeoutMs,
);
