// What the lag of many groups needs from their coordinator, in a few requests for every hundred groups.

import type { OffsetFetchRequest, OffsetFetchResponse } from "../../proto/kafka/09_offset_fetch.ts";
import { ErrorCode } from "../base/error_code.ts";
import { assignmentOf, createAssignmentBudget, describedPartitions } from "../wire/assignment.ts";
import type { Endpoint, PartitionId } from "./endpoint.ts";
import {
  type CommittedOffset,
  computeLag,
  computeShareLag,
  type EndsOf,
  type GroupLag,
  type GroupSummary,
} from "./groups.ts";
import { PartitionMap } from "./partition_map.ts";

/** Bounds the offsets in one response, and the time that a coordinator takes to collect them. */
const groupsPerRequest = 100;
/** The first version of OffsetFetch that takes several groups, and the last that names its topics. */
const manyGroupsVersion = 8;
const namedTopicsVersion = 9;

/** Divides groups into those that one request covers. */
export function pagesOf<T>(groups: readonly T[]): T[][] {
  return Array.from({ length: Math.ceil(groups.length / groupsPerRequest) }, (_, i) =>
    groups.slice(i * groupsPerRequest, (i + 1) * groupsPerRequest),
  );
}

/** Returns the offsets of one page of groups. It omits a group that has an error. */
export async function fetchOffsetsOfPage(
  ids: readonly string[],
  send: (body: OffsetFetchRequest, versionMax: number) => Promise<OffsetFetchResponse | undefined>,
): Promise<Map<string, CommittedOffset[]>> {
  const groups = ids.map((groupId) => ({ groupId, memberId: null, memberEpoch: -1, topics: null }));
  const body = { groupId: "", topics: [], groups, requireStable: false };
  const found = (await send(body, namedTopicsVersion))?.groups.filter(isSuccess);
  return new Map(
    found?.map(({ groupId, topics }) => [
      groupId,
      topics.flatMap(({ name: topic, partitions }) =>
        partitions.flatMap(({ partitionIndex: partition, committedOffset: offset, metadata }) =>
          offset < 0 ? [] : { topic, partition, offset, metadata: metadata ?? "" },
        ),
      ),
    ]),
  );
}

function isSuccess({ errorCode }: { readonly errorCode: number }): boolean {
  return errorCode === ErrorCode.NONE;
}

/** The partitions of each group's members. It omits a group that has an error. */
async function assignmentsOf(node: Endpoint, groups: readonly GroupSummary[]) {
  const assigned = new Map<string, PartitionId[]>();
  const classicIds: string[] = [];
  const groupIds: string[] = [];
  for (const { group, state, type, protocol } of groups)
    if (state === "Empty" || protocol !== "consumer") assigned.set(group, []);
    else (type === "consumer" ? groupIds : classicIds).push(group);
  const includeAuthorizedOperations = false;
  const [classic, consumer] = await Promise.all([
    classicIds.length > 0 &&
      node.call("DescribeGroups", { groups: classicIds, includeAuthorizedOperations }),
    groupIds.length > 0 &&
      node.call("ConsumerGroupDescribe", { groupIds, includeAuthorizedOperations }),
  ]);
  for (const { groupId, groupState, members } of classic ? classic.groups.filter(isSuccess) : []) {
    const budget = createAssignmentBudget();
    const all = members.flatMap((each) => [...assignmentOf(each.memberAssignment, budget)]);
    // The group may have changed its type since the listing.
    if (groupState !== "Dead") assigned.set(groupId, all);
  }
  for (const { groupId, members } of consumer ? consumer.groups.filter(isSuccess) : [])
    assigned.set(
      groupId,
      members.flatMap((each) => describedPartitions(each.assignment)),
    );
  return assigned;
}

/** A group's partitions, and how its lag follows from their ends. */
export interface PendingLag {
  readonly group: string;
  readonly partitions: readonly PartitionId[];
  compute(endsOf: EndsOf): Promise<GroupLag[]>;
}

/** Describes groups that the node has listed. It omits those that need a request of their own. */
export async function listPendingLags(node: Endpoint, groups: readonly GroupSummary[]) {
  if (node.newestVersion("OffsetFetch") < manyGroupsVersion) return [];
  const consumers = groups.filter(({ type }) => type !== "share");
  const queues = new Set(groups.flatMap(({ group, type }) => (type === "share" ? group : [])));
  return (await Promise.all([consumerLagsOf(node, consumers), queueLagsOf(node, queues)])).flat();
}

async function consumerLagsOf(node: Endpoint, groups: readonly GroupSummary[]) {
  const pending: PendingLag[] = [];
  for (const page of pagesOf(groups)) {
    const ids = page.map(({ group }) => group);
    const [offsets, assignments] = await Promise.all([
      fetchOffsetsOfPage(ids, (...args) => node.call("OffsetFetch", ...args)),
      assignmentsOf(node, page),
    ]);
    for (const [group, committed] of offsets) {
      const assigned = assignments.get(group);
      if (assigned === undefined) continue;
      const compute = (endsOf: EndsOf) => computeLag(committed, assigned, endsOf);
      pending.push({ group, partitions: [...committed, ...assigned], compute });
    }
  }
  return pending;
}

/** Only the coordinator of a share group knows how many records are unfinished. */
async function queueLagsOf(node: Endpoint, wanted: ReadonlySet<string>): Promise<PendingLag[]> {
  if (wanted.size === 0 || node.newestVersion("ListQueues") < 0) return [];
  const { groups } = await node.call("ListQueues", {
    name: null,
    includeRelated: false,
    includeAges: false,
    groupIds: [],
  });
  return groups
    .filter(({ groupId }) => wanted.has(groupId))
    .map(({ groupId: group, partitions }) => ({
      group,
      partitions,
      compute: (endsOf) => computeShareLag(partitions, endsOf),
    }));
}

/** Requests the end of each partition once. */
export async function computeLags(pending: readonly PendingLag[], endsOf: EndsOf) {
  const lags = new Map<string, readonly GroupLag[]>();
  if (pending.length === 0) return lags;
  const ends = await endsOf(
    PartitionMap.of(pending.flatMap(({ partitions }) => partitions)).values(),
  );
  for (const each of pending) lags.set(each.group, await each.compute(async () => ends));
  return lags;
}
