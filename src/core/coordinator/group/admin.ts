// The admin operations on groups: ListGroups, DescribeGroups and DeleteGroups.

import { ErrorCode } from "../../../base/error_code.ts";
import {
  consumerProtocolType,
  type Group,
  type GroupState,
  type Member,
  noBytes,
} from "./group.ts";
import { tombstonesOf } from "./offsets.ts";
import { removeIfUnused, type ShardState } from "./state.ts";
import type { Operation } from "./operation.ts";
import type { ConsumerGroupState } from "../consumer/consumer_group.ts";
import { GroupWriter } from "../consumer/group_writer.ts";

export interface ListedGroup {
  readonly groupId: string;
  readonly protocolType: string;
  readonly state: GroupState | ConsumerGroupState;
  readonly type: "classic" | "consumer" | "share";
}

export interface DescribedGroup {
  readonly groupId: string;
  readonly state: GroupState;
  readonly protocolType: string;
  /** Empty unless the group is stable. */
  readonly protocol: string;
  readonly members: readonly DescribedMember[];
}

export interface DescribedMember {
  readonly memberId: string;
  readonly instanceId: string | null;
  readonly clientId: string;
  readonly clientHost: string;
  /** Zero bytes unless the group is stable. */
  readonly metadata: Uint8Array;
  readonly assignment: Uint8Array;
}

/** `states` is a lowercase filter. An empty set matches every group. */
export function listGroups(state: ShardState, states: ReadonlySet<string>): readonly ListedGroup[] {
  const groups: ListedGroup[] = [];
  for (const group of state.groups.values()) {
    const { id: groupId, consumer } = group;
    const listed: ListedGroup =
      consumer === null
        ? { groupId, type: "classic", protocolType: group.protocolType ?? "", state: group.state }
        : { groupId, type: "consumer", protocolType: consumerProtocolType, state: consumer.state };
    if (states.size === 0 || states.has(listed.state.toLowerCase())) groups.push(listed);
  }
  return groups;
}

/** Returns null if the group does not exist or is not classic. */
export function describeGroup(state: ShardState, groupId: string): DescribedGroup | null {
  const group = state.groups.get(groupId);
  if (group === undefined || group.consumer !== null) return null;
  const isStable = group.state === "Stable";
  return {
    groupId,
    state: group.state,
    protocolType: group.protocolType ?? "",
    protocol: isStable ? (group.protocol ?? "") : "",
    members: [...group.members.values()].map((member) => describeMember(group, member, isStable)),
  };
}

function describeMember(group: Group, member: Member, isStable: boolean): DescribedMember {
  return {
    memberId: member.id,
    instanceId: member.instanceId,
    clientId: member.clientId,
    clientHost: member.clientHost,
    metadata: isStable ? member.metadata(group.protocol) : noBytes,
    assignment: member.assignment,
  };
}

/** Deletes an empty group and its offsets. Returns an error code, or null after `countMax` offsets. */
export function planDelete(
  state: ShardState,
  operation: Operation,
  groupId: string,
  countMax: number,
): number | null {
  const group = state.groups.get(groupId);
  if (group === undefined) return ErrorCode.GROUP_ID_NOT_FOUND;
  if (!group.isEmpty()) return ErrorCode.NON_EMPTY_GROUP;
  for (const record of tombstonesOf(state, group)) {
    if (operation.records.length >= countMax) return null;
    operation.records.push(record);
  }
  removeGroup(state, operation, group);
  return ErrorCode.NONE;
}

/**
 * Removes an empty group whose offsets this operation deletes. Pending member ids become invalid,
 * and the group is dropped when its last tombstone is applied.
 */
export function removeGroup(state: ShardState, operation: Operation, group: Group): void {
  group.cancelTimers(state.timers);
  group.clearPending();
  GroupWriter.open(state, operation, group.id)?.deleteGroup();
  if (group.stored !== null) operation.records.push({ kind: "group-tombstone", group: group.id });
  removeIfUnused(state, group);
}
