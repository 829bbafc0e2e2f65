// The total lag of many groups, with a few requests to each node instead of several for each group.

import {
  fetchOffsetsOfPage,
  type GroupSummary,
  type LogEnd,
  pagesOf,
  type PartitionId,
  PartitionMap,
  type ShareProgress,
} from "../../../admin/admin.ts";
import { type NodeId, partitionIndex } from "../../../base/ids.ts";
import { gatewayElementBytes } from "../../../limits/limits.ts";
import { type NodePoll, pollNodes } from "../node_poll.ts";
import type { Session } from "../session.ts";
import { countUsed, noGaps, type OffsetGaps } from "../../../contracts/operations/offset_gaps.ts";

interface LagTotal {
  readonly topics: string[];
  /** Of the partitions whose lag is known. */
  readonly records: number;
  readonly uncountedPartitions: number;
  readonly unavailablePartitions: number;
}

/** The high watermark is null if no leader has reported it. */
type Ends = PartitionMap<LogEnd & { readonly isUnavailable: boolean }>;

/** Omits a group that the caller may not describe, or whose coordinator does not respond. */
export async function collectLagTotals(
  session: Session,
  all: readonly GroupSummary[],
): Promise<Map<string, LagTotal>> {
  const groups = all.filter(({ group }) => session.isAllowed("Describe", "Group", group));
  const poll = await pollNodes(session);
  const ends: Ends = new PartitionMap();
  const [totals, queues] = await Promise.all([
    collectConsumerTotals(session, poll, groups),
    describeQueues(poll, groups).then(async (found) => {
      await addEnds(session, poll, ends, [...found.values()].flat());
      return found;
    }),
  ]);
  for (const [group, started] of queues)
    totals.set(
      group,
      totalOf(session, started, ends, ({ lag }) => (lag < 0 ? null : lag)),
    );
  return totals;
}

/** Each step requests one page of groups from every node, and then the ends of their topics. */
async function collectConsumerTotals(
  session: Session,
  poll: NodePoll,
  groups: readonly GroupSummary[],
): Promise<Map<string, LagTotal>> {
  const totals = new Map<string, LagTotal>();
  const ends: Ends = new PartitionMap();
  /** By topic, the partitions that have had a record. */
  const writtenCounts = new Map<string, number>();
  const isWritten = (id: PartitionId): boolean => {
    const log = ends.get(id);
    return log !== undefined && countUsed(log.gaps, 0, log.end ?? 0) > 0;
  };
  const wanted = new Set(groups.flatMap(({ group, type }) => (type === "share" ? [] : group)));
  const listings = await poll.request("ListGroups", () => ({ statesFilter: [], typesFilter: [] }));
  const unread = listings.map(({ node, response }) => ({
    node,
    pages: pagesOf(response.groups.map(({ groupId }) => groupId).filter((id) => wanted.has(id))),
  }));
  while (unread.some(({ pages }) => pages.length > 0)) {
    const requests = unread.flatMap(({ node, pages }) =>
      pages.splice(0, 1).map((ids) => fetchOffsetsAt(poll, node, ids)),
    );
    const committed = new Map((await Promise.all(requests)).flatMap((page) => [...page]));
    const names = new Set([...committed.values()].flat().map(({ topic }) => topic));
    const added = [...names]
      .filter((topic) => !writtenCounts.has(topic))
      .flatMap((topic) => {
        writtenCounts.set(topic, 0);
        const slots = session.findVisibleTopic(topic)?.slots ?? [];
        return Array.from(slots, (_, partition) => ({ topic, partition }));
      });
    await addEnds(session, poll, ends, added);
    for (const id of added)
      if (isWritten(id)) writtenCounts.set(id.topic, (writtenCounts.get(id.topic) ?? 0) + 1);
    for (const [group, offsets] of committed) {
      const total = totalOf(session, offsets, ends, ({ offset }, end, gaps) =>
        countUsed(gaps, offset, end),
      );
      // Where the group starts in a partition without a commit depends on its clients.
      const written = total.topics.reduce((sum, each) => sum + (writtenCounts.get(each) ?? 0), 0);
      const uncommitted = written - offsets.filter(isWritten).length;
      totals.set(group, { ...total, uncountedPartitions: total.uncountedPartitions + uncommitted });
    }
  }
  return totals;
}

