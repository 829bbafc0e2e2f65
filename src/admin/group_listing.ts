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
  listGroups,
} from "./groups.ts";
import { PartitionMap } from "./partition_map.ts";

/** Bounds the offsets in one response, and the time that a coordinator takes to collect them. */
const groupsPerRequest = 100;
/** The first version of OffsetFetch that takes several groups, and the last that names its topics. */
const manyGroupsVersion = 8;
const namedTopicsVersion = 9;

/** Yields the offsets of the groups that one request covers. It omits a group that has an error. */
export async function* fetchOffsetsOfGroups(
  ids: readonly string[],
  send: (body: OffsetFetchRequest, versionMax: number) => Promise<OffsetFetchResponse | undefined>,
): AsyncGenerator<Map<string, CommittedOffset[]>> {
  for (let i = 0; i < ids.length; i += groupsPerRequest) {
    const groups = ids
      .slice(i, i + groupsPerRequest)
      .map((groupId) => ({ groupId, memberId: null, memberEpoch: -1, topics: null }));
    const body = { groupId: "", topics: [], groups, requireStable: false };
    const found = (await send(body, namedTopicsVersion))?.groups.filter(isSuccess);
    yield new Map(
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
}

function isSuccess({ errorCode }: { readonly errorCode: number }): boolean {
  return errorCode === ErrorCode.NONE;
}

/** The partitions of each group's members. It omits a group that has an error. */
async function assignmentsOf(node: Endpoint, groups: readonly GroupSummary[]) {
  const assigned = new Map<string, PartitionId[]>();
  const [classicIds, groupIds]: [string[], string[]] = [[], []];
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

/** Describes the wanted groups that the node coordinates. It omits those that need a request of their own. */
export async function listPendingLags(node: Endpoint, wanted: ReadonlySet<string>) {
  const pending: PendingLag[] = [];
  if (node.newestVersion("OffsetFetch") < manyGroupsVersion) return pending;
  const own = (await listGroups(node)).groups.filter(({ group }) => wanted.has(group));
  const consumers = own.filter(({ type }) => type !== "share");
  const ids = consumers.map(({ group }) => group);
  for await (const offsets of fetchOffsetsOfGroups(ids, (...args) =>
    node.call("OffsetFetch", ...args),
  )) {
    const assignments = await assignmentsOf(node, consumers.splice(0, groupsPerRequest));
    for (const [group, committed] of offsets) {
      const assigned = assignments.get(group);
      if (assigned === undefined) continue;
      const compute = (endsOf: EndsOf) => computeLag(committed, assigned, endsOf);
      pending.push({ group, partitions: [...committed, ...assigned], compute });
    }
  }
  // Only the coordinator of a share group knows how many records are unfinished.
  if (own.every(({ type }) => type !== "share") || node.newestVersion("ListQueues") < 0)
    return pending;
  const { groups } = await node.call("ListQueues", { name: null, includeRelated: false });
  for (const { groupId: group, partitions } of groups.filter(({ groupId }) => wanted.has(groupId)))
    pending.push({ group, partitions, compute: (endsOf) => computeShareLag(partitions, endsOf) });
  return pending;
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
