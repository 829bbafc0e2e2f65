import { expect, test } from "bun:test";
import { assignmentsOf, type StartPosition, parseStartPosition } from "./start_position.ts";
import { CommandError } from "./command_error.ts";

const timestamp = Date.UTC(2026, 0, 31, 10);

test.each<[string, StartPosition]>([
  ["earliest", "earliest"],
  ["latest", "latest"],
  ["5", { offset: 5 }],
  ["offset:5", { offset: 5 }],
  ["last:10", { last: 10 }],
  ["-10", { last: 10 }],
  ["2026-01-31T10:00:00Z", { timestamp }],
  ["2026-01-31T11:00:00.000+01:00", { timestamp }],
  ["2026-01-31T10:00", { timestamp }],
  ["2026-01-31", { timestamp: Date.UTC(2026, 0, 31) }],
  ["time:2026-01-31T10:00:00Z", { timestamp }],
  [
    "0:12,1:40",
    {
      positions: new Map([
        [0, 12],
        [1, 40],
      ]),
    },
  ],
])(
  "cli: --from accepts the HTTP API's start positions and their short forms (%s)",
  (text, from) => {
    expect(parseStartPosition(text)).toEqual(from);
  },
);

test("cli: a negative duration is relative to now", () => {
  const from = parseStartPosition("-5m");
  const ago = typeof from === "object" && "timestamp" in from ? Date.now() - from.timestamp : 0;
  expect(ago).toBeGreaterThanOrEqual(300_000);
  expect(ago).toBeLessThan(360_000);
});

test.each([
  ...["latest:10", "tail:3", "last-10", "yesterday 1", "offset:", "offset:-1", "last:x", "-5y"],
  ...["2026-01", "2026-13-01", "Jan 31 2026", "2026-01-31T10 1 Z", "time:5", ""],
])("cli: an invalid start position is rejected, never misread as a date (%s)", (text) => {
  let thrown: unknown = null;
  try {
    parseStartPosition(text);
  } catch (error) {
    thrown = error;
  }
  expect(thrown).toBeInstanceOf(CommandError);
  expect(thrown).toMatchObject({ code: 2, next: expect.stringContaining("offset:1234, last:10") });
});

test("cli: partitions missing from a position list are read from the start", () => {
  const from = parseStartPosition("1:40");
  expect(assignmentsOf({ topic: "t" }, from)).toEqual([
    { topic: "t", from: "earliest" },
    { topic: "t", partition: 1, from: { offset: 40 } },
  ]);
  expect(assignmentsOf({ topic: "t", partition: 1 }, from)).toEqual([
    { topic: "t", partition: 1, from: { offset: 40 } },
  ]);
});
