import { describe, expect, test } from "bun:test";
import committed from "./counts.json" with { type: "json" };
import { countCore, type Counts, deviations } from "./counts.ts";
import { parseCalls, groupsOf } from "./harness/strace.ts";

const table = `7 pwritev2(9, [...], 1, 4096, RWF_DSYNC) = 4096
7 pwritev2(9, [...], 1, 8192, 0) = 4096
% time     seconds  usecs/call     calls    errors syscall
------ ----------- ----------- --------- --------- ----------------
 61.11    0.000110           5        20         3 futex
 20.00    0.000036           3        10           pwrite64
  9.00    0.000016           1        10           fdatasync
  5.00    0.000009           1         8           recvfrom
  4.89    0.000008           1        12           sendto
------ ----------- ----------- --------- --------- ----------------
100.00    0.000179           2        60         3 total
`;

describe("strace", () => {
  test("strace: parses rows with and without errors and ignores the total", () => {
    const calls = parseCalls(table);
    expect(Object.fromEntries(calls)).toEqual({
      futex: 20,
      pwrite64: 10,
      fdatasync: 10,
      recvfrom: 8,
      sendto: 12,
      RWF_DSYNC: 1,
    });
    expect(groupsOf(calls)).toEqual({ receive: 8, send: 12, write: 10, sync: 11, other: 20 });
  });
});

describe("counts", () => {
  const counts = (append: number, write: number): Counts => ({
    instructions: { append },
    calls: { write },
    core: {},
  });

  test("counts: tolerates 1% more or fewer instructions and 5% more system calls", () => {
    const committed = counts(1000, 2);
    for (const found of [counts(1009, 2.05), counts(991, 1)]) {
      expect(deviations(committed, found)).toEqual([]);
    }
    expect(deviations(committed, counts(1011, 2))).toEqual([
      "instructions of append: 1000 -> 1011 (1.1 %)",
    ]);
    expect(deviations(committed, counts(989, 2))).toHaveLength(1);
    expect(deviations(committed, counts(1000, 2.11))).toHaveLength(1);
    expect(deviations(committed, counts(1000, 0))).toHaveLength(1);
  });

  test("counts: the core's work per batch and tick is that of counts.json (bench counts --update)", async () => {
    expect(deviations(committed.x64, { ...committed.x64, core: await countCore() })).toEqual([]);
  }, 60_000);

  test("counts: reports a missing, new or previously zero figure", () => {
    const found: Counts = { instructions: { scan: 1 }, calls: { write: 1 }, core: {} };
    expect(deviations(counts(1, 0), found)).toHaveLength(3);
  });
});
