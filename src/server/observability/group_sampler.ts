// Samples the groups that this node coordinates. It requests the end offsets from the partition
// leaders, with one ListOffsets per node.
//
// A sample visits every group in one step, so it must not use their IDs as keys. IDs with a long
// common prefix make each lookup take up to 300 µs.

import type { RequestOf, ResponseOf } from "../../../proto/schema.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type NodeId, none, type Slot } from "../../base/ids.ts";
import { type MemoryPlan, scaleToLimit } from "../../limits/memory_plan.ts";
import { type Caller, internalCaller } from "../../contracts/host/node_contract.ts";
import { countUsed } from "../../contracts/operations/offset_gaps.ts";
import type { Broker } from "../../core/broker/broker.ts";
import type { apis } from "../../wire/apis.ts";
import { IsolationLevel } from "../../wire/markers.ts";
import type { GroupSample, OffsetSample } from "./group_tracker.ts";

type Send<N extends keyof typeof apis> = (
  node: NodeId,
  request: { api: N; body: RequestOf<(typeof apis)[N]>; caller: Caller; signal: AbortSignal },
) => Promise<{ readonly kind: string; readonly body?: ResponseOf<(typeof apis)[N]> }>;
/** Sends a request to this node or a peer. The result has no body if the request failed. */
export type RequestAt = Send<"ListOffsets"> &
  Send<"DescribeBacklog"> &
  Send<"DescribeHealth"> &
  Send<"DescribeShareProgress">;

/** Bound the size and the duration of a sample. A series is one topic of one group. */
const limits = { seriesMax: 2000, offsetsMax: 20_000 } as const;
export const timeoutMs = 1000;
const latestTimestamp = -1;

type Shard = Broker["groups"]["loadedShards"][number];
export type SampledGroup = NonNullable<ReturnType<Shard["byId"]["get"]>>;

/** Returns the groups that have committed offsets. A small `memory` lowers the limits of the sample. */
export async function sampleGroups(
  broker: Broker,
  request: RequestAt,
  memory?: MemoryPlan,
): Promise<readonly (readonly [SampledGroup, GroupSample])[]> {
  const groups = committedOffsets(broker, memory);
  const slots = groups.flatMap(({ offsets }) => offsets.map(({ slot }) => slot));
  const ends = await endOffsets(broker, slots, request);
  for (const { offsets } of groups) for (const each of offsets) each.end = ends.get(each.slot);
  return groups.map(({ group, ...sample }) => [group, sample]);
}

interface Series<Group, Topic, Partitions> {
  readonly group: Group;
  readonly topic: Topic;
  readonly partitions: Partitions;
}

/** Divides the limits equally among the groups' owners. What one does not need goes to the rest. */
function selectSeries<
  Group extends { readonly writer: string | null },
  Topic,
  Partitions extends { readonly size: number },
>(
  { groups }: Broker,
  groupsOf: (shard: Shard) => Iterable<Group>,
  topicsOf: (group: Group) => ReadonlyMap<Topic, Partitions>,
  memory?: MemoryPlan,
): Series<Group, Topic, Partitions>[] {
  const seriesMax = scaleToLimit(limits.seriesMax, memory);
  const offsetsMax = scaleToLimit(limits.offsetsMax, memory);
  type Demand = { series: Series<Group, Topic, Partitions>[]; offsetCount: number };
  const owners = new Map<string | null, Demand>();
  for (const shard of groups.loadedShards)
    for (const group of groupsOf(shard)) {
      const topics = topicsOf(group);
      if (topics.size === 0) continue;
      const wanted = owners.get(group.writer) ?? { series: [], offsetCount: 0 };
      if (wanted.series.length >= seriesMax) continue;
      owners.set(group.writer, wanted);
      for (const [topic, partitions] of topics) {
        if (wanted.series.length >= seriesMax) break;
        wanted.series.push({ group, topic, partitions });
        wanted.offsetCount += partitions.size;
      }
    }
  const demandOf = ({ series, offsetCount }: Demand): number =>
    Math.max(series.length / seriesMax, offsetCount / offsetsMax);
  const selected: Series<Group, Topic, Partitions>[] = [];
  let offsetCount = 0;
  for (const [i, { series }] of [...owners.values()]
    .sort((a, b) => demandOf(a) - demandOf(b))
    .entries()) {
    const shareEnd = (used: number, max: number): number => used + (max - used) / (owners.size - i);
    const seriesEnd = shareEnd(selected.length, seriesMax);
    const offsetsEnd = shareEnd(offsetCount, offsetsMax);
    for (const each of series) {
      if (selected.length >= seriesEnd || offsetCount >= offsetsEnd) break;
      if (offsetCount + each.partitions.size > offsetsMax) continue;
      selected.push(each);
      offsetCount += each.partitions.size;
    }
  }
  return selected;
}

