// The server-side assignors. Each gives every partition to exactly one subscriber of its topic.

import { countLeading, elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { TopicId } from "../../../base/ids.ts";
import type { Job } from "../../../limits/work_queue.ts";
import { Assignment } from "./assignment.ts";

export interface Subscriber {
  readonly id: string;
  readonly instanceId: string | null;
  readonly topics: Pick<ReadonlySet<TopicId>, "has">;
  /** The previous target. After an upgrade it can overlap with that of other members. */
  readonly previous: Assignment;
}

type PartitionCounts = ReadonlyMap<TopicId, number>;
/** Returns assignments by subscriber id. A topic that is deleted meanwhile may stay unassigned. */
type AssignorJob = Job<Map<string, Assignment>>;

/** The job costs of checking one subscription and of placing one partition. */
export const lookupCost = 2;
export const placementCost = 10;

/**
 * Splits each topic into consecutive ranges, so that topics with the same subscribers and partition
 * count are co-partitioned. Static members sort by instance id to keep their range over restarts.
 */
export function* assignRanges(
  members: readonly Subscriber[],
  partitionCounts: PartitionCounts,
): AssignorJob {
  const keyOf = ({ id, instanceId }: Subscriber) =>
    instanceId === null ? `1${id}` : `0${instanceId}`;
  const sorted = members
    .map((member) => ({ ...member, key: keyOf(member), ranges: new Map<TopicId, number[]>() }))
    .sort((a, b) => (a.key < b.key ? -1 : 1));
  for (const [topicId, count] of partitionCounts) {
    const subscribers = sorted.filter(({ topics }) => topics.has(topicId));
    let next = 0;
    for (const [rank, { ranges }] of subscribers.entries()) {
      const end = next + Math.ceil((count - next) / (subscribers.length - rank));
      const partitions = [];
      for (; next < end; next += 1) partitions.push(next);
      if (partitions.length > 0) ranges.set(topicId, partitions);
    }
    yield lookupCost * sorted.length + placementCost * count;
  }
  return yield* toAssignments(sorted.map(({ id, ranges }) => [id, ranges]));
}

function* toAssignments(
  members: readonly (readonly [id: string, ReadonlyMap<TopicId, readonly number[]>])[],
): AssignorJob {
  const assignments = new Map<string, Assignment>();
  for (const [id, byTopic] of members) {
    const topics = [];
    for (const topicId of [...byTopic.keys()].sort()) {
      const partitions = [...Int32Array.from(byTopic.get(topicId) ?? []).sort()];
      topics.push({ topicId, partitions });
      yield placementCost * partitions.length;
    }
    assignments.set(id, new Assignment(topics));
  }
  return assignments;
}

/** A member's partitions while the uniform assignor runs. */
interface Portion {
  readonly member: Subscriber;
  /** No topic is empty. */
  readonly partitions: Map<TopicId, number[]>;
  size: number;
  /** Index in `Portions.ranked`. */
  rank: number;
}

class Portions {
  /** In ascending order of size. */
  readonly ranked: Portion[];

  constructor(members: readonly Subscriber[]) {
    this.ranked = members.map((member, rank) => ({
      member,
      partitions: new Map(),
      size: 0,
      rank,
    }));
  }

  add(portion: Portion, topicId: TopicId, partition: number): void {
    const partitions = portion.partitions.get(topicId);
    if (partitions === undefined) portion.partitions.set(topicId, [partition]);
    else partitions.push(partition);
    this.#swap(portion, this.#countBelow(portion.size + 1) - 1);
    portion.size += 1;
  }

  /** Moves one partition to the smallest portion that can take it, if that improves the balance. */
  *shed(donor: Portion): Job<boolean> {
    for (const receiver of this.ranked) {
      if (receiver.size + 1 >= donor.size) break;
      let lookups = 0;
      for (const [topicId, partitions] of donor.partitions) {
        lookups += 1;
        if (!receiver.member.topics.has(topicId)) continue;
        const partition = partitions.pop();
        assert(partition !== undefined, "no topic of a portion is empty");
        // Rotating the topics makes the receiver get some of each.
        donor.partitions.delete(topicId);
        if (partitions.length > 0) donor.partitions.set(topicId, partitions);
        this.#swap(donor, this.#countBelow(donor.size));
        donor.size -= 1;
        this.add(receiver, topicId, partition);
        yield placementCost + lookupCost * lookups;
        return true;
      }
      yield lookupCost * lookups;
    }
    return false;
  }

  #countBelow(size: number): number {
    return countLeading(this.ranked.length, (at) => elementAt(this.ranked, at).size < size);
  }

  #swap(portion: Portion, rank: number): void {
    const other = elementAt(this.ranked, rank);
    other.rank = portion.rank;
    portion.rank = rank;
    this.ranked[other.rank] = other;
    this.ranked[rank] = portion;
  }
}

/** One round balances equal subscriptions. With different ones, a move can enable further moves. */
const balancingRoundsMax = 10;

/**
 * Balances the number of partitions per member and keeps partitions where they are if it can. With
 * equal subscriptions, the counts differ by at most one and the number of moves is minimal.
 */
export function* assignUniformly(
  members: readonly Subscriber[],
  partitionCounts: PartitionCounts,
): AssignorJob {
  const portions = new Portions(members);
  const kept = new Map<TopicId, Set<number>>();
  for (const portion of portions.ranked.slice())
    for (const { topicId, partitions } of portion.member.previous.listWithEpochs()) {
      const count = portion.member.topics.has(topicId) ? (partitionCounts.get(topicId) ?? 0) : 0;
      const taken = kept.get(topicId) ?? new Set<number>();
      kept.set(topicId, taken);
      for (const partition of partitions) {
        yield placementCost;
        if (partition < 0 || partition >= count || taken.has(partition)) continue;
        taken.add(partition);
        portions.add(portion, topicId, partition);
      }
    }
  for (const [topicId, count] of partitionCounts) {
    const taken = kept.get(topicId);
    for (let partition = 0; partition < count; partition += 1) {
      if (taken?.has(partition)) continue;
      const smallest = portions.ranked.find(({ member }) => member.topics.has(topicId));
      yield placementCost + lookupCost * (smallest?.rank ?? members.length);
      if (smallest === undefined) break;
      portions.add(smallest, topicId, partition);
    }
  }
  for (let round = 0, hasMoved = true; hasMoved && round < balancingRoundsMax; round += 1) {
    hasMoved = false;
    for (let rank = members.length - 1; rank > 0; rank -= 1)
      while (yield* portions.shed(elementAt(portions.ranked, rank))) hasMoved = true;
  }
  return yield* toAssignments(
    portions.ranked.map((portion) => [portion.member.id, portion.partitions]),
  );
}
