// The largest allowed batches must be stored even with the minimum segment and cache sizes.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { stagingBytesMin, segmentBytesMin } from "../../../src/limits/limits.ts";
import { Server } from "../../harness/servers/server.ts";

let server: Server;

beforeAll(async () => {
  const sizes = {
    "storage.segment_max_size": segmentBytesMin,
    "storage.cache.max_size": stagingBytesMin,
  };
  server = await Server.start({ node: sizes });
});

afterAll(async () => {
  await server.dispose();
});

test("e2e: the smallest segments can store batches of half their size", async () => {
  const client = new Client({ bootstrap: [server.address] });
  const configs = { "max.message.bytes": String(segmentBytesMin / 2) };
  await client.admin.createTopic({ name: "large", partitions: 2, configs });
  const producer = client.producer();
  const value = new Uint8Array(segmentBytesMin / 2 - 200).fill(7);
  // One request carries both partitions.
  const sent = [0, 1, 0, 1, 0, 1].map((partition) =>
    producer.send({ topic: "large", partition, value }),
  );
  const offsets = (await Promise.all(sent)).map(({ offset }) => offset);
  expect(offsets).toEqual([0, 0, 1, 1, 2, 2]);
  await producer.close();
  await client.close();
});
