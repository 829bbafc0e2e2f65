// DescribeProducers (61), v0: the producer state of partitions that this node leads (KIP-664). Unlike
// in Kafka, followers keep none. A repeated partition is described once.
//
// Errors per partition: UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR.

import type {
  DescribeProducersRequest,
  DescribeProducersResponse,
} from "../../../../proto/kafka/61_describe_producers.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { PartitionSet } from "./partition_set.ts";

type PartitionResponse = DescribeProducersResponse["topics"][number]["partitions"][number];

function handle(
  broker: Broker,
  call: Call<DescribeProducersRequest, DescribeProducersResponse>,
): void {
  const { transactions, producers } = broker.partitions;
  const topics: { name: string; partitions: PartitionResponse[] }[] = [];
  const seen = new PartitionSet();
  let pending = 1;
  const finishOne = (): void => {
    pending -= 1;
    if (pending === 0) broker.reply(call, { throttleTimeMs: 0, topics });
  };
  for (const { name, partitionIndexes } of call.request.topics) {
    const partitions: PartitionResponse[] = [];
    topics.push({ name, partitions });
    const denial = broker.access.check(call, "Topic", name);
    const distinct = partitionIndexes.filter((index) => seen.add(name, index));
    for (const [i, partitionIndex] of distinct.entries()) {
      const slot = broker.image.topicByName(name)?.slotOf(partitionIndex);
      const describe = (errorCode: number): void => {
        const isOk = slot !== undefined && errorCode === ErrorCode.NONE;
        const activeProducers = isOk ? producers.tableOf(slot).describe() : [];
        partitions[i] = { partitionIndex, errorCode, errorMessage: null, activeProducers };
        finishOne();
      };
      pending += 1;
      if (denial !== null) describe(denial.code);
      else if (slot === undefined) describe(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
      else transactions.whenLoaded(slot, describe);
    }
  }
  finishOne();
}

export const describeProducers = defineHandler("DescribeProducers", handle);
