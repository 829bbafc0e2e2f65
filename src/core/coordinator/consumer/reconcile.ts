// Moves one member toward its target assignment. For example, A owns partitions 0 and 1 in epoch 2,
// and B joins. The target of epoch 3 gives partition 1 to B.
//
// 1. B gets epoch 3 and no partitions, because A still owns 1 (state "unreleased").
// 2. A gets the assignment {0} and stays in epoch 2 (state "unrevoked"). It can still commit for 1.
// 3. A reports that it owns only 0, and gets epoch 3.
// 4. B gets partition 1 with its next heartbeat.

import { assert } from "../../../base/assert.ts";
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
  const reported = owned === null ? null : new Assignment(owned);
  const mayOwn = (partitions: Assignment): boolean =>
    partitions.intersection(reported ?? partitions).size > 0;
  // The target can lag behind the subscription by an assignment interval.
  const topics = subscriptionOf(writer, member);

  if (mayOwn(current.revoking)) {
    if (!hasResubscribed) return;
    const assigned = current.assigned.filter((topicId) => topics.has(topicId));
    const revoking = current.assigned.difference(assigned).union(current.revoking);
    return writer.setCurrent(member, { assigned, revoking });
  }
  writer.stopRebalanceTimer(member);

  const previousEpoch = current.epoch;
  const target = member.target.filter((topicId) => topics.has(topicId));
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
  const wanted = target.difference(assigned);
  wanted.forEach((topicId, partition) => {
    const isFree =
      group.ownerCount(topicId, partition) === Number(current.revoking.has(topicId, partition));
    if (isFree) assigned.add(topicId, partition, epoch);
  });
  const state = assigned.size === target.size ? MemberState.stable : MemberState.unreleased;
  writer.setCurrent(member, { state, epoch, previousEpoch, assigned, revoking: noPartitions });
  wanted
    .intersection(assigned)
    .forEach((topicId, partition) =>
      assert(
        group.ownerCount(topicId, partition) === 1,
        "a newly assigned partition has one owner",
      ),
    );
}
