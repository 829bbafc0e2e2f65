// How many members of a copyset must respond to a read.

import { expect, test } from "bun:test";
import type { Placement } from "../../base/copyset.ts";
import type { EpochRecord } from "../../base/epochs.ts";
import { leaderEpoch, nodeId, offset } from "../../base/ids.ts";
import type { ReadAnswer } from "./messages.ts";
import { RowReader } from "./copyset_reader.ts";

const members = Int32Array.from([4, 5, 6]);
const table = { id: 1, strategy: "per_partition", width: 3, members } as const;
const placement: Placement = { table, salt: 0, shift: 0, writeQuorum: 2 };
const owner: EpochRecord = {
  ...{ epoch: leaderEpoch(3), leader: nodeId(4), leaderIncarnation: 1, state: "open" },
  ...{ start: offset(0), end: -1, placement, lossPossible: false },
};
const copy = { base: offset(7), count: 1, checksum: 1, batch: new Uint8Array(1) };
const present: ReadAnswer = { kind: "present", epoch: leaderEpoch(3), copy };

test("replication: a read finishes at the first member that has the batch", () => {
  const reader = new RowReader(owner, offset(7), 1);
  expect(reader.next()).toBe(nodeId(5));
  expect(reader.take(present)).toEqual({ kind: "present", copy });
});

test("replication: a batch is lost only if every member reports it absent", () => {
  const verdict = (answers: readonly ReadAnswer["kind"][]): string | undefined => {
    const reader = new RowReader(owner, offset(7), 0);
    let last: ReturnType<RowReader["take"]> = null;
    for (const kind of answers) {
      reader.next();
      expect(last).toBeNull();
      if (kind === "absent" || kind === "unknown") last = reader.take({ kind });
    }
    return last?.kind;
  };
  expect(verdict(["absent", "absent", "absent"])).toBe("lost");
  expect(verdict(["absent", "unknown", "absent"])).toBe("retry");
});

test("replication: a batch from an epoch that does not own the offset is ignored", () => {
  const orphan: ReadAnswer = { kind: "present", epoch: leaderEpoch(2), copy };
  const reader = new RowReader(owner, offset(7), 0);
  reader.next();
  expect(reader.take(orphan)).toEqual({ kind: "retry" });
});
