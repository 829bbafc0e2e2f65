// Plants each kind of violation in an otherwise valid history and expects the checker to find it.

import { expect, test } from "bun:test";
import type { StoredRecord } from "./kafka/batch.ts";
import {
  CommitHistory,
  commitMetadata,
  noViolations,
  PartitionHistory,
  Verdict,
  type Violations,
  type PartitionContents,
} from "./history.ts";
import { recordOf, type Source } from "../cluster/chaos/payload.ts";

const source: Source = { seed: 7, topic: "t", partition: 1 };

function stored(offset: number, sequence = offset): StoredRecord {
  const { key, value, headers, timestamp } = recordOf(source, sequence);
  return { offset, key, value, headers: headers ?? [], timestamp };
}

/** Ten acknowledged records, followed by an unacknowledged batch of three. */
function history(): { verdict: Verdict; partition: PartitionHistory } {
  const verdict = new Verdict();
  const partition = new PartitionHistory(source, verdict);
  partition.recordAck(partition.recordSend(10), 0);
  partition.recordSend(3);
  return { verdict, partition };
}

function contents(records: StoredRecord[], logStart = 0): PartitionContents {
  return { logStart, highWatermark: (records.at(-1)?.offset ?? logStart - 1) + 1, records };
}

function range(start: number, end: number): StoredRecord[] {
  return Array.from({ length: end - start }, (_, index) => stored(start + index));
}

function violationsOf(
  found: PartitionContents,
  prepare?: (partition: PartitionHistory) => void,
): Violations {
  const { verdict, partition } = history();
  prepare?.(partition);
  partition.check(found);
  return verdict.violations;
}

test("history: all acknowledged records and none of the unknown ones is clean", () => {
  expect(violationsOf(contents(range(0, 10)))).toEqual(noViolations());
});

test("history: records with an unknown outcome may be present", () => {
  expect(violationsOf(contents(range(0, 13)))).toEqual(noViolations());
});

test("history: a lost record at the end is detected", () => {
  expect(violationsOf(contents(range(0, 9)))).toEqual({ ...noViolations(), lost: 1 });
});

test("history: a lost record in the middle is lost and a gap", () => {
  const records = [...range(0, 4), ...range(5, 10)];
  expect(violationsOf(contents(records))).toEqual({ ...noViolations(), lost: 1, gaps: 1 });
});

test("history: an offset that is skipped is a gap", () => {
  const records = [...range(0, 10), stored(11, 10)];
  expect(violationsOf(contents(records))).toEqual({ ...noViolations(), gaps: 1 });
});

test("history: a high watermark above the last record is a gap", () => {
  const found = { ...contents(range(0, 10)), highWatermark: 12 };
  expect(violationsOf(found)).toEqual({ ...noViolations(), gaps: 2 });
});

test("history: a changed byte is detected (value, key, header, timestamp)", () => {
  const right = stored(7); // the seventh has a header
  const flipped = Buffer.from(right.value ?? []);
  flipped[flipped.length - 1] = (flipped.at(-1) ?? 0) ^ 1;
  const wrongs: StoredRecord[] = [
    { ...right, value: flipped },
    { ...right, key: Buffer.from("t/1/70000") },
    { ...right, headers: [["sequence", Buffer.from("8")]] },
    { ...right, headers: [] },
    { ...right, timestamp: right.timestamp + 1 },
  ];
  for (const wrong of wrongs) {
    const records = [...range(0, 7), wrong, ...range(8, 10)];
    expect(violationsOf(contents(records))).toMatchObject({ wrong: 1, gaps: 0, lost: 0 });
  }
});

test("history: another record at an acknowledged offset is wrong", () => {
  const records = [...range(0, 9), stored(9, 10)];
  expect(violationsOf(contents(records))).toMatchObject({ wrong: 1 });
});

test("history: a record twice is a duplicate", () => {
  const records = [...range(0, 10), stored(10, 3)];
  expect(violationsOf(contents(records))).toMatchObject({ duplicated: 1, reordered: 1 });
});

test("history: records of unknown outcome in another order are reordered", () => {
  const records = [...range(0, 10), stored(10, 11), stored(11, 10)];
  expect(violationsOf(contents(records))).toEqual({ ...noViolations(), reordered: 1 });
});

