// Assigns the partitions of each topic to its subscribers. With more partitions than subscribers, each
// partition gets one subscriber. Otherwise each subscriber gets one partition. The counts differ by one
// at most, and existing pairs are kept where that allows.

import { elementAt } from "../../../base/arrays.ts";
import type { TopicId } from "../../../base/ids.ts";
import { NameMap } from "../../../base/name_map.ts";
import { lookupCost, placementCost } from "../consumer/assignors.ts";
import type { Job } from "../runtime/background_work.ts";
import type { ShareMember } from "./records.ts";

type Assignment = ShareMember["assignment"];
type Pair = readonly [number, number];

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
  const current = new NameMap<TopicId, Map<string, readonly number[]>>();
  const result = new NameMap<string, Assignment[number][]>();
  for (const [id, { assignment }] of members) {
    result.set(id, []);
    for (const { topicId, partitions } of assignment) {
      const holders = current.get(topicId) ?? new NameMap<string, readonly number[]>();
      current.set(topicId, holders.set(id, partitions));
      yield placementCost;
    }
  }
  for (const { topicId, partitionCount, subscribers } of topics) {
    const isShared = partitionCount < subscribers.length;
    const before = function* (): Iterable<Pair> {
      for (const [member, id] of subscribers.entries())
        for (const partition of current.get(topicId)?.get(id) ?? [])
          yield isShared ? [member, partition] : [partition, member];
    };
    const chosen = yield* isShared
      ? spread(subscribers.length, partitionCount, before())
      : spread(partitionCount, subscribers.length, before());
    const own = subscribers.map((): number[] => []);
    for (const [a, b] of chosen.entries()) {
      elementAt(own, isShared ? a : b).push(isShared ? b : a);
      yield lookupCost;
    }
    for (const [member, id] of subscribers.entries())
      result.get(id)?.push({ topicId, partitions: elementAt(own, member) });
    yield placementCost * subscribers.length;
  }
  return result;
}

/** Returns an index below `few` for each index below `many`. */
function* spread(many: number, few: number, before: Iterable<Pair>): Job<Int32Array> {
  const floor = Math.floor(many / few);
  let extras = many % few;
  const loads = new Int32Array(few);
  const chosen = new Int32Array(many).fill(-1);
  const tryPair = (a: number, b: number): boolean => {
    const load = loads[b] ?? Infinity;
    if (load > floor || (load === floor && extras === 0)) return false;
    if (load === floor) extras -= 1;
    loads[b] = load + 1;
    chosen[a] = b;
    return true;
  };
  for (const [a, b] of before) {
    if (chosen[a] === -1) tryPair(a, b);
    yield 2 * lookupCost;
  }
  for (let a = 0, next = 0; a < many; a += 1) {
    while (chosen[a] === -1 && !tryPair(a, next)) next += 1;
    yield lookupCost;
  }
  return chosen;
}
