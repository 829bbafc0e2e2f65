// AlterPartitionReassignments (45), v0-1: changes a partition's replicas. New records go to the new
// replicas immediately. Older records are read from the old replicas until all have been copied.
//
// Errors per partition: UNKNOWN_TOPIC_OR_PARTITION, REQUEST_TIMED_OUT, INVALID_REPLICATION_FACTOR
// (the request does not allow changing it), INVALID_REPLICA_ASSIGNMENT,
// NO_REASSIGNMENT_IN_PROGRESS, INVALID_REQUEST (repeated).

import type {
  AlterPartitionReassignmentsRequest,
  AlterPartitionReassignmentsResponse,
} from "../../../../proto/kafka/45_alter_partition_reassignments.ts";
import { truncateMessage, ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { type RequestedPartition, byTopic, proposeFor } from "./partition_commands.ts";

type AlterCall = Call<AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse>;

interface Reassignment extends RequestedPartition {
  readonly nodes: readonly number[] | null;
}

function handle(broker: Broker, call: AlterCall): void {
  const { allowReplicationFactorChange, topics } = call.request;
  const requested = topics.flatMap(({ name, partitions }) =>
    partitions.map(
      ({ partitionIndex, replicas }): Reassignment => ({
        topic: name,
        partition: partitionIndex,
        nodes: replicas,
      }),
    ),
  );
  const resized = new Set(
    allowReplicationFactorChange
      ? []
      : requested.filter((target) => isReplicationFactorChanged(broker, target)),
  );
  const allowed = requested.filter((target) => !resized.has(target));
  proposeFor(
    broker,
    call,
    allowed,
    (existing) => ({
      kind: "reassign",
      partitions: existing.map(({ name, nodes }) => ({ ...name, nodes })),
    }),
    (commandResults) => {
      const resultByTarget = new Map(allowed.map((target, i) => [target, commandResults[i]]));
      const results = requested.map((target) => {
        const result = resized.has(target) ? replicationFactorError : resultByTarget.get(target);
        const errorCode = result?.code ?? ErrorCode.NONE;
        const errorMessage = truncateMessage(result?.message ?? null);
        return { ...target, partitionIndex: target.partition, errorCode, errorMessage };
      });
      broker.reply(call, {
        throttleTimeMs: 0,
        allowReplicationFactorChange,
        errorCode: ErrorCode.NONE,
        errorMessage: null,
        responses: byTopic(results).map(([name, partitions]) => ({ name, partitions })),
      });
    },
  );
}

const replicationFactorError = {
  code: ErrorCode.INVALID_REPLICATION_FACTOR,
  message: "the replication factor would change, which the request does not allow",
};

function isReplicationFactorChanged(
  { image }: Broker,
  { topic, partition, nodes }: Reassignment,
): boolean {
  const slot = image.topicByName(topic)?.slotOf(partition);
  if (slot === undefined || nodes === null) return false;
  return nodes.length !== image.placementOf(slot).table.width;
}

export const alterPartitionReassignments = defineHandler("AlterPartitionReassignments", handle);
