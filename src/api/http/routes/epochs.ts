// Reports a partition's leader epochs and their copysets. It reads only metadata, so it also works
// while the partition has no leader.

import { type Static, Type } from "@sinclair/typebox";
import { copysetAt, copysetCount } from "../../../contracts/log/copyset.ts";
import { type EpochRecord, reassignmentNodes } from "../../../contracts/log/epochs.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Gateway } from "../../gateway/gateway.ts";
import { partitionOf, problemOf } from "../../gateway/problems.ts";
import { routeGroup } from "../route_group.ts";
import {
  model,
  nodeSchema,
  noQuery,
  nullable,
  offsetSchema,
  parseIntegers,
  partitionSchema,
  problems,
  responseSchema,
} from "../schemas.ts";

const epochSchema = model("LeaderEpoch", {
  epoch: Type.Integer(),
  leader: Type.Integer(),
  state: Type.String({ description: "recovering, open or sealed." }),
  startOffset: nullable(offsetSchema, "null until the previous epoch is sealed."),
  endOffset: nullable(offsetSchema, "Exclusive. null until the epoch is sealed."),
  strategy: Type.String(),
  writeQuorum: Type.Integer(),
  blockOffsets: Type.Integer({ description: "Consecutive offsets that share a copyset." }),
  copysets: Type.Array(Type.Array(nodeSchema), {
    description: "A batch is stored on copysets[floor(baseOffset / blockOffsets) % length].",
  }),
});
const placementSchema = model("PartitionPlacement", {
  epochs: Type.Array(epochSchema),
  tailStartOffset: Type.Integer({
    description: "The copysets apply from here on. Older records are compacted, remote or deleted.",
  }),
  reassignment: nullable(
    model("Reassignment", { target: Type.Array(nodeSchema), caughtUp: Type.Array(nodeSchema) }),
    "Set while the sealed epochs are being copied to other nodes.",
  ),
});

function describeEpoch(record: EpochRecord): Static<typeof epochSchema> {
  const { epoch, leader, state, start, end, placement } = record;
  const blockOffsets = 2 ** placement.shift;
  return {
    epoch,
    leader,
    state,
    startOffset: start < 0 ? null : start,
    endOffset: end < 0 ? null : end,
    strategy: placement.table.strategy,
    writeQuorum: placement.writeQuorum,
    blockOffsets,
    copysets: Array.from({ length: copysetCount(placement.table) }, (_, block) => [
      ...copysetAt(placement, block * blockOffsets),
    ]),
  };
}

export function epochRoutes(gateway: Gateway) {
  return routeGroup(gateway, { tags: ["Topics"] }).get(
    "/v1/topics/:topic/partitions/:partition/placement",
    async ({ session, params }) => {
      const topic = session.topic(params.topic);
      const partition = partitionOf(topic, params.partition);
      const found = await session.request("ListEpochs", { topicId: topic.id, partition });
      if (found === null) throw problemOf(ErrorCode.UNKNOWN_TOPIC_ID, "");
      return {
        epochs: found.epochs.map(describeEpoch),
        tailStartOffset: found.logStart,
        reassignment: found.reassignment && {
          target: [...reassignmentNodes(found.reassignment, found.placement)],
          caughtUp: [...found.reassignment.caughtUp],
        },
      };
    },
    {
      detail: {
        operationId: "getPartitionPlacement",
        summary: "List a partition's leader epochs and their copysets",
        description:
          "A copyset is the set of nodes that store a range of offsets. A new epoch starts when the leader or the copysets change.",
      },
      transform: parseIntegers("partition"),
      params: Type.Object({ topic: Type.String(), partition: partitionSchema }),
      query: noQuery,
      response: { 200: responseSchema(placementSchema, "The placement."), ...problems(404) },
    },
  );
}
