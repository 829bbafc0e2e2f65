// Leaves a transaction open in `orders`, for the guide to stuck consumers. With `--hanging`, no
// coordinator knows it, so the node must have partition verification disabled.

import { leaveTransactionHanging } from "../../harness/kafka/hanging_transaction.ts";
import { openNetwork, TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";

const network = openNetwork(["127.0.0.1:9092"]);
if (process.argv.includes("--hanging")) {
  await leaveTransactionHanging(network, "orders");
} else {
  const producer = new TransactionalProducer(network, "billing-1");
  await producer.init();
  await producer.write("orders", Buffer.from("uncommitted"), 1);
}
process.exit(0);
