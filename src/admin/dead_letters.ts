// The dead letters of a queue that still need action: those that no redrive has examined.

import { QueueConfig, redriveGroupSuffix } from "../contracts/log/share.ts";
import type { OffsetRange } from "../contracts/operations/search.ts";
import { describeConfigs } from "./configs.ts";
import { fetchOffsets, type GroupSummary } from "./groups.ts";
import { PartitionMap } from "./partition_map.ts";
import { requireQueue } from "./queues.ts";
import { RedriveProgress } from "./redrive_progress.ts";
import type { ResetHost } from "./reset.ts";
import { Time } from "./start_position.ts";

export interface PendingDeadLetters {
  /** Null if the queue drops failed jobs. */
  readonly topic: string | null;
  /** The offsets in `ranges` that are neither in `sent` nor in the gap of a failover. If queues share the topic, they include the dead letters of the others. */
  readonly count: number;
  /** What the next redrive examines, for each partition that has such offsets. */
  readonly ranges: OffsetRange[];
  /** The parts of `ranges` that a redrive has selected already. */
  readonly sent: OffsetRange[];
}

/** Needs DescribeConfigs on the group, and Describe on the topic and on the group GROUP.redrive. */
export async function findDeadLetters(
  host: Pick<ResetHost, "atCoordinator" | "partitionCount" | "offsetsAt" | "gapsOf">,
  group: string,
): Promise<PendingDeadLetters> {
  const configs = await host.atCoordinator(group, async (node) => {
    await requireQueue(node, group);
    return describeConfigs(node, { group });
  });
  const topic = configs.find(({ name }) => name === QueueConfig.deadLetterTopic)?.value;
  if (!topic) return { topic: null, count: 0, ranges: [], sent: [] };
  const partitions = [...new Array(await host.partitionCount(topic)).keys()];
  const cursor = group + redriveGroupSuffix;
  const examined = PartitionMap.of(
    await host.atCoordinator(cursor, (node) => fetchOffsets(node, cursor)),
  );
  const starts = await host.offsetsAt(topic, partitions, Time.earliest);
  const ends = await host.offsetsAt(topic, partitions, Time.latest);
  const ranges: OffsetRange[] = [];
  const sent: OffsetRange[] = [];
  let count = 0;
  for (const partition of partitions) {
    const progress = new RedriveProgress();
    progress.addCommit(examined.get({ topic, partition }) ?? { offset: 0, metadata: "" });
    progress.add(0, starts[partition] ?? 0);
    const end = ends[partition] ?? 0;
    const pending = progress.countBelow(end, host.gapsOf({ topic, partition }));
    count += pending;
    if (pending > 0) ranges.push({ partition, start: progress.offset, end });
    for (const run of progress.runs) if (run.end <= end) sent.push({ partition, ...run });
  }
  return { topic, count, ranges, sent };
}

/** Leaves out the groups in which the listed queues store the progress of their redrives. */
export function withoutRedriveGroups<T extends GroupSummary>(groups: readonly T[]): T[] {
  const cursors = new Set(
    groups.flatMap(({ group, type }) => (type === "share" ? group + redriveGroupSuffix : [])),
  );
  return groups.filter(({ group, state }) => !cursors.has(group) || state !== "Empty");
}
