// OffsetDelete (47), v0: deletes a group's offsets, except for topics that it subscribes to.
//
// Errors: coordinator errors, INVALID_GROUP_ID, NON_EMPTY_GROUP (members do not use the consumer
// protocol), GROUP_ID_NOT_FOUND. Per partition: UNKNOWN_TOPIC_OR_PARTITION,
// GROUP_SUBSCRIBED_TO_TOPIC.

import type {
  OffsetDeleteRequest,
  OffsetDeleteResponse,
} from "../../../../proto/kafka/47_offset_delete.ts";
import { elementAt } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { PartitionIndex } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, codeInDoubt, defineHandler } from "../broker.ts";
import { changeGroups, type GroupChange } from "../group_steps.ts";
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
  /** A member can subscribe between two steps, so a topic's partitions can have different results. */
  const subscribed = new PartitionSet();
  const responseOf = (errorCode: number, deletedCode: number) => ({
    errorCode,
    throttleTimeMs: 0,
    topics: (errorCode === ErrorCode.NONE ? topics : []).map((topic, t) => ({
      name: topic.name,
      partitions: topic.partitions.map(({ partitionIndex }, p) => ({
        partitionIndex,
        errorCode:
          errors[t]?.[p] ??
          (subscribed.has(topic.name, partitionIndex)
            ? ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
            : deletedCode),
      })),
    })),
  });
  let next = 0;
  let hasBegun = false;
  const change: GroupChange = {
    groupId,
    step(shard, operation, countMax) {
      const taken: typeof existing = [];
      for (let room = countMax; room > 0 && next < existing.length;) {
        const { name, partitions } = elementAt(existing, next);
        taken.push({ name, partitions: partitions.slice(0, room) });
        room -= partitions.splice(0, room).length;
        if (partitions.length === 0) next += 1;
      }
      const result = shard.deleteOffsets(operation, { groupId, topics: taken });
      // A group that has only offsets ends with the last of them, which an earlier step may delete.
      if (result.code === ErrorCode.GROUP_ID_NOT_FOUND && hasBegun) return ErrorCode.NONE;
      hasBegun ||= result.code === ErrorCode.NONE;
      for (const [i, { name, partitions }] of taken.entries())
        if (result.codes[i] === ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC)
          for (const partition of partitions) subscribed.add(name, partition);
      return result.code === ErrorCode.NONE && next < existing.length ? null : result.code;
    },
    done(code, isInDoubt) {
      const response = responseOf(code, ErrorCode.NONE);
      if (!isInDoubt) return broker.reply(call, response);
      broker.replyInDoubt(call, response, responseOf(ErrorCode.NONE, codeInDoubt(ErrorCode.NONE)));
    },
  };
  changeGroups(broker, call, [change]);
}

export const offsetDelete = defineHandler<OffsetDeleteRequest, OffsetDeleteResponse>(
  "OffsetDelete",
  handle,
);
