// The scrubber finds corruption in unread records and logs its location and partition.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { closeSync, openSync, readdirSync, readFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { code, createTopic, fetchPartition, produce } from "../../harness/kafka/apis.ts";
import { encodeBatch, readBatches } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

const segmentBytes = 16 * 2 ** 20;
const batchBytes = 512 * 1024;
const cacheBytes = 2 * segmentBytes;
/** One segment more than the cache holds, so that the first is sealed and read from disk. */
const batches = (cacheBytes + segmentBytes) / batchBytes + 2;
const corruptOffset = 3;

let server: Server;

beforeAll(async () => {
  server = await Server.start({
    node: {
      "storage.segment_max_size": segmentBytes,
      "storage.cache.max_size": cacheBytes,
      "storage.scrub_interval_ms": 1000,
      "storage.scrub_rate": 1e9,
      "observability.metrics_port": 0,
    },
  });
});

afterAll(() => server.dispose());

async function metric(name: string): Promise<number> {
  const base = /Metrics\s+(http:\S+)/.exec(server.log())?.[1] ?? "";
  const text = await (await fetch(base)).text();
  return Number(new RegExp(`^pyralog_${name} (.+)$`, "m").exec(text)?.[1]);
}

const markerOf = (index: number): string => `the mark of batch ${index}.`;

/** Overwrites the first byte of `text` in the segment that contains it. */
function corruptByte(text: string): { file: string; at: number } {
  const folder = join(server.dataDir, "log");
  for (const name of readdirSync(folder).filter((each) => each.endsWith(".seg"))) {
    const at = readFileSync(join(folder, name)).indexOf(text);
    if (at < 0) continue;
    const file = openSync(join(folder, name), "r+");
    writeSync(file, "T", at);
    closeSync(file);
    return { file: `log/${name}`, at };
  }
  throw new Error(`no segment holds "${text}"`);
}

test("e2e: the scrubber finds a corrupt byte, and only its batch becomes unreadable", async () => {
  const connection = await Connection.open(server.address);
  await createTopic(connection, "orders", { partitions: 3 });
  const filler = crypto.getRandomValues(new Uint8Array(batchBytes - 200));
  for (let index = 0; index < batches; index += 1) {
    const value = Buffer.concat([Buffer.from(markerOf(index)), filler]);
    const records = encodeBatch([{ key: null, value, timestamp: Date.now() }]);
    expect((await produce(connection, "orders", 2, records)).error).toBe(code.none);
  }
  await until("the scrub has read a sealed segment", async () => {
    return (await metric("scrubbed_bytes_total")) >= segmentBytes / 2;
  });
  expect(await metric("scrub_corruptions_total")).toBe(0);

  const { file, at } = corruptByte(markerOf(corruptOffset));
  const line = (): string | undefined => /^.*"corruption".*$/m.exec(server.log())?.[0];
  await until("the corruption is logged", () => line() !== undefined);
  const event = JSON.parse(line() ?? "") as { fileOffset: number };
  expect(event).toMatchObject({
    topic: "orders",
    partition: 2,
    cause: "checksum",
    file,
    firstOffset: corruptOffset,
    nextOffset: corruptOffset + 1,
  });
  // The frame starts shortly before the marker.
  expect(event.fileOffset).toBeWithin(at - 500, at);
  expect(await metric("scrub_corruptions_total")).toBeGreaterThan(0);

  const results = [corruptOffset - 1, corruptOffset, corruptOffset + 1].map(async (offset) => {
    const { error, bytes } = await fetchPartition(connection, "orders", 2, offset);
    return error === code.none ? readBatches(bytes)[0]?.baseOffset : error;
  });
  expect(await Promise.all(results)).toEqual([
    corruptOffset - 1,
    code.corruptMessage,
    corruptOffset + 1,
  ]);
  connection.close();
});
