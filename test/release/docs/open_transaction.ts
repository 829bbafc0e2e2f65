// Leaves a transaction open in `orders`, for the guide to stuck consumers. With `--hanging`, no
// coordinator knows it, so the node must have partition verification disabled.

import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { noTopicId, partitionIndex, producerId } from "../../../src/base/ids.ts";
import { apis } from "../../../src/wire/apis.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { openNetwork, TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";

const network = openNetwork(["127.0.0.1:9092"]);
const value = Buffer.from("uncommitted");
if (process.argv.includes("--hanging")) {
  const records = buildBatch([{ key: null, value, timestamp: Date.now() }], {
    producerId: producerId(4711),
    producerEpoch: 0,
    baseSequence: 0,
    attributes: Attribute.transactional,
  });
  await network.topic("orders");
  await (await network.node(1)).request(apis.Produce, 9, {
    transactionalId: "unknown",
    conditions: [],
    acks: -1,
    timeoutMs: 60_000,
    topics: [
      { name: "orders", topicId: noTopicId, partitions: [{ index: partitionIndex(0), records }] },
    ],
  });
} else {
  const producer = new TransactionalProducer(network, "billing-1");
  await producer.init();
  await producer.write("orders", value, 1);
}
process.exit(0);
