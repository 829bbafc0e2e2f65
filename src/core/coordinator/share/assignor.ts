// Assigns the partitions of each topic to its subscribers. With more partitions than subscribers, each
// partition gets one subscriber. Otherwise each subscriber gets one partition. The counts differ by one
// at most, and existing pairs are kept where that allows.

import { elementAt } from "../../../base/arrays.ts";
import type { TopicId } from "../../../base/ids.ts";
import type { ShareMember } from "./records.ts";

type Assignment = ShareMember["assignment"];
type Pair<A, B> = readonly [A, B];

/** Returns each member's partitions, with its topics in the order of `topics`. */
export function assign(
  members: ReadonlyMap<string, Pick<ShareMember, "assignment">>,
  topics: readonly {
    readonly topicId: TopicId;
    readonly partitionCount: number;
    readonly subscribers: readonly string[];
  }[],
): ReadonlyMap<string, Assignment> {
  const current = new Map<TopicId, Pair<number, string>[]>();
  for (const [id, { assignment }] of members)
    for (const { topicId, partitions } of assignment) {
      const pairs = current.get(topicId) ?? [];
      current.set(topicId, pairs);
      for (const partition of partitions) pairs.push([partition, id]);
    }
  const result = new Map(Array.from(members.keys(), (id) => [id, [] as Assignment[number][]])); // proof: it is empty
  for (const { topicId, partitionCount, subscribers } of topics) {
    const partitions = Array.from({ length: partitionCount }, (_, index) => index);
    const before = current.get(topicId) ?? [];
    const pairs =
      partitionCount >= subscribers.length
        ? spread(partitions, subscribers, before)
        : spread(subscribers, partitions, before.map(swap)).map(swap);
    for (const [id, own] of Map.groupBy(pairs, ([, member]) => member))
      result.get(id)?.push({ topicId, partitions: own.map(([partition]) => partition) });
  }
  return result;
}

function swap<A, B>([a, b]: Pair<A, B>): Pair<B, A> {
  return [b, a];
}

/** Pairs each of `many` with one of `few`, in the order of `many`. */
function spread<A, B>(many: readonly A[], few: readonly B[], before: readonly Pair<A, B>[]) {
  const floor = Math.floor(many.length / few.length);
  let extras = many.length % few.length;
  const loads = new Map(few.map((each) => [each, 0]));
  const chosen = new Map<A, B | null>(many.map((each) => [each, null]));
  const tryPair = (a: A, b: B): boolean => {
    const load = loads.get(b) ?? Infinity;
    if (load > floor || (load === floor && extras === 0)) return false;
    if (load === floor) extras -= 1;
    loads.set(b, load + 1);
    chosen.set(a, b);
    return true;
  };
  for (const [a, b] of before) if (chosen.get(a) === null) tryPair(a, b);
  let next = 0;
  return many.map((a): Pair<A, B> => {
    const kept = chosen.get(a) ?? null;
    if (kept !== null) return [a, kept];
    while (!tryPair(a, elementAt(few, next))) next += 1;
    return [a, elementAt(few, next)];
  });
}
