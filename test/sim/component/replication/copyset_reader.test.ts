// How many members of a copyset must respond to a read.

import { expect, test } from "bun:test";
import type { Placement } from "../../../../src/contracts/log/copyset.ts";
import type { EpochRecord } from "../../../../src/contracts/log/epochs.ts";
import { leaderEpoch, nodeId, offset } from "../../../../src/base/ids.ts";
import type { ReadResult } from "../../../../src/core/replication/messages.ts";
import { CopysetReader } from "./copyset_reader.ts";

const members = Int32Array.from([4, 5, 6]);
const table = { id: 1, strategy: "per_partition", width: 3, members } as const;
const placement: Placement = { table, salt: 0, shift: 0, writeQuorum: 2 };
const owner: EpochRecord = {
  epoch: leaderEpoch(3),
  leader: nodeId(4),
  leaderIncarnation: 1,
  state: "open",
  start: offset(0),
  end: -1,
  placement,
  lossPossible: false,
};
const replica = { base: offset(7), count: 1, checksum: 1, batch: new Uint8Array(1) };
const present: ReadResult = { kind: "present", epoch: leaderEpoch(3), replica };

test("replication: a read finishes at the first member that has the batch", () => {
  const reader = new CopysetReader(owner, offset(7), 1);
  expect(reader.next()).toBe(nodeId(5));
  expect(reader.onResponse(present)).toEqual({ kind: "present", replica });
});

test("replication: a batch is lost only if every member reports it absent", () => {
  const conclude = (results: readonly ReadResult["kind"][]): string | undefined => {
    const reader = new CopysetReader(owner, offset(7), 0);
    let last: ReturnType<CopysetReader["onResponse"]> = null;
    for (const kind of results) {
      reader.next();
      expect(last).toBeNull();
      if (kind === "absent" || kind === "unknown") last = reader.onResponse({ kind });
    }
    return last?.kind;
  };
  expect(conclude(["absent", "absent", "absent"])).toBe("lost");
  expect(conclude(["absent", "unknown", "absent"])).toBe("retry");
});

test("replication: a batch from an epoch that does not own the offset is ignored", () => {
  const orphan: ReadResult = { kind: "present", epoch: leaderEpoch(2), replica };
  const reader = new CopysetReader(owner, offset(7), 0);
  reader.next();
  expect(reader.onResponse(orphan)).toEqual({ kind: "retry" });
});
