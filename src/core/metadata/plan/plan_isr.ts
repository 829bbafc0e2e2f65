// Plans changes to the ISR.

import type { Command, PartitionName } from "../../../contracts/host/commands.ts";
import { type Gap, mergeGaps } from "../../../contracts/log/epochs.ts";
import type { MetadataRecord } from "../../../../proto/records/metadata.ts";
import type { ClusterImage } from "../image/image.ts";
import { groupByTopic } from "./plan_partitions.ts";
import type { Plan } from "./plan_result.ts";

export function planIsr(
  image: ClusterImage,
  command: Extract<Command, { kind: "alter-isr" }>,
): Plan {
  const { kind, node, incarnation } = command;
  const closed = command.closed.filter(({ topic, partition, version }) => {
    const slot = image.topicById(topic)?.slotOf(partition);
    return slot !== undefined && image.gaps.find(slot, node)?.version === version;
  });
  const records: MetadataRecord[] = [];
  if (closed.length > 0 && image.nodeOf(node)?.incarnation === incarnation)
    records.push({
      kind: "in-sync",
      node,
      topics: groupByTopic(closed, ({ partition }) => ({ partition })),
    });
  return { records: [...records, ...recordGaps(image, command.gaps)], outcome: { kind } };
}

export function recordGaps(
  image: ClusterImage,
  gaps: readonly (PartitionName & Gap)[],
): readonly MetadataRecord[] {
  const version = image.index + 1;
  const topics = groupByTopic(
    gaps.filter(({ node }) => image.nodeOf(node) !== undefined),
    (gap) => ({ partition: gap.partition, ...mergeGaps(gap), version }),
  );
  return topics.length === 0 ? [] : [{ kind: "out-of-sync", topics }];
}
