import { expect, test } from "bun:test";
import { parseTime } from "./time.ts";

const instant = Date.UTC(2090, 0, 2, 9);

test.each([
  ["RFC 3339", "2090-01-02T10:00:00+01:00", 0],
  ["RFC 3339 in lowercase", "2090-01-02t09:00:00.25z", 250],
  ["RFC 3339 with a long fraction", "2090-01-02T09:00:00.123456789012Z", 123],
  ["Python's str", "2090-01-02 10:00:00.123456+01:00", 123],
  ["strftime's %z", "2090-01-02T10:00:00+0100", 0],
  ["PostgreSQL", "2090-01-02 01:00:00-08", 0],
  ["Go", "2090-01-02 10:00:00.5 +0100 CET", 500],
  ["Go in a zone without a name", "2090-01-02 12:00:00 +0300 +03", 0],
  ["Go's time.Now", "2090-01-02 09:00:00.000000001 +0000 UTC m=+0.000012345", 0],
  ["Ruby", "2090-01-02 09:00:00 UTC", 0],
  ["Java", "2090-01-02T10:00+01:00[Europe/Berlin]", 0],
])("text: a time can be spelled as by %s", (_tool, text, ms) =>
  expect(parseTime(text)).toBe(instant + ms),
);

test.each([
  ["2090-01-02T10:00:00", "has no time zone"],
  ["2090-01-02", "has no time zone"],
  ["2090-01-02T10:00:00 01:00", "%2B"],
  ["1969-12-31T23:59:59Z", "before 1970"],
  ["2090-01-02 10:00:00 CST", "not a timestamp"],
  ["2100-02-29T00:00:00Z", "not a timestamp"],
  ["2026-04-31", "not a timestamp"],
  ["2026", "not a timestamp"],
  ["Jan 31 2026 10:00 UTC", "not a timestamp"],
])("text: the time %s is rejected with its reason", (text, reason) =>
  expect(parseTime(text)).toContain(reason),
);

test("text: the default zone applies only to a time without one", () => {
  const texts = ["2090-01-02", "2090-01-02 09:00", "2090-01-02 10:00 +0100"];
  expect(texts.map((text) => parseTime(text, "Z"))).toEqual([
    Date.UTC(2090, 0, 2),
    instant,
    instant,
  ]);
});

test("text: a year after 9999 is read as the HTTP API prints it", () => {
  expect(parseTime("+012026-01-31T00:00:00.000Z")).toBe(Date.UTC(12026, 0, 31));
});
