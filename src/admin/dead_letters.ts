// The dead letters of a queue that still need action: those that were neither sent back nor deleted.

import { QueueConfig, redriveGroupSuffix } from "../contracts/log/share.ts";
import type { OffsetRange } from "../contracts/operations/search.ts";
import { describeConfigs } from "./configs.ts";
import { queryDeadJobs } from "./dead_job_counts.ts";
import { fetchOffsets, type GroupSummary } from "./groups.ts";
import { PartitionMap } from "./partition_map.ts";
import { requireQueue } from "./queues.ts";
import { RedriveProgress } from "./redrive_progress.ts";
import type { ResetHost } from "./reset.ts";
import { Time } from "./start_position.ts";

export interface PendingDeadLetters {
  /** Null if the queue drops failed jobs. */
  readonly topic: string | null;
  /** The group's dead jobs. While a node is still reading a shared topic, it can include those of other queues. */
  readonly count: number;
  /** What the next redrive examines, for each partition that has such offsets. */
  readonly ranges: OffsetRange[];
  /** The parts of `ranges` that were sent back or deleted. */
  readonly sent: OffsetRange[];
}

type Host = Pick<ResetHost, "atCoordinator" | "partitionCount" | "offsetsAt" | "gapsOf">;

/** The queue's dead-letter topic and the offsets that it has, or null if there is none. */
async function findTopicOffsets(host: Host, group: string) {
  const configs = await host.atCoordinator(group, async (node) => {
    const described = describeConfigs(node, { group });
    const [checked] = await Promise.allSettled([requireQueue(node, group), described]);
    if (checked.status === "rejected") throw checked.reason;
    return described;
  });
  const topic = configs.find(({ name }) => name === QueueConfig.deadLetterTopic)?.value;
  if (!topic) return null;
  const partitions = [...new Array(await host.partitionCount(topic)).keys()];
  const [starts, ends] = await Promise.all([
    host.offsetsAt(topic, partitions, Time.earliest),
    host.offsetsAt(topic, partitions, Time.latest),
  ]);
  return { topic, partitions, starts, ends };
}

/** Needs DescribeConfigs on the group, and Describe on the topic and on the group GROUP.redrive. */
export async function findDeadLetters(host: Host, group: string): Promise<PendingDeadLetters> {
  const cursor = group + redriveGroupSuffix;
  // The progress is needed, and its error matters, only if the queue has a dead-letter topic.
  const commits = host.atCoordinator(cursor, (node) => fetchOffsets(node, cursor));
  const [found] = await Promise.allSettled([findTopicOffsets(host, group), commits]);
  if (found.status === "rejected") throw found.reason;
  if (found.value === null) return { topic: null, count: 0, ranges: [], sent: [] };
  const { topic, partitions, starts, ends } = found.value;
  const examined = PartitionMap.of(await commits);
  const ranges: OffsetRange[] = [];
  const sent: OffsetRange[] = [];
  const logs = [];
  let count = 0;
  for (const partition of partitions) {
    const progress = new RedriveProgress();
    progress.addCommit(examined.get({ topic, partition }) ?? { offset: 0, metadata: "" });
    progress.add(0, starts[partition] ?? 0);
    const end = ends[partition] ?? 0;
    const pending = progress.countBelow(end, host.gapsOf({ topic, partition }));
    count += pending;
    if (pending > 0) ranges.push({ partition, start: progress.offset, end });
    logs.push({
      partition,
      start: progress.offset,
      end,
      offset: progress.offset,
      metadata: progress.metadata,
    });
    for (const run of progress.runs) if (run.end <= end) sent.push({ partition, ...run });
  }
  const query = { groupId: group, topic: null, logs };
  const own = (await queryDeadJobs(host, count > 0 ? [query] : [])).get(query);
  return { topic, count: own && own.unread >= 0 ? own.count + own.unread : count, ranges, sent };
}

/** Leaves out the groups in which the listed queues store the progress of their redrives. */
export function withoutRedriveGroups<T extends GroupSummary>(groups: readonly T[]): T[] {
  const cursors = new Set(
    groups.flatMap(({ group, type }) => (type === "share" ? group + redriveGroupSuffix : [])),
  );
  return groups.filter(({ group, state }) => !cursors.has(group) || state !== "Empty");
}