function fetchOffsetsAt(poll: NodePoll, node: NodeId, ids: readonly string[]) {
  return fetchOffsetsOfPage(ids, async (body, version) => {
    const isWanted = (each: NodeId): boolean => each === node;
    const [result] = await poll.request("OffsetFetch", () => body, isWanted, version);
    return result?.response;
  });
}

/** Returns each share group's partitions that have a start offset. Only its coordinator knows their lag. */
async function describeQueues(poll: NodePoll, groups: readonly GroupSummary[]) {
  const wanted = new Set(groups.flatMap(({ group, type }) => (type === "share" ? group : [])));
  const found = new Map<string, ShareProgress>();
  if (wanted.size === 0) return found;
  const listings = await poll.request("ListQueues", () => ({
    name: null,
    includeRelated: false,
    includeAges: false,
    groupIds: [],
  }));
  for (const { response } of listings)
    for (const { groupId, partitions } of response.groups) {
      const started = partitions.filter(({ startOffset }) => startOffset >= 0);
      if (wanted.has(groupId)) found.set(groupId, started);
    }
  return found;
}

/** Requests the ends that are not known yet. A partition that no longer exists gets no entry. */
async function addEnds(session: Session, poll: NodePoll, ends: Ends, ids: readonly PartitionId[]) {
  const missing = PartitionMap.of(ids.filter((id) => ends.get(id) === undefined)).values();
  if (missing.length === 0) return;
  session.retain(missing.length * gatewayElementBytes);
  const topics = Array.from(
    Map.groupBy(missing, ({ topic }) => topic),
    ([name, ofTopic]) => ({
      name,
      // An offset beyond the end leaves the leader no unread record to look up.
      partitions: ofTopic.map(({ partition }) => ({
        partition: partitionIndex(partition),
        offset: Number.MAX_SAFE_INTEGER,
      })),
    }),
  );
  const results = await poll.request("DescribeBacklog", () => ({ topics, clients: [] }));
  const described = results.flatMap(({ response }) => response.topics);
  const counts = new Map(described.map(({ name, partitionCount }) => [name, partitionCount]));
  for (const id of missing)
    if (id.partition < (counts.get(id.topic) ?? 0))
      ends.set(id, { end: null, gaps: noGaps, isUnavailable: true });
  for (const { name: topic, partitions, problems } of described) {
    const failing = new Set(problems.flatMap((problem) => problem.partitions));
    for (const { partition, end, gaps } of partitions)
      ends.set({ topic, partition }, { end, gaps, isUnavailable: failing.has(partition) });
  }
}

function totalOf<T extends PartitionId>(
  session: Session,
  positions: readonly T[],
  ends: Ends,
  lagOf: (position: T, end: number, gaps: OffsetGaps) => number | null,
): LagTotal {
  const topics = new Set<string>();
  const total = { records: 0, uncountedPartitions: 0, unavailablePartitions: 0 };
  for (const position of positions) {
    const found = ends.get(position);
    if (found === undefined) continue;
    topics.add(position.topic);
    const lag = found.end === null ? null : lagOf(position, found.end, found.gaps);
    if (lag === null) total.uncountedPartitions += 1;
    else total.records = Math.min(Number.MAX_SAFE_INTEGER, total.records + Math.max(0, lag));
    if (found.isUnavailable) total.unavailablePartitions += 1;
  }
  session.retain(topics.size * gatewayElementBytes);
  return { topics: [...topics].sort(), ...total };
}
