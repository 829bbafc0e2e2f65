// AlterPartitionReassignments (45), v0-1: the nodes that keep a partition. New records go there at
// once; older ones are read where they are until all of them are there as well.
//
// Refusals per partition: 3 unknown, 7 the cluster did not take it in time, 38 another number of copies
// where the request forbids it, 39 nodes, 85 nothing to take back.

import type {
  AlterPartitionReassignmentsRequest,
  AlterPartitionReassignmentsResponse,
} from "../../../../proto/kafka/45_alter_partition_reassignments.ts";
import { clipped, ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../base/node_contract.ts";
import { type Broker, entry } from "../broker.ts";
import { type AskedPartition, byTopic, proposeFor } from "./partition_commands.ts";

type AlterCall = Call<AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse>;

interface Asked extends AskedPartition {
  readonly nodes: readonly number[] | null;
}

function plan(broker: Broker, call: AlterCall): void {
  const { allowReplicationFactorChange, topics } = call.request;
  const asked = topics.flatMap(({ name, partitions }) =>
    partitions.map(
      ({ partitionIndex, replicas }): Asked => ({
        topic: name,
        partition: partitionIndex,
        nodes: replicas,
      }),
    ),
  );
  const resized = new Set(
    allowReplicationFactorChange ? [] : asked.filter((of) => changesCount(broker, of)),
  );
  const taken = asked.filter((of) => !resized.has(of));
  proposeFor(
    broker,
    taken,
    (known) => ({
      kind: "place",
      partitions: known.map(({ name, nodes }) => ({ ...name, nodes })),
    }),
    (verdicts) => {
      const byAsked = new Map(taken.map((of, i) => [of, verdicts[i]]));
      const results = asked.map((of) => {
        const verdict = resized.has(of) ? anotherCount : byAsked.get(of);
        const errorCode = verdict?.code ?? ErrorCode.NONE;
        const errorMessage = clipped(verdict?.message ?? null);
        return { ...of, partitionIndex: of.partition, errorCode, errorMessage };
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

const anotherCount = {
  code: ErrorCode.INVALID_REPLICATION_FACTOR,
  message: "the request forbids another number of copies",
};

function changesCount({ image }: Broker, { topic, partition, nodes }: Asked): boolean {
  const slot = image.topicByName(topic)?.slotOf(partition);
  if (slot === undefined || nodes === null) return false;
  return nodes.length !== image.placementOf(slot).table.width;
}

export const alterPartitionReassignments = entry("AlterPartitionReassignments", plan);
