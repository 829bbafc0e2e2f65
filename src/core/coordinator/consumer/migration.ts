// Converts a group between the classic and the consumer protocol while its members keep running.
// The first consumer protocol member upgrades the group, and the last one to leave downgrades it.
//
// The records of a large group can span batches, of which a failover may keep only the first. Both
// conversions therefore write the new form before deleting the old one. If a load finds both, the
// classic record is the complete one, and the consumer records are discarded.

import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { embeddedElementsMax, groupPartitionsMax, groupTopicsMax } from "../../../limits/limits.ts";
import type { Caller } from "../../../contracts/host/node_contract.ts";
import { consumerProtocolType, type Group, Member } from "../group/group.ts";
import { memberBytes, metadataBytes, nameBytes } from "../group/memory.ts";
import type { Operation } from "../group/operation.ts";
import {
  failPendingRequests,
  resetSessionTimer,
  startRebalance,
  updateSubscribed,
} from "../group/rebalance.ts";
import { canGrow, type ShardState, store } from "../group/state.ts";
import { Assignment } from "./assignment.ts";
import type { ClusterView } from "./cluster_view.ts";
import { consumerBytes, MemberState } from "./consumer_group.ts";
import {
  encodeClassicAssignment,
  hiddenTopicsReason,
  parseClassicAssignment,
  parseClassicMember,
} from "./embedded_protocol.ts";
import { GroupWriter } from "./group_writer.ts";
import { sizeOf } from "./records.ts";
import { metadataHashOf } from "./target.ts";

export function isMigrationEnabled(
  { configs }: ClusterView,
  direction: "upgrade" | "downgrade",
): boolean {
  const policy = configs.brokerValue("group.consumer.migration.policy")?.trim().toLowerCase();
  return policy === "bidirectional" || policy === direction;
}

/**
 * Makes a new or classic group a consumer group. Returns the reason if that is not possible, or null
 * if the client lacks the memory. A classic group does not store its members' principals, so the
 * caller must be allowed to describe every topic that they name.
 */
export function upgrade(
  state: ShardState,
  operation: Operation,
  entry: Group,
  caller: Caller,
): GroupWriter | string | null {
  const { cluster, recordBytesMax } = state.settings;
  if (entry.members.size > 0) {
    if (!isMigrationEnabled(cluster, "upgrade"))
      return "group.consumer.migration.policy does not allow it";
    if (!entry.usesConsumerProtocol()) return "its members are not consumers";
  }
  const members = [];
  const elements = { left: embeddedElementsMax };
  const names = new Set<string>();
  let partitions = 0;
  let growth = -entry.membersBytes - metadataBytes(entry.stored);
  for (const member of entry.members.values()) {
    const parsed = parseClassicMember(cluster, caller, member, elements);
    if (parsed === null || sizeOf(parsed.metadata) > recordBytesMax)
      return "a member's subscription is malformed or too large";
    if (parsed.hasHiddenTopics) return hiddenTopicsReason;
    const assigned = parseClassicAssignment(cluster, caller, member.assignment, elements);
    if (typeof assigned === "string") return assigned;
    // A cooperative member may keep what it owned at its last join until it joins again.
    const revoking = parsed.owned.difference(assigned);
    const { id } = member;
    const { metadata } = parsed;
    members.push({ id, metadata, assigned, revoking });
    for (const name of metadata.subscribedTopicNames) names.add(name);
    partitions += assigned.size + revoking.size;
    if (names.size > groupTopicsMax || partitions > groupPartitionsMax)
      return "it has too many topics or partitions";
    growth += consumerBytes(entry.id, id, metadata) + 2 * assigned.bytes + revoking.bytes;
  }
  if (members.length > 0 && !canGrow(state, operation, entry.id, growth + nameBytes * names.size))
    return null;

  const writer = new GroupWriter(state, operation, entry);
  const epoch = members.length === 0 ? writer.group.epoch : Math.max(entry.generation, 1);
  let isSettled = entry.state === "Stable" || members.length === 0;
  for (const { id, metadata, assigned, revoking } of members) {
    const member = writer.setMetadata(id, metadata);
    isSettled &&= revoking.size === 0;
    writer.setTarget(member, assigned);
    writer.setCurrent(member, {
      epoch,
      previousEpoch: epoch,
      state: revoking.size > 0 ? MemberState.unrevoked : MemberState.stable,
      assigned: new Assignment(assigned.list(), epoch),
      revoking,
    });
    writer.resetSessionTimer(member);
  }
  // An unfinished rebalance has no complete assignment. A hash that matches nothing forces one.
  writer.write({
    type: "epoch",
    value: { epoch, metadataHash: isSettled ? metadataHashOf(writer) : -1 },
  });
  writer.write({ type: "targetEpoch", value: { epoch, timestamp: 0 } });

  entry.cancelTimers(state.timers);
  for (const member of entry.members.values())
    failPendingRequests(operation, entry, member, ErrorCode.REBALANCE_IN_PROGRESS, member.id);
  entry.resetMembership();
  if (entry.stored !== null) operation.records.push({ kind: "group-tombstone", group: entry.id });
  if (members.length > 0) writer.log("group-migrated", "upgraded to the consumer protocol");
  return writer;
}

/** Whether only classic members remain, and they fit in a classic group. */
export function canDowngrade({ group, cluster, state, operation }: GroupWriter): boolean {
  const { members } = group;
  if (members.size === 0 || members.size > state.settings.groupMembersMax) return false;
  if (members.values().some(({ metadata }) => metadata.classic === null)) return false;
  if (!isMigrationEnabled(cluster, "downgrade")) return false;
  let bytes = sizeOf(group.id);
  let membersBytes = 0;
  for (const member of members.values()) {
    const { id, metadata } = member;
    bytes += sizeOf([id, metadata, encodeClassicAssignment(cluster, member)]);
    if (bytes > state.settings.recordBytesMax) return false;
    const protocols = metadata.classic?.protocols ?? [];
    membersBytes += memberBytes({ ...metadata, id, protocolType: consumerProtocolType, protocols });
  }
  // A classic group has each subscription in its member and in its record.
  return canGrow(state, operation, group.id, bytes + membersBytes - group.bytes);
}

export function downgrade(writer: GroupWriter, needsRebalance: boolean): void {
  const { state, operation, cluster, entry, group } = writer;
  for (const member of group.members.values()) {
    const { id, metadata } = member;
    assert(metadata.classic !== null, "only classic members remain");
    const assignment = encodeClassicAssignment(cluster, member);
    const classic = new Member(entry, {
      ...metadata,
      ...metadata.classic,
      id,
      protocolType: consumerProtocolType,
      assignment,
    });
    entry.add(classic, null);
    resetSessionTimer(state, operation, classic);
  }
  entry.generation = group.epoch;
  entry.protocol = entry.chooseProtocol();
  entry.transitionTo("Stable", operation.wall);
  // A rebalance in progress is not stored. Without a leader, the next coordinator starts it again;
  // otherwise the partitions of the member that left would stay unassigned after a failover.
  store(operation, entry, {
    ...entry.asMetadata(null),
    leader: needsRebalance ? null : entry.leader,
  });
  writer.deleteGroup();
  updateSubscribed(state, entry);
  writer.log("group-migrated", "downgraded to the classic protocol");
  if (needsRebalance) startRebalance(state, operation, entry, "the group was downgraded");
}
