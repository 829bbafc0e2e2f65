// Assigns the partitions of each topic to its subscribers. As in Kafka, all partitions of a topic get the
// same number of subscribers: the smallest that leaves none idle. The subscribers' partition counts differ
// by one at most, and existing pairs are kept where that allows.

import { elementAt } from "../../../base/arrays.ts";
import type { TopicId } from "../../../base/ids.ts";
import { lookupCost, placementCost } from "../consumer/assignors.ts";
import type { Job } from "../../../limits/work_queue.ts";
import type { ShareMember } from "./records.ts";

type Assignment = ShareMember["assignment"];

export interface SubscribedTopic {
  readonly topicId: TopicId;
  readonly partitionCount: number;
  readonly subscribers: readonly string[];
}

/** Returns each member's partitions, with its topics in the order of `topics`. */
export function* assign(
  members: ReadonlyMap<string, Pick<ShareMember, "assignment">>,
  topics: readonly SubscribedTopic[],
): Job<ReadonlyMap<string, Assignment>> {
  const current = new Map<TopicId, Map<string, readonly number[]>>();
  const result = new Map<string, Assignment[number][]>();
  for (const [id, { assignment }] of members) {
    result.set(id, []);
    for (const { topicId, partitions } of assignment) {
      const holders = current.get(topicId) ?? new Map<string, readonly number[]>();
      current.set(topicId, holders.set(id, partitions));
      yield placementCost;
    }
  }
  for (const { topicId, partitionCount, subscribers } of topics) {
    const before = subscribers.map((id) => current.get(topicId)?.get(id) ?? []);
    const own = yield* spread(partitionCount, before);
    for (const [member, id] of subscribers.entries())
      result.get(id)?.push({ topicId, partitions: elementAt(own, member) });
    yield placementCost * subscribers.length;
  }
  return result;
}

/** Takes and returns the partitions of each subscriber. */
function* spread(partitionCount: number, before: readonly (readonly number[])[]): Job<number[][]> {
  const sharing = Math.ceil(before.length / partitionCount);
  const floor = Math.floor((sharing * partitionCount) / before.length);
  let extras = (sharing * partitionCount) % before.length;
  const vacancies = new Int32Array(partitionCount).fill(sharing);
  const own = before.map((): number[] => []);
  const tryPair = (member: number, partition: number): boolean => {
    const held = elementAt(own, member);
    if (held.length > floor || (held.length === floor && extras === 0)) return false;
    // If partitions are shared, a subscriber has two at most.
    if (held[0] === partition) return false;
    if (held.length === floor) extras -= 1;
    vacancies[partition] = elementAt(vacancies, partition) - 1;
    held.push(partition);
    return true;
  };
  for (const [member, partitions] of before.entries())
    for (const partition of partitions) {
      if (vacancies[partition]) tryPair(member, partition);
      yield 2 * lookupCost;
    }
  for (let partition = 0, next = 0; partition < partitionCount; partition += 1)
    while (vacancies[partition]) {
      if (!tryPair(next, partition)) next = (next + 1) % own.length;
      yield lookupCost;
    }
  for (const held of own) yield lookupCost * held.sort((a, b) => a - b).length;
  return own;
}
