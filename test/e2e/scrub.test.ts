// The scrub of a whole node: rot in records that nobody reads is found and told, by place and by
// partition, and nothing else is lost.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { closeSync, openSync, readdirSync, readFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { code, createTopic, fetchPartition, produce } from "../harness/kafka/apis.ts";
import { encodeBatch, readBatches } from "../harness/kafka/batch.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";

const segmentBytes = 16 * 2 ** 20;
const batchBytes = 512 * 1024;
const cacheBytes = 2 * segmentBytes;
/** A segment more than memory holds: the first one is sealed, and is read from the disk. */
const batches = (cacheBytes + segmentBytes) / batchBytes + 2;
const struck = 3;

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

const markOf = (index: number): string => `the mark of batch ${index}.`;

/** Changes a byte on the disk, in the segment that has the text. */
function rot(text: string): { file: string; at: number } {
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

test("e2e: the scrub finds a flipped byte that nobody reads, and only its batch is lost", async () => {
  const connection = await Connection.open(server.address);
  await createTopic(connection, "kept", { partitions: 3 });
  const filler = crypto.getRandomValues(new Uint8Array(batchBytes - 200));
  for (let index = 0; index < batches; index += 1) {
    const value = Buffer.concat([Buffer.from(markOf(index)), filler]);
    const records = encodeBatch([{ key: null, value, timestamp: Date.now() }]);
    expect((await produce(connection, "kept", 2, records)).error).toBe(code.none);
  }
  await until("the scrub has read a sealed segment", async () => {
    return (await metric("scrubbed_bytes_total")) >= segmentBytes / 2;
  });
  expect(await metric("scrub_corruptions_total")).toBe(0);

  const { file, at } = rot(markOf(struck));
  const line = (): string | undefined => /^.*"corruption".*$/m.exec(server.log())?.[0];
  await until("the damage is told", () => line() !== undefined);
  const told = JSON.parse(line() ?? "") as { fileOffset: number };
  expect(told).toMatchObject({
    ...{ topic: "kept", partition: 2, cause: "checksum", file },
    ...{ firstOffset: struck, nextOffset: struck + 1 },
  });
  // The frame begins a little before the text.
  expect(told.fileOffset).toBeWithin(at - 500, at);
  expect(await metric("scrub_corruptions_total")).toBeGreaterThan(0);

  const answers = [struck - 1, struck, struck + 1].map(async (offset) => {
    const { error, bytes } = await fetchPartition(connection, "kept", 2, offset);
    return error === code.none ? readBatches(bytes)[0]?.baseOffset : error;
  });
  expect(await Promise.all(answers)).toEqual([struck - 1, code.corruptMessage, struck + 1]);
  connection.close();
});
