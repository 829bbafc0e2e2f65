import { expect, test } from "bun:test";
import { partitionIndex } from "../../../base/ids.ts";
import type { StoredState } from "../../../contracts/log/share.ts";
import { noGaps } from "../../../contracts/operations/offset_gaps.ts";
import { QueueActivity } from "./queue_activity.ts";

const partition = partitionIndex(0);

function stateAt(startOffset: number, deadCount: number): StoredState {
  return { startOffset, deadCount, deletedCount: 0, runs: [], packedRuns: [] };
}

test("queue activity: without the leader's count, every finished job that has not died was accepted", () => {
  const activity = new QueueActivity(new Map());
  const save = (before: StoredState, after: StoredState) => {
    activity.onSave({ partition, before, after, acceptedCount: -1, gaps: noGaps }, 0);
    return [activity.finishedCount, activity.deathCount];
  };
  expect(save(stateAt(0, 0), stateAt(3, 3))).toEqual([3, 3]);
  expect(save(stateAt(3, 3), stateAt(5, 3))).toEqual([5, 0]);
});
