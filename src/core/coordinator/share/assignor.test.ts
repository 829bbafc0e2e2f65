import { expect, test } from "bun:test";
import { noTopicId as topicId } from "../../../base/ids.ts";
import { runSlice } from "../../../limits/work_queue.ts";
import { assign } from "./assignor.ts";
import type { ShareMember } from "./records.ts";

type Members = ReadonlyMap<string, ShareMember["assignment"]>;

function resize(before: Members, memberCount: number, partitionCount: number): Members {
  const subscribers = Array.from({ length: memberCount }, (_, i) => `m${i}`);
  const members = new Map(subscribers.map((id) => [id, { assignment: before.get(id) ?? [] }]));
  const slice = runSlice(assign(members, [{ topicId, partitionCount, subscribers }]));
  if (!slice.done) throw new Error("a small group takes more than one slice");
  return slice.value;
}

function pairsOf(members: Members): [string, number][] {
  return [...members].flatMap(([id, topics]) =>
    topics.flatMap(({ partitions }) => partitions.map((each): [string, number] => [id, each])),
  );
}

test("share assignor: uses every member and partition evenly, and moves little", () => {
  for (const partitionCount of [1, 2, 3, 4, 7, 12]) {
    let members: Members = new Map();
    for (const memberCount of [1, 2, 3, 4, 5, 6, 7, 8, 20, 19, 8, 7, 6, 2]) {
      const before = pairsOf(members);
      const previousCount = members.size;
      members = resize(members, memberCount, partitionCount);
      const pairs = pairsOf(members);
      const pairCount = partitionCount * Math.ceil(memberCount / partitionCount);
      expect([pairs.length, new Set(pairs.map(String)).size]).toEqual([pairCount, pairCount]);
      for (const [side, count] of [memberCount, partitionCount].entries()) {
        const loads = Array.from(
          Map.groupBy(pairs, (pair) => pair[side]).values(),
          ({ length }) => length,
        );
        expect(loads).toHaveLength(count);
        expect(Math.max(...loads) - Math.min(...loads)).toBeLessThanOrEqual(1);
      }
      const moved = before.filter((pair) => !pairs.map(String).includes(String(pair)));
      if (memberCount === previousCount + 1)
        expect(moved.length).toBeLessThanOrEqual(Math.ceil(partitionCount / memberCount));
      expect(resize(members, memberCount, partitionCount)).toEqual(members);
    }
  }
});