test("history: a record that was rejected or never sent is wrong", () => {
  const reject = (partition: PartitionHistory): void =>
    partition.recordRejection(partition.recordSend(1), "error 87");
  const rejected = violationsOf(contents([...range(0, 10), stored(10, 13)]), reject);
  expect(rejected).toEqual({ ...noViolations(), wrong: 1, rejected: 1 });
  const never = violationsOf(contents([...range(0, 10), stored(10, 99)]));
  expect(never).toEqual({ ...noViolations(), wrong: 1 });
});

test("history: a record that a consumer has read must not disappear", () => {
  const { verdict, partition } = history();
  partition.check(contents(range(0, 12)));
  expect(verdict.clean).toBe(true);
  partition.check(contents(range(0, 10)));
  expect(verdict.violations).toEqual({ ...noViolations(), lost: 2 });
});

test("history: a record that was absent after a restart must not appear later", () => {
  const { verdict, partition } = history();
  partition.check(contents(range(0, 11)));
  partition.abandonPending();
  expect(partition.unknown).toBe(0);
  partition.check(contents(range(0, 11)));
  expect(verdict.clean).toBe(true);
  partition.check(contents(range(0, 12)));
  expect(verdict.violations).toEqual({ ...noViolations(), wrong: 1 });
});

test("history: a lost record is counted once", () => {
  const { verdict, partition } = history();
  partition.check(contents(range(0, 9)));
  partition.check(contents(range(0, 9)));
  expect(verdict.violations.lost).toBe(1);
});

test("history: DeleteRecords may remove records only up to the requested offset", () => {
  const trim = (partition: PartitionHistory): void => {
    partition.requestedLogStart = 4;
  };
  expect(violationsOf(contents(range(4, 10), 4), trim)).toEqual(noViolations());
  expect(violationsOf(contents(range(2, 10), 2), trim)).toEqual(noViolations());
  const further = violationsOf(contents(range(5, 10), 5), trim);
  expect(further).toEqual({ ...noViolations(), gaps: 1, lost: 1 });
});

test("history: a retried batch keeps the offset of its first attempt", () => {
  const { verdict, partition } = history();
  partition.check(contents(range(0, 13)));
  const [batch] = partition.pending;
  if (!batch) throw new Error("no pending batch");
  partition.recordAck(batch, 10);
  expect(verdict.clean).toBe(true);
  expect(partition.pending).toEqual([]);
});

test("history: a retry that was appended again is a duplicate", () => {
  const { verdict, partition } = history();
  partition.check(contents(range(0, 13)));
  const [batch] = partition.pending;
  if (!batch) throw new Error("no pending batch");
  partition.recordAck(batch, 13);
  expect(verdict.violations).toEqual({ ...noViolations(), duplicated: 3 });
});

function commits(): { verdict: Verdict; group: CommitHistory } {
  const verdict = new Verdict();
  const group = new CommitHistory("g t/1", verdict);
  for (const offset of [5, 8]) {
    group.recordSend(offset);
    group.recordAck(offset);
  }
  group.recordSend(11);
  return { verdict, group };
}

test("history: a committed offset is the last acknowledged one or a later attempt", () => {
  for (const offset of [8, 11]) {
    const { verdict, group } = commits();
    group.check(offset, commitMetadata(offset));
    expect(verdict.clean).toBe(true);
  }
});

test("history: a lost or rewound commit is detected", () => {
  for (const offset of [-1, 5, 9]) {
    const { verdict, group } = commits();
    group.check(offset, commitMetadata(offset));
    expect(verdict.violations).toEqual({ ...noViolations(), committedLost: 1 });
  }
});

test("history: an unacknowledged commit must persist once it has been read", () => {
  const { verdict, group } = commits();
  group.check(11, commitMetadata(11));
  group.check(8, commitMetadata(8));
  expect(verdict.violations).toEqual({ ...noViolations(), committedLost: 1 });
});

test("history: commit metadata that changed is wrong", () => {
  const { verdict, group } = commits();
  group.check(8, "");
  expect(verdict.violations).toEqual({ ...noViolations(), wrong: 1 });
});
