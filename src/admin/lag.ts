// Explains a group's lag. It collects facts from the coordinator and all other nodes, and applies
// lag_rules.ts. Apache Kafka does not report these facts, so there the lag is only in records.

import type { DescribeBacklogResponse } from "../../proto/kafka/1021_describe_backlog.ts";
import { partitionIndex } from "../base/ids.ts";
import type { LagTrend } from "../text/lag_summary.ts";
import { type Cluster, checkResult, type Endpoint, type PartitionId } from "./endpoint.ts";
import {
  computeLag,
  computeShareLag,
  type EndsOf,
  fetchOffsets,
  type GroupDescription,
  type GroupLag,
  type GroupMember,
  lagAt,
  type LogEnd,
  positionsOf,
  startOffsetsOf,
  byPartition,
  uncommittedLags,
} from "./groups.ts";
import {
  type BlockedPartition,
  diagnose,
  diagnoseBlockedQueue,
  diagnoseQueue,
  diagnoseStandstill,
  isBlocked,
  type LagFinding,
  type PartitionFacts,
} from "./lag_rules.ts";
import { PartitionMap } from "./partition_map.ts";
import { countQueue, describeQueue, type QueueCounts } from "./share_groups.ts";
import { listTransactions } from "./transactions.ts";
import { noGaps } from "../contracts/operations/offset_gaps.ts";

export interface LagReport extends LagTrend {
  /** Null if the lag of any partition is unknown, or the group has no partitions. */
  readonly lag: number | null;
  /** The largest `seconds` of the partitions with a committed offset, or null if one is unknown. */
  readonly seconds: number | null;
  /** Why the group lags. Empty for a healthy group. */
  readonly causes: LagFinding[];
  /** Unread records that retention has deleted or will delete within a day, or an unusable dead-letter topic. */
  readonly warnings: LagFinding[];
  /** The total lag in the last minutes, oldest first. */
  readonly history: { readonly ageMs: number; readonly lag: number }[];
  /** Only for a share group, here and in each partition. */
  readonly queue?: QueueCounts;
  readonly partitions: (GroupLag & {
    readonly queue?: QueueCounts;
    /** The age of the first unread record's timestamp: 0 without such a record, null if unknown. */
    readonly seconds: number | null;
  })[];
}

/**
 * Null if the lag of any partition is unknown, or there are no partitions.
 * @example
 * const behind = totalLag(await client.admin.groups.lag("billing"));
 */
export function totalLag(partitions: readonly { readonly lag: number | null }[]): number | null {
  const isKnown = partitions.length > 0 && partitions.every(({ lag }) => lag !== null);
  return isKnown ? partitions.reduce((sum, { lag }) => sum + (lag ?? 0), 0) : null;
}

/** How a node bounds the memory and the turns of a report. */
export interface LagLimits {
  /** Gets the number of partitions before they are described, and may throw. */
  admit(partitionCount: number): void;
  /** Awaited between the passes over the partitions. */
  readonly pause: () => Promise<void> | null;
}

