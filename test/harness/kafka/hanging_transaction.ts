// Writes a transaction that no coordinator knows.

import { noTopicId, partitionIndex, producerId } from "../../../src/base/ids.ts";
import type { Network } from "../../../src/client/network/network.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { apis } from "../../../src/wire/apis.ts";
import { buildBatch } from "../../../src/wire/records.ts";

/** Writes to partition 0 on node 1 as producer 4711. The node must have partition verification disabled. */
export async function leaveTransactionHanging(network: Network, topic: string): Promise<void> {
  const value = Buffer.from("uncommitted");
  const records = buildBatch([{ key: null, value, timestamp: Date.now() }], {
    producerId: producerId(4711),
    producerEpoch: 0,
    baseSequence: 0,
    attributes: Attribute.transactional,
  });
  await network.topic(topic);
  await (await network.node(1)).request(apis.Produce, 9, {
    transactionalId: "unknown",
    conditions: [],
    trackedJobs: [],
    acks: -1,
    timeoutMs: 60_000,
    topics: [
      { name: topic, topicId: noTopicId, partitions: [{ index: partitionIndex(0), records }] },
    ],
  });
}
