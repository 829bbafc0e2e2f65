// Every client reads a mirrored log from every offset, with the default fetch limit and with one byte.
// All partitions hold the same log, and partition N is read from offset N.

import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { join } from "node:path";
import { Kafka, logLevel } from "kafkajs";
import { viewOf } from "../../../src/base/arrays.ts";
import { compressBatch } from "../../../src/client/compression.ts";
import { mirrorSourceConfig } from "../../../src/contracts/operations/mirror.ts";
import { appendBatches, Cluster } from "../../../src/mirror/cluster.ts";
import { stampBatch } from "../../../src/wire/batch.ts";
import { buildMarker } from "../../../src/wire/markers.ts";
import { convertBatches } from "../../../src/wire/mirrored_batches.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { output, scratchDir } from "../../harness/process/child.ts";
import { Server } from "../../harness/servers/server.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { needTool } from "../../harness/tools/tools.ts";
import { until } from "../../harness/until.ts";
import { javaSession } from "./java_driver.ts";

/** The source's log, one string per Fetch response: "r" is a record, and "-" a marker. */
const responses = ["--", "rr--", "r", "-", "--", "-rr-", "r-", "--"];
const layout = responses.join("");
const last = layout.lastIndexOf("r");
const starts = Array.from({ length: last + 1 }, (_, start) => start);
const topic = "mirrored";
const timeoutMs = 300_000;
const valueAt = (offset: number): string => `value-${offset}.`.repeat(20);
const line = (partition: number, offset: number | string, value: Uint8Array | string | null) =>
  `${partition} ${offset} ${Buffer.from(value ?? "").toString()}`;
const expected = starts
  .flatMap((start) =>
    starts
      .filter((at) => at >= start && layout[at] === "r")
      .map((at) => line(start, at, valueAt(at))),
  )
  .toSorted();

let server: Server;
let cluster: Cluster;

function sourceBatch(text: string, base: number): Uint8Array {
  const records = Array.from(text, (_, i) => ({
    key: null,
    value: Buffer.from(valueAt(base + i)),
    timestamp: 1,
  }));
  const marker = { producerId: 1, producerEpoch: 0, coordinatorEpoch: 0, isCommit: true };
  const batch =
    text === "-"
      ? buildMarker(marker, 1)
      : compressBatch(buildBatch(records), base % 2 === 0 ? "gzip" : "none");
  stampBatch(viewOf(batch), 0, base, 0);
  return batch;
}

beforeAll(async () => {
  server = await Server.start({ kafka: { "group.initial.rebalance.delay.ms": 0 } });
  cluster = new Cluster({ bootstrap: [server.address] });
  const configs = { [mirrorSourceConfig]: "cluster/topic" };
  const { topicId } = await cluster.admin.createTopic({
    name: topic,
    partitions: starts.length,
    configs,
  });
  let position = 0;
  for (const response of responses) {
    const fetched = response
      .matchAll(/r+|-/g)
      .map((match) => sourceBatch(match[0], position + match.index));
    const { batches, end } = convertBatches(
      { records: Buffer.concat([...fetched]), abortedTransactions: null },
      position,
    );
    const all = starts.flatMap((partition) =>
      batches.map((batch) => ({ topic, topicId, partition, batch })),
    );
    expect(new Set(await appendBatches(await cluster.network.any(), all))).toEqual(new Set([null]));
    position = end;
  }
}, timeoutMs);

afterAll(async () => {
  await cluster.network.close();
  await server.dispose();
});

describe.each([1_048_576, 1])("mirror: with a fetch limit of %d bytes", (limit) => {
  /** Creates a group that is positioned at the start offsets. */
  async function createGroup(client: string): Promise<string> {
    const offsets = starts.map((start) => ({ topic, partition: start, offset: start }));
    await cluster.admin.groups.commit(`${client}-${limit}`, offsets);
    return `${client}-${limit}`;
  }

  test(
    "librdkafka reaches the end of every partition",
    async () => {
      const flags = [
        "-e",
        "-q",
        "-X",
        "check.crcs=true",
        "-X",
        `max.partition.fetch.bytes=${limit}`,
        "-X",
        "fetch.wait.max.ms=50",
      ];
      const text = await kcat(server.address, [
        "-G",
        await createGroup("kcat"),
        ...flags,
        "-f",
        "%p %o %s\\n",
        topic,
      ]);
      expect(text.toString().trimEnd().split("\n").toSorted()).toEqual(expected);
    },
    timeoutMs,
  );

  test(
    "the Java consumer's position reaches the end of every partition",
    async () => {
      const session = await javaSession(server.address, "", limit);
      try {
        const records = await session.consume(topic, {
          group: await createGroup("java"),
          count: -1,
        });
        expect(
          records.map(({ partition, offset, value }) => line(partition, offset, value)).toSorted(),
        ).toEqual(expected);
      } finally {
        await session.close();
      }
    },
    timeoutMs,
  );

  test(
    "kafkajs reads every record",
    async () => {
      const consumer = new Kafka({
        brokers: [server.address],
        logLevel: logLevel.NOTHING,
      }).consumer({
        groupId: await createGroup("kafkajs"),
        maxWaitTimeInMs: 200,
        maxBytesPerPartition: limit,
      });
      const found: string[] = [];
      try {
        await consumer.subscribe({ topic });
        await consumer.run({
          eachMessage: async ({ partition, message }) =>
            void found.push(line(partition, message.offset, message.value)),
        });
        await until("kafkajs has the records", () => found.length >= expected.length);
        expect(found.toSorted()).toEqual(expected);
      } finally {
        await consumer.disconnect();
      }
    },
    timeoutMs,
  );

  test(
    "[long] franz-go, sarama and kafka-go read every record",
    async () => {
      const program = join(scratchDir("go"), "readers");
      const build = [
        needTool("go", "golang-go"),
        "build",
        "-gcflags=all=-N -l -dwarf=false",
        "-o",
        program,
      ];
      await output(build, { cwd: join(import.meta.dir, "go_readers") });
      const text = await output(
        [program, server.address, topic, ...[starts.length, last, limit].map(String)],
        { timeoutMs: 90_000 },
      );
      expect(text.trimEnd().split("\n").toSorted()).toEqual(
        ["franz-go", "kafka-go", "sarama"].flatMap((client) =>
          expected.map((each) => `${client} ${each}`),
        ),
      );
    },
    timeoutMs,
  );
});
