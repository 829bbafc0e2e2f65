// Moves one member toward its target assignment. For example, A owns partitions 0 and 1 in epoch 2,
// and B joins. The target of epoch 3 gives partition 1 to B.
//
// 1. B gets epoch 3 and no partitions, because A still owns 1 (state "unreleased").
// 2. A gets the assignment {0} and stays in epoch 2 (state "unrevoked"). It can still commit for 1.
// 3. A reports that it owns only 0, and gets epoch 3.
// 4. B gets partition 1 with its next heartbeat.

import { assert } from "../../../base/assert.ts";
import type { TopicId } from "../../../base/ids.ts";
import { Assignment, type TopicPartitions } from "./assignment.ts";
import { type ConsumerMember, MemberState, noPartitions } from "./consumer_group.ts";
import type { GroupWriter } from "./group_writer.ts";
import { subscriptionOf } from "./target.ts";

/** `owned` is what the member reports, or null if it did not say. */
export function reconcile(
  writer: GroupWriter,
  member: ConsumerMember,
  owned: TopicPartitions | null,
  hasResubscribed: boolean,
): void {
  const { group } = writer;
  if (group.isReconciled(member) && !hasResubscribed) return;
  const { current } = member;
  const mayOwn = (partitions: Assignment): boolean =>
    partitions.size > 0 &&
    (owned === null || partitions.intersection(new Assignment(owned)).size > 0);
  // The target can lag behind the subscription by an assignment interval.
  const topics = subscriptionOf(writer, member);

  if (mayOwn(current.revoking)) {
    if (!hasResubscribed) return;
    const assigned = current.assigned.filterTopics((topicId) => topics.has(topicId));
    const revoking = current.assigned.difference(assigned).union(current.revoking);
    return writer.setCurrent(member, { assigned, revoking });
  }
  writer.stopRebalanceTimer(member);

  const previousEpoch = current.epoch;
  const target = member.target.filterTopics((topicId) => topics.has(topicId));
  const assigned = current.assigned.intersection(target);
  const revoking = current.assigned.difference(target);
  if (mayOwn(revoking)) {
    writer.startRebalanceTimer(member);
    return writer.setCurrent(member, {
      state: MemberState.unrevoked,
      previousEpoch,
      assigned,
      revoking,
    });
  }

  const epoch = group.targetEpoch;
  const isFree = (topicId: TopicId, partition: number): boolean => {
    const holders = group.holderCount(topicId, partition);
    return holders === 0 || (holders === 1 && current.revoking.has(topicId, partition));
  };
  const granted = new Assignment(target.difference(assigned).filter(isFree).list(), epoch);
  const next = assigned.union(granted);
  const state = next.size === target.size ? MemberState.stable : MemberState.unreleased;
  writer.setCurrent(member, {
    state,
    epoch,
    previousEpoch,
    assigned: next,
    revoking: noPartitions,
  });
  granted.forEach((topicId, partition) =>
    assert(
      group.holderCount(topicId, partition) === 1,
      "a newly assigned partition has one holder",
    ),
  );
}
