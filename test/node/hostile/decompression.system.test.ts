// A small batch that decompresses to much must not leave its output on a worker's heap.

import { afterAll, expect, test } from "bun:test";
import { Codec } from "../../../src/contracts/log/batch_summary.ts";
import { batchHeaderBytes, replaceRecords } from "../../../src/wire/batch.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { createTopic, listOffset, produce } from "../../harness/kafka/apis.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { peakRssBytes } from "../../harness/process/proc.ts";
import { until } from "../../harness/until.ts";
import { get, startHttp } from "../http/http.ts";

const bucket = scratchDir("decompression");
afterAll(() => removeScratchDir(bucket));

test("hostile: timestamp lookups in the bucket free what they decompress", async () => {
  const { server, base } = await startHttp({
    node: {
      "server.memory_limit": "768MiB",
      "storage.remote.url": `file://${bucket}`,
      "storage.remote.upload_interval_ms": 100,
    },
    kafka: { "log.retention.check.interval.ms": 100 },
  });
  try {
    const connection = await Connection.open(server.address);
    const configs = {
      "remote.storage.enable": "true",
      "local.retention.ms": "0",
      "segment.ms": "1",
    };
    await createTopic(connection, "t", { configs });
    const timestamp = Date.now();
    const plain = buildBatch([{ key: null, value: Buffer.alloc(18_000_000), timestamp }]);
    const section = Bun.zstdCompressSync(plain.subarray(batchHeaderBytes));
    const batch = replaceRecords(plain, section, Codec.zstd);
    expect(await produce(connection, "t", 0, batch)).toMatchObject({ error: 0 });
    await until(
      "it is offloaded",
      async () =>
        (await get(`${base()}/v1/topics/t/storage`)).body.remote[0].localStartOffset === 1,
    );
    const before = peakRssBytes(server.pid);
    for (let i = 0; i < 40; i += 1)
      expect(await listOffset(connection, "t", 0, timestamp)).toEqual({
        error: 0,
        timestamp,
        offset: 0,
      });
    expect(peakRssBytes(server.pid) - before).toBeLessThan(100 * 1024 * 1024);
  } finally {
    await server.dispose();
  }
});
