// Every client reads a mirrored log from every offset, with the default fetch limit and with one byte.
// All partitions hold the same log, and partition N is read from offset N.

import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { join } from "node:path";
import { Kafka, logLevel } from "kafkajs";
import { viewOf } from "../../../src/base/arrays.ts";
import { compressBatch } from "../../../src/client/records/compression.ts";
import { mirrorSourceConfig } from "../../../src/contracts/operations/mirror.ts";
import { appendBatches, Cluster } from "../../../src/mirror/cluster.ts";
import { stampBatch } from "../../../src/wire/batch.ts";
import { buildMarker } from "../../../src/wire/markers.ts";
import { convertBatches } from "../../../src/wire/mirrored_batches.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { Child, output, scratchDir } from "../../harness/process/child.ts";
import { Server } from "../../harness/servers/server.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { needTool } from "../../harness/tools/tools.ts";
import { until } from "../../harness/until.ts";
import { javaSession } from "./java_driver.ts";

/** The source's log, one string per Fetch response: "r" is a record, and "-" a marker. */
const responses = ["--", "rr--", "r", "-", "--", "-rr-", "r-", "--"];
/** Appended one at a time, while a client waits at the end of the log. */
const laterResponses = ["r--", "-r", "-", "r"];
const starts = Array.from({ length: responses.join("").length + 1 }, (_, start) => start);
const timeoutMs = 300_000;
const valueAt = (offset: number): string => `value-${offset}.`.repeat(20);
const line = (partition: number, offset: number | string, value: Uint8Array | string | null) =>
  `${partition} ${offset} ${Buffer.from(value ?? "").toString()}`;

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

/** Creates a topic with `responses`, and a group of the same name that is at the start offsets. */
async function createLog(topic: string) {
  const configs = { [mirrorSourceConfig]: "cluster/topic" };
  const { admin, network } = cluster;
  const { topicId } = await admin.createTopic({ name: topic, partitions: starts.length, configs });
  let layout = "";
  const append = async (response: string) => {
    const fetched = response
      .matchAll(/r+|-/g)
      .map((match) => sourceBatch(match[0], layout.length + match.index));
    const { batches } = convertBatches(
      { records: Buffer.concat([...fetched]), abortedTransactions: null },
      layout.length,
    );
    const all = starts.flatMap((partition) =>
      batches.map((batch) => ({ topic, topicId, partition, batch })),
    );
    expect(new Set(await appendBatches(await network.any(), all))).toEqual(new Set([null]));
    layout += response;
  };
  for (const response of responses) await append(response);
  await admin.groups.commit(
    topic,
    starts.map((start) => ({ topic, partition: start, offset: start })),
  );
  const expected = (prefixes = [""]) =>
    Array.from(layout.matchAll(/r/g), ({ index }) => index)
      .flatMap((at) => starts.slice(0, at + 1).map((start) => line(start, at, valueAt(at))))
      .flatMap((each) => prefixes.map((prefix) => prefix + each))
      .toSorted();
  /** Checks the lines of clients that keep polling, before and after each of `laterResponses`. */
  const follow = async (found: () => string[], prefixes?: string[]) => {
    for (const response of [...laterResponses, ""]) {
      await until("the records are read", () => found().length >= expected(prefixes).length);
      // Gives a client the time to mishandle the unused offsets at the end.
      await Bun.sleep(1200);
      expect(found().toSorted()).toEqual(expected(prefixes));
      if (response !== "") await append(response);
    }
  };
  return { topic, expected, follow };
}

beforeAll(async () => {
  server = await Server.start({ kafka: { "group.initial.rebalance.delay.ms": 0 } });
  cluster = new Cluster({ bootstrap: [server.address] });
}, timeoutMs);

afterAll(async () => {
  await cluster.network.close();
  await server.dispose();
});

describe.each([1_048_576, 1])("mirror: with a fetch limit of %d bytes", (limit) => {
  test(
    "librdkafka reaches the end of every partition",
    async () => {
      const { topic, expected } = await createLog(`kcat-${limit}`);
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
      const text = await kcat(server.address, ["-G", topic, ...flags, "-f", "%p %o %s\\n", topic]);
      expect(text.toString().trimEnd().split("\n").toSorted()).toEqual(expected());
    },
    timeoutMs,
  );

  test(
    "the Java consumer's position reaches the end of every partition",
    async () => {
      const { topic, expected } = await createLog(`java-${limit}`);
      const session = await javaSession(server.address, "", limit);
      try {
        const records = await session.consume(topic, {
          group: topic,
          count: -1,
        });
        expect(
          records.map(({ partition, offset, value }) => line(partition, offset, value)).toSorted(),
        ).toEqual(expected());
      } finally {
        await session.close();
      }
    },
    timeoutMs,
  );

  test(
    "kafkajs reads every record once",
    async () => {
      const { topic, follow } = await createLog(`kafkajs-${limit}`);
      const consumer = new Kafka({
        brokers: [server.address],
        logLevel: logLevel.NOTHING,
      }).consumer({
        groupId: topic,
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
        await follow(() => found);
      } finally {
        await consumer.disconnect();
      }
    },
    timeoutMs,
  );

  test(
    "[long] franz-go, sarama and kafka-go read every record once",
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
      const { topic, follow } = await createLog(`go-${limit}`);
      const readers = new Child({
        command: [program, server.address, topic, `${starts.length}`, `${limit}`],
        logPath: `${program}.log`,
      });
      try {
        await follow(
          () => readers.log().split("\n").slice(0, -1),
          ["franz-go ", "kafka-go ", "sarama "],
        );
      } finally {
        await readers.stop();
      }
    },
    timeoutMs,
  );
});
