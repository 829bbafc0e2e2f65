import { expect, test } from "bun:test";
import { slot } from "../../../base/ids.ts";
import { coveredEnd, packRuns, RecordState, runsOf } from "../../../contracts/log/share.ts";
import type { ClusterImage } from "../../metadata/metadata.ts";
import type { StoredPartition } from "../share/records.ts";
import type { GroupRecord } from "./records.ts";
import { restoreGroupRecord } from "./restored_offsets.ts";

test("restored offsets: a share group forgets the packed runs and locks beyond the restored log", () => {
  const image = {
    remoteLogOf: (at: number) => ({ restoredEnds: [at === 0 ? 100 : 12] }),
    topicById: () => ({ slotOf: () => slot(1) }),
  } as unknown as ClusterImage;
  const packedRuns = packRuns([
    { length: 1, state: RecordState.available, count: 1 },
    { length: 20, state: RecordState.finished, count: 0 },
  ]);
  const locks = [{ from: 31, to: 32, holder: "a" }];
  const value = { startOffset: 10, runs: [], packedRuns, locks, ordered: null };
  const record = { kind: "share-partition", partition: 0, value } as unknown as GroupRecord;
  const restored = restoreGroupRecord({ image, wall: 0 }, slot(0), 5, record);
  const { value: state } = restored as { value: StoredPartition };
  expect([coveredEnd({ ...state, runs: runsOf(state) }), state.locks]).toEqual([12, []]);
});
