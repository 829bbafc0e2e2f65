// AlterReplicaLogDirs (34), v1-2. A node has one log directory, so nothing moves: the request
// succeeds for a replica that is already there. A repeated partition is returned once.
//
// Errors per partition: LOG_DIR_NOT_FOUND, UNKNOWN_TOPIC_OR_PARTITION, REPLICA_NOT_AVAILABLE.

import type {
  AlterReplicaLogDirsRequest as Request,
  AlterReplicaLogDirsResponse as Response,
} from "../../../../proto/kafka/34_alter_replica_log_dirs.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { PartitionIndex } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const logDir = broker.image.configs.brokerValue("log.dirs");
  const results = resultsOf(call.request.dirs, (path, topic, partition) => {
    if (path !== logDir) return ErrorCode.LOG_DIR_NOT_FOUND;
    const slot = broker.image.topicByName(topic)?.slotOf(partition);
    if (slot === undefined) return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
    return broker.partitions.isStored(slot) ? ErrorCode.NONE : ErrorCode.REPLICA_NOT_AVAILABLE;
  });
  broker.reply(call, { throttleTimeMs: 0, results });
}

/** As in Kafka, the last directory that lists a partition is its destination. */
export function resultsOf(
  dirs: Request["dirs"],
  codeOf: (path: string, topic: string, partition: PartitionIndex) => number,
): Response["results"] {
  const byTopic = new Map<string, Map<PartitionIndex, number>>();
  for (const { path, topics } of dirs)
    for (const { name, partitions } of topics)
      for (const partition of partitions) {
        const codes = byTopic.get(name) ?? new Map<PartitionIndex, number>();
        byTopic.set(name, codes.set(partition, codeOf(path, name, partition)));
      }
  return Array.from(byTopic, ([topicName, codes]) => ({
    topicName,
    partitions: Array.from(codes, ([partitionIndex, errorCode]) => ({ partitionIndex, errorCode })),
  }));
}

export const alterReplicaLogDirs = defineHandler("AlterReplicaLogDirs", handle);