/** Returns the groups that have committed offsets. An offset is at least the log start offset. */
export function committedOffsets(broker: Broker, memory?: MemoryPlan) {
  type Offset = Omit<OffsetSample, "end"> & { readonly slot: Slot; end: number | undefined };
  const { image } = broker;
  const selected = selectSeries(
    broker,
    (shard) => shard.byId.values(),
    ({ offsets }) => offsets,
    memory,
  );
  return [...Map.groupBy(selected, ({ group }) => group)].flatMap(([group, series]) => {
    const offsets: Offset[] = [];
    let committedAt = 0;
    for (const { topic, partitions } of series)
      for (const [partition, committed] of partitions) {
        const slot = image.topicByName(topic)?.slotOf(partition);
        if (slot === undefined || committed.offset < 0) continue;
        const offset = Math.max(committed.offset, image.logStartOf(slot));
        const gaps = image.offsetGapsOf(slot);
        const deletedCount = countUsed(gaps, committed.offset, offset);
        offsets.push({ topic, partition, slot, offset, deletedCount, end: undefined, gaps });
        committedAt = Math.max(committedAt, committed.commitTimestamp);
      }
    return offsets.length === 0 ? [] : { group, ...group.membership, committedAt, offsets };
  });
}

/** Returns the topics of the share groups, with the partitions that the list of queues counts. */
export function sampleQueues(broker: Broker) {
  const { shares, groups } = broker;
  const managed = new Set(
    Array.from(shares.declarations.managedGroups(), (id) =>
      groups.logOf(id)?.shard?.shares.byId.get(id),
    ),
  );
  const series = selectSeries(
    broker,
    (shard) => shard.shares.byId.values(),
    (group) => shares.topicsOf(group.id, group.partitions, managed.has(group)),
  );
  return series.map(({ group, topic, partitions }) => {
    const states = [...partitions.states()].flatMap(([partition, state]) => {
      const slot = topic.slotOf(partition);
      return slot === undefined || state.startOffset < 0 ? [] : { slot, state };
    });
    const finishedCount = group.activities.get(topic.id)?.finishedCount ?? 0;
    return { group: group.id, topic: topic.name, partitions: states, finishedCount };
  });
}

/** Leaves out a partition that cannot fail over, which would delay the response for the others. */
export function groupByLeader({ image, availability }: Broker, slots: Iterable<Slot>) {
  const statuses = availability.statuses();
  const online = [...new Set(slots)].filter((slot) => statuses.leaderOf(slot) !== null);
  return Map.groupBy(online, (slot) => image.leaderOf(slot));
}

/** A partition is missing if its leader did not respond. */
export async function endOffsets(
  broker: Broker,
  slots: Iterable<Slot>,
  request: RequestAt,
): Promise<ReadonlyMap<Slot, number>> {
  const { image } = broker;
  const ends = new Map<Slot, number>();
  const requests = Array.from(groupByLeader(broker, slots), async ([leader, led]) => {
    const topics = Array.from(
      Map.groupBy(led, (slot) => image.slotTopic(slot)?.name ?? ""),
      ([name, ofTopic]) => ({
        name,
        partitions: ofTopic.map(
          (slot) =>
            ({
              partitionIndex: image.slotPartition(slot),
              currentLeaderEpoch: none,
              timestamp: latestTimestamp,
            }) as const,
        ),
      }),
    );
    const result = await request(leader, {
      api: "ListOffsets",
      body: {
        replicaId: none,
        isolationLevel: IsolationLevel.read_uncommitted,
        topics,
        timeoutMs,
      },
      caller: internalCaller,
      signal: AbortSignal.timeout(timeoutMs),
    });
    for (const { name, partitions } of result.body?.topics ?? [])
      for (const { partitionIndex, errorCode, offset } of partitions) {
        const slot = image.topicByName(name)?.slotOf(partitionIndex);
        if (slot !== undefined && errorCode === ErrorCode.NONE) ends.set(slot, offset);
      }
  });
  await Promise.all(requests);
  return ends;
}