/** `endsOf` is used only for partitions that the nodes do not explain. */
export async function explainLag(
  cluster: Cluster,
  group: GroupDescription,
  endsOf: EndsOf,
  limits: LagLimits = { admit() {}, pause: () => null },
): Promise<LagReport> {
  const { group: groupId, members } = group;
  if (group.type === "share") return explainShareLag(cluster, group, endsOf, limits);
  const [committed, progress] = await cluster.atCoordinator(groupId, async (node) => {
    const [offsets, response] = await Promise.all([
      fetchOffsets(node, groupId),
      node.newestVersion("DescribeProgress") < 0
        ? null
        : node.call("DescribeProgress", { groupId }),
    ]);
    return [offsets, response && checkResult(node, response, `group ${groupId}`)] as const;
  });
  const assigned = members.flatMap((member) => member.assigned);
  const positions = positionsOf(committed, assigned);
  limits.admit(positions.length);
  await limits.pause();
  const responses = progress && (await describeBacklogs(cluster, positions, group));
  if (progress === null || responses === null) {
    const lags = await computeLag(committed, assigned, endsOf);
    const unknown = { seconds: null, trend: null, growthRate: 0, catchUpSeconds: null };
    const partitions = lags.map((each) => ({ ...each, seconds: null }));
    return { lag: totalLag(lags), ...unknown, causes: [], warnings: [], history: [], partitions };
  }

  await limits.pause();
  const described = mergeBacklogs(responses, positions);
  const memberOf = new PartitionMap<GroupMember>();
  for (const member of members) for (const id of member.assigned) memberOf.set(id, member);
  const progressOf = PartitionMap.of(progress.partitions);
  await limits.pause();
  const partitions = positions.flatMap((each): PartitionFacts | [] => {
    const found = described.get(each);
    if (found === undefined) return [];
    const { backlog, problem, retentionMs, retentionBytes } = found;
    const { topic, partition, offset, metadata, end, lag } = lagAt(
      each,
      backlog ?? { end: null, gaps: noGaps },
    );
    return {
      topic,
      partition,
      offset,
      metadata,
      end,
      lag,
      backlog,
      problem,
      retentionMs,
      retentionBytes,
      member: memberOf.get(each),
      progress: progressOf.get(each),
    };
  });
  const transactionalIds = await findTransactionalIds(cluster, partitions.filter(isBlocked));
  await limits.pause();
  const sampledLag = totalLag(partitions.map(sampledLagOf));
  const history = [
    ...progress.history,
    ...(sampledLag === null ? [] : [{ ageMs: 0, lag: sampledLag }]),
  ];
  const throttled = responses.flatMap((response) => response.throttled);
  const facts = { ...progress, group, history, partitions, throttled, transactionalIds };
  const diagnosis = await diagnose(facts, limits.pause);
  await limits.pause();
  const counts = new Map(
    responses.flatMap(({ topics }) => topics.map((each) => [each.name, each.partitionCount])),
  );
  const incomplete = [...Map.groupBy(partitions, ({ topic }) => topic)].flatMap(([topic, known]) =>
    known.length < (counts.get(topic) ?? 0) ? known : [],
  );
  const uncommitted =
    incomplete.length === 0 ? [] : uncommittedLags(incomplete, await endsOf(incomplete));
  return {
    lag: totalLag([...partitions, ...uncommitted]),
    seconds: oldestOf(partitions.filter(({ offset }) => offset !== null).map(secondsOf)),
    ...diagnosis,
    history,
    partitions: [
      ...partitions.map((each) => {
        const { topic, partition, offset, metadata, end, lag } = each;
        return { topic, partition, offset, metadata, end, lag, seconds: secondsOf(each) };
      }),
      ...uncommitted.map((each) => ({ ...each, seconds: null })),
    ].sort(byPartition),
  };
}

/** A share group has no samples, so its report has no trend. */
async function explainShareLag(
  cluster: Cluster,
  group: GroupDescription,
  endsOf: EndsOf,
  limits: LagLimits,
): Promise<LagReport> {
  const [described, standstills] = await cluster.atCoordinator(group.group, (node) =>
    Promise.all([describeQueue(node, group.group), findStandstills(node, group.group)]),
  );
  const { partitions: progress = [], deadLetterProblem = "", isPaused } = described ?? {};
  const offsets = startOffsetsOf(progress);
  limits.admit(offsets.length);
  const responses = await describeBacklogs(cluster, offsets, group);
  await limits.pause();
  const backlogs = mergeBacklogs(responses ?? [], offsets);
  const progressOf = PartitionMap.of(progress);
  await limits.pause();
  const lags = await computeShareLag(progress, async (all) => {
    if (responses === null) return endsOf(all);
    const ends = new PartitionMap<LogEnd>();
    for (const id of all) {
      const found = backlogs.get(id);
      if (found !== undefined) ends.set(id, found.backlog ?? { end: null, gaps: noGaps });
    }
    return ends;
  });
  await limits.pause();
  const partitions = lags.map((each) => {
    const found = progressOf.get(each);
    return {
      ...each,
      seconds: secondsOf({ lag: each.lag, backlog: backlogs.get(each)?.backlog }),
      queue: countQueue(found === undefined ? [] : [found]),
    };
  });
  const blocked = offsets
    .map((each) => ({ ...each, backlog: backlogs.get(each)?.backlog }))
    .filter(isBlocked);
  const waits = diagnoseBlockedQueue(blocked, await findTransactionalIds(cluster, blocked));
  const { causes, warnings } = diagnoseQueue(group.group, progress, deadLetterProblem, isPaused);
  return {
    lag: totalLag(partitions),
    seconds: oldestOf(partitions.map(({ seconds }) => seconds)),
    trend: null,
    growthRate: 0,
    catchUpSeconds: null,
    history: [],
    causes: [...waits, ...causes, ...standstills],
    warnings,
    queue: countQueue(progress),
    partitions,
  };
}

