import { expect, test } from "bun:test";
import { exactDuration, msOf, rateOf, roughDuration, withoutUnit } from "./units.ts";

test.each([
  ["retention.ms", "7d", "604800000"],
  ["retention.ms", "7 d", "604800000"],
  ["retention.ms", "7days", "604800000"],
  ["retention.ms", "1 day 00:00:01", "86401000"],
  ["retention.ms", "1.5min", "90000"],
  ["kafka.log_retention_hours", "3d", "72"],
  ["retention.bytes", "10GiB", "10737418240"],
  ["storage.cache.max_size", "2GB", "2000000000"],
  ["leader.replication.throttled.rate", "1MiB", "1048576"],
  ["pyralog.repair.rate", "200MB", "200000000"],
  ["kafka.leader_replication_throttled_rate", "1Mi", "1048576"],
])("text: %s=%s is %s", (name, text, expected) => expect(withoutUnit(name, text)).toBe(expected));

test.each([
  ["1h30m", 5_400_000],
  ["1h30m0s", 5_400_000],
  ["1h 30min", 5_400_000],
  ["1w", 604_800_000],
  ["2 weeks, 1 day", 1_296_000_000],
  ["1.5ms", 2],
  ["0:00:05.500000", 5500],
  ["1 day, 2:30:00", 95_400_000],
  ["3 days 02:30:01", 268_201_000],
  ["100:00:00", 360_000_000],
  ...["", "90", "1h30", "1:30", "1M", "1 mon", "1y", "1m2d", "1h1h", "-1h", "1h,", "in 1h"].map(
    (text): [string, null] => [text, null],
  ),
])('text: the duration "%s" has %p ms', (text, ms) => expect(msOf(text)).toBe(ms));

test.each([
  ["retention.ms", "9223372036854775807"],
  ["retention.ms", "1M"],
  ["retention.ms", "10GiB"],
  ["retention.ms", "-1d"],
  ["retention.bytes", "7d"],
  ["retention.bytes", "99999TiB"],
  ["log.retention.hours", "90m"],
  ["group.max.size", "1k"],
  ["broker.rack", "1d"],
])("text: %s=%s is left to the config's validation", (name, text) =>
  expect(withoutUnit(name, text)).toBe(text),
);

test("text: a rough duration has one unit", () => {
  expect([400, 90_000, 150_000, 3e7, 3e8].map(roughDuration)).toEqual([
    "0 s",
    "90 s",
    "3 min",
    "8 h",
    "3 d",
  ]);
});

test("text: an exact duration reads back as the same number", () => {
  const values = [0, 1500, 900_000, 129_600_001];
  expect(values.map(exactDuration)).toEqual(["0s", "1s500ms", "15m", "1d12h1ms"]);
  expect(values.map((ms) => msOf(exactDuration(ms)))).toEqual(values);
});

test.each([
  ["10/s", 10, 1000],
  ["100/m", 100, 60_000],
  ["100 / min", 100, 60_000],
  ["1000/hour", 1000, 3_600_000],
  ["1000/day", 1000, 86_400_000],
  ["5/1h30m", 5, 5_400_000],
  ["3000/30d", 3000, 2_592_000_000],
])("text: the rate %s is %d per %d ms", (text, max, perMs) =>
  expect(rateOf(text)).toEqual({ max, perMs }),
);

test.each(["", "10", "10/", "/s", "0/s", "10/0s", "1.5/s", "10/1", "10/.5s", "10/month", "1/s/s"])(
  "text: %p is no rate",
  (text) => expect(rateOf(text)).toBeNull(),
);
