import { expect, mock, test } from "bun:test";
import { ErrorCode } from "../base/error_code.ts";
import { noTopicId } from "../base/ids.ts";
import type { Clusters } from "./cluster.ts";
import { Copier } from "./copier.ts";
import { PartitionCopy } from "./partition_copy.ts";

test("mirror: a batch that the source cannot serve stops its partition with a remedy", async () => {
  const errorCode = ErrorCode.UNKNOWN_SERVER_ERROR;
  const partitions = [{ partitionIndex: 0, errorCode, divergingEpoch: { endOffset: -1 } }];
  const connection = {
    newestVersion: () => 12,
    lastFetch: { bytes: 1_000_000, ms: 4000 },
    call: mock(async () => ({ errorCode: 0, responses: [{ topic: "t", partitions }] })),
  };
  const cluster = { network: { node: async () => connection, invalidate: () => {} } };
  const clusters = { source: cluster, destination: cluster } as unknown as Clusters;
  const topic = {
    name: "t",
    sourceId: noTopicId,
    destinationId: noTopicId,
    allowsGaps: false,
    isCompacted: false,
    tombstoneMs: 0,
    isFirstCopy: true,
  };
  const stop = new AbortController();
  const copy = new PartitionCopy(topic, 0, 0, () => stop.abort());
  [copy.state, copy.sentTo] = ["copying", 7];
  const copier = new Copier(clusters, Infinity, stop.signal);
  copier.copies.add(copy);
  await copier.run();
  // The fetch was sized for one second of its link.
  expect(connection.call).toHaveBeenCalledWith(
    "Fetch",
    expect.objectContaining({ maxBytes: 250_000 }),
    12,
  );
  expect(copy).toMatchObject({
    isStopped: true,
    sentTo: 7,
    error: expect.stringMatching(/offset 7 .*batch-exceeds-memory.*server.memory_limit/),
  });
});
