import { expect, test } from "bun:test";
import { isRfc3339, roughDuration, withoutUnit } from "./units.ts";

test.each([
  ["retention.ms", "7d", "604800000"],
  ["retention.ms", "7 d", "604800000"],
  ["retention.ms", "7days", "604800000"],
  ["retention.ms", "1.5min", "90000"],
  ["kafka.log_retention_hours", "3d", "72"],
  ["retention.bytes", "10GiB", "10737418240"],
  ["storage.cache.max_size", "2GB", "2000000000"],
  ["leader.replication.throttled.rate", "1MiB", "1048576"],
  ["pyralog.repair.rate", "200MB", "200000000"],
  ["kafka.leader_replication_throttled_rate", "1Mi", "1048576"],
])("text: %s=%s is %s", (name, text, expected) => expect(withoutUnit(name, text)).toBe(expected));

test("text: a time must exist in the calendar", () => {
  const isValid = (date: string) => isRfc3339(`${date}T00:00:00Z`);
  expect(["2024-02-29", "2026-12-31", "+012026-01-31"].every(isValid)).toBe(true);
  expect(["2026-02-29", "2100-02-29", "2026-04-31", "2026"].some(isValid)).toBe(false);
});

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
