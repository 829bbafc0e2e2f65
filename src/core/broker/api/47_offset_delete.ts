// OffsetDelete (47), v0: deletes a group's offsets, except for topics that it subscribes to.
//
// Errors: coordinator errors, INVALID_GROUP_ID, NON_EMPTY_GROUP (members do not use the consumer
// protocol), GROUP_ID_NOT_FOUND. Per partition: UNKNOWN_TOPIC_OR_PARTITION,
// GROUP_SUBSCRIBED_TO_TOPIC.

import type {
  OffsetDeleteRequest,
  OffsetDeleteResponse,
} from "../../../../proto/kafka/47_offset_delete.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { PartitionIndex } from "../../../base/ids.ts";
import { ownerOf } from "../../../contracts/host/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, codeInDoubt, defineHandler } from "../broker.ts";
import { PartitionSet } from "./partition_set.ts";

type DeleteCall = Call<OffsetDeleteRequest, OffsetDeleteResponse>;

function handle(broker: Broker, call: DeleteCall): void {
  const { groupId, topics } = call.request;
  const errorOf = (name: string, partition: PartitionIndex): number | null => {
    const denial = broker.access.check(call, "Topic", name);
    if (denial !== null) return denial.code;
    return broker.image.topicByName(name)?.slotOf(partition) === undefined
      ? ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
      : null;
  };
  // Check now, because the topic may be deleted before the coordinator responds.
  const errors = topics.map(({ name, partitions }) =>
    partitions.map((each) => errorOf(name, each.partitionIndex)),
  );
  const seen = new PartitionSet();
  const existing = topics.map(({ name, partitions }, t) => ({
    name,
    partitions: partitions
      .map((each) => each.partitionIndex)
      .filter((partition, p) => errors[t]?.[p] === null && seen.add(name, partition)),
  }));
  broker.groups.execute(
    groupId,
    (shard, operation) => shard.deleteOffsets(operation, { groupId, topics: existing }),
    (code, result, inDoubt) => {
      const responseOf = (errorCode: number, codes: readonly number[] = []) => ({
        errorCode,
        throttleTimeMs: 0,
        topics: (errorCode === ErrorCode.NONE ? topics : []).map((topic, t) => ({
          name: topic.name,
          partitions: topic.partitions.map(({ partitionIndex }, p) => ({
            partitionIndex,
            errorCode: errors[t]?.[p] ?? codes[t] ?? ErrorCode.NONE,
          })),
        })),
      });
      const response = responseOf(result?.code ?? code, result?.codes);
      if (inDoubt === null) return broker.reply(call, response);
      broker.replyInDoubt(call, response, responseOf(inDoubt.code, inDoubt.codes.map(codeInDoubt)));
    },
    ownerOf(call),
  );
}

export const offsetDelete = defineHandler<OffsetDeleteRequest, OffsetDeleteResponse>(
  "OffsetDelete",
  handle,
);
