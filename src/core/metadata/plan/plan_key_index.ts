// Plans the commit of a partition's key index. The leader sees the result only in the metadata. A run can
// be built again, so unlike a chunk it needs no proof that replicas store it.

import type { Command } from "../../../contracts/host/commands.ts";
import { compareIds } from "../../../contracts/log/prefix.ts";
import type { ClusterImage } from "../image/image.ts";
import type { Plan } from "./plan_result.ts";

export function planKeyIndex(
  image: ClusterImage,
  {
    kind,
    topic: topicId,
    partition,
    parent,
    index,
  }: Extract<Command, { kind: "commit-key-index" }>,
): Plan {
  const slot = image.topicById(topicId)?.slotOf(partition);
  // Otherwise the replicas may have deleted the new run, or a new leader may have reused its offsets.
  const isCurrent =
    slot !== undefined &&
    index.version.epoch >= image.leaderSinceOf(slot) &&
    compareIds(parent, image.keyIndexOf(slot).version) === 0;
  const records = isCurrent ? [{ kind: "key-index", topicId, partition, index } as const] : [];
  return { records, outcome: { kind } };
}
