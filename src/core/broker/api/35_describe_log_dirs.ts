// DescribeLogDirs (35), v1-5. A node has one log directory. Partitions share segments, so a
// partition's size is its live bytes in them plus its chunks, or 0 if this node has not opened it. As in
// Kafka, the response has only this node's replicas, and a repeated partition is returned once.

import type {
  DescribeLogDirsRequest,
  DescribeLogDirsResponse,
} from "../../../../proto/kafka/35_describe_log_dirs.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { hasReplica } from "../../../contracts/log/copyset.ts";
import type { Topic } from "../../metadata/metadata.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { PartitionSet } from "./partition_set.ts";

type TopicResponse = DescribeLogDirsResponse["results"][number]["topics"][number];

function handle(broker: Broker, call: Call<DescribeLogDirsRequest, DescribeLogDirsResponse>): void {
  const { topics: requested } = call.request;
  const topics: TopicResponse[] = [];
  if (requested === null) {
    for (const topic of broker.image.topics())
      topics.push(describe(broker, topic, topic.slots.keys()));
  } else {
    const seen = new PartitionSet();
    for (const { topic: name, partitions } of requested) {
      const topic = broker.image.topicByName(name);
      const distinct = partitions.filter((partition) => seen.add(name, partition));
      if (topic !== undefined) topics.push(describe(broker, topic, distinct));
    }
  }
  const directory = {
    errorCode: broker.partitions.disk.isWritable ? ErrorCode.NONE : ErrorCode.KAFKA_STORAGE_ERROR,
    logDir: broker.image.configs.brokerValue("log.dirs") ?? "",
    topics: topics.filter(({ partitions }) => partitions.length > 0),
    totalBytes: broker.partitions.disk.totalBytes,
    usableBytes: broker.partitions.disk.freeBytes,
    isCordoned: false,
  };
  broker.reply(call, { throttleTimeMs: 0, errorCode: ErrorCode.NONE, results: [directory] });
}

function describe(broker: Broker, topic: Topic, partitions: Iterable<number>): TopicResponse {
  const responses: TopicResponse["partitions"][number][] = [];
  for (const index of partitions) {
    const slot: Slot | undefined = topic.slotOf(index);
    if (slot === undefined) continue;
    const isReplica = broker.image
      .placementsOf(slot)
      .some((each) => hasReplica(each, broker.settings.nodeId));
    if (!isReplica) continue;
    const partitionIndex = broker.image.slotPartition(slot);
    responses.push({
      partitionIndex,
      partitionSize: broker.partitions.bytesOf(slot),
      offsetLag: 0,
      isFutureKey: false,
    });
  }
  return { name: topic.name, partitions: responses };
}

export const describeLogDirs = defineHandler("DescribeLogDirs", handle);
