// ListPartitionReassignments (46), v0: the partitions whose older records are still being copied to
// new replicas, including moves caused by a drained or lost node. A repeated partition is returned once,
// because describing it visits all of its epochs.

import type {
  ListPartitionReassignmentsRequest,
  ListPartitionReassignmentsResponse,
} from "../../../../proto/kafka/46_list_partition_reassignments.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { ReplicaStates } from "../../metadata/metadata.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { PartitionSet } from "./partition_set.ts";

type ListCall = Call<ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse>;
type Reassignment = ListPartitionReassignmentsResponse["topics"][number]["partitions"][number];

function handle(broker: Broker, call: ListCall): void {
  const { image } = broker;
  const { topics: requested } = call.request;
  const states = new ReplicaStates(image);
  const seen = new PartitionSet();
  const candidates =
    requested?.map(({ name, partitionIndexes }) => ({
      name,
      slots: partitionIndexes
        .filter((each) => seen.add(name, each))
        .flatMap((each) => image.topicByName(name)?.slotOf(each) ?? []),
    })) ?? [...image.topics()].map(({ name, slots }) => ({ name, slots: [...slots] as Slot[] })); // proof: the image stores only valid slots
  const topics = candidates.map(({ name, slots }) => ({
    name,
    partitions: slots
      .filter((slot) => image.isReassigning(slot))
      .map((slot) => describeReassignment(broker, states, slot)),
  }));
  broker.reply(call, {
    throttleTimeMs: 0,
    errorCode: ErrorCode.NONE,
    errorMessage: null,
    topics: topics.filter(({ partitions }) => partitions.length > 0),
  });
}

function describeReassignment({ image }: Broker, states: ReplicaStates, slot: Slot): Reassignment {
  const { from, to } = states.moveOf(slot);
  const removingReplicas = from.filter((node) => !to.includes(node));
  return {
    partitionIndex: image.slotPartition(slot),
    replicas: [...to, ...removingReplicas],
    addingReplicas: to.filter((node) => !from.includes(node)),
    removingReplicas,
  };
}

export const listPartitionReassignments = defineHandler("ListPartitionReassignments", handle);