async function findStandstills(node: Endpoint, group: string): Promise<LagFinding[]> {
  if (node.newestVersion("ListQueues") < 0) return [];
  const request = { name: group, includeRelated: false, includeAges: true, groupIds: [group] };
  const { groups } = await node.call("ListQueues", request);
  const topics = groups.find(({ groupId }) => groupId === group)?.topics ?? [];
  return topics.flatMap((topic) => diagnoseStandstill(group, topic));
}

function oldestOf(ages: readonly (number | null)[]): number | null {
  const isKnown = ages.length > 0 && !ages.includes(null);
  return isKnown ? ages.reduce<number>((most, age) => Math.max(most, age ?? 0), 0) : null;
}

function secondsOf({ lag, backlog }: Pick<PartitionFacts, "lag" | "backlog">): number | null {
  const ageMs = backlog?.unreadAgeMs ?? -1;
  return lag === null || ageMs < 0 ? null : Math.round(ageMs / 1000);
}

/** Like the coordinator's samples, this counts only the partitions with a committed offset. */
function sampledLagOf({ offset, lag }: PartitionFacts): { lag: number | null } {
  return { lag: offset === null ? 0 : lag };
}

/** Returns null unless all nodes have the API. */
async function describeBacklogs(
  cluster: Cluster,
  offsets: readonly (PartitionId & { readonly offset: number | null })[],
  { members }: GroupDescription,
): Promise<DescribeBacklogResponse[] | null> {
  const topics = [...Map.groupBy(offsets, ({ topic }) => topic)].map(([name, ofTopic]) => ({
    name,
    // An assignment comes from a client, and may have any partition number.
    partitions: ofTopic.flatMap(({ partition, offset }) =>
      partition < 0 ? [] : { partition: partitionIndex(partition), offset: offset ?? -1 },
    ),
  }));
  const clients = members.map(({ clientId, host }) => ({ clientId, host }));
  const responses = await cluster.eachNode(async (node) =>
    node.newestVersion("DescribeBacklog") < 0
      ? null
      : node.call("DescribeBacklog", { topics, clients }),
  );
  return responses.includes(null) ? null : responses.filter((each) => each !== null);
}

/** Returns the partitions that exist. */
function mergeBacklogs(responses: readonly DescribeBacklogResponse[], ids: readonly PartitionId[]) {
  type Described = Pick<PartitionFacts, "backlog" | "problem" | "retentionMs" | "retentionBytes">;
  const merged = new PartitionMap<{ -readonly [K in keyof Described]: Described[K] }>();
  const topics = responses.flatMap((response) => response.topics);
  const byName = new Map(topics.map((topic) => [topic.name, topic]));
  for (const id of ids) {
    const {
      partitionCount = 0,
      retentionMs = -1,
      retentionBytes = -1,
    } = byName.get(id.topic) ?? {};
    if (id.partition >= 0 && id.partition < partitionCount)
      merged.set(id, {
        retentionMs,
        retentionBytes,
        backlog: undefined,
        problem: undefined,
      });
  }
  for (const { name: topic, partitions, problems } of topics) {
    const entryOf = (partition: number) => merged.get({ topic, partition });
    const problemOf = new Map(problems.flatMap((each) => each.partitions.map((at) => [at, each])));
    for (const [partition, problem] of problemOf) {
      const entry = entryOf(partition);
      if (entry !== undefined && entry.backlog === undefined) entry.problem = problem;
    }
    // The leader's view of a partition replaces that of the other nodes.
    for (const backlog of partitions) {
      const entry = entryOf(backlog.partition);
      if (entry === undefined) continue;
      entry.backlog = backlog;
      entry.problem = problemOf.get(backlog.partition);
    }
  }
  return merged;
}

/** Omits a transaction that hangs, that the caller may not describe, or whose coordinator is down. */
async function findTransactionalIds(cluster: Cluster, blocked: readonly BlockedPartition[]) {
  const producerIds = new Set(blocked.map(({ backlog }) => backlog?.transactionProducerId ?? -1));
  if (producerIds.size === 0) return new Map<number, string>();
  const found = await cluster.eachNode((node) =>
    listTransactions(node, [...producerIds]).catch(() => []),
  );
  const ongoing = found.flat().filter(({ state }) => !/^(Complete|Empty)/.test(state));
  return new Map(ongoing.map(({ producerId, transactionalId }) => [producerId, transactionalId]));
}
