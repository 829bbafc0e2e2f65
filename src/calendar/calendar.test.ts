import { expect, test } from "bun:test";
import { tz } from "moment-timezone";
import { timeZoneRulesVersion } from "../contracts/operations/time_zones.ts";
import { calendar } from "./calendar.ts";

/** The next times after `from`, to the second. */
function timesOf(expression: string, timeZone: string, from: string, count: number): string[] {
  let time = Date.parse(from);
  return Array.from({ length: count }, () => {
    time = calendar.nextTime(expression, timeZone, time) ?? Number.NaN;
    return new Date(time).toISOString().slice(5, 19);
  });
}

test.each([
  ["0 9 L * *", "01-31T09:00:00", "02-28T09:00:00"],
  ["0 9 * * MON#1", "02-04T09:00:00", "03-04T09:00:00"],
  ["0 9 * * FRI#L", "01-25T09:00:00", "02-22T09:00:00"],
  ["0 9 LW 3 *", "03-29T09:00:00", "03-31T09:00:00"],
  ["0 9 ? * SAT-SUN", "01-12T09:00:00", "01-13T09:00:00"],
  ["0 9 ? * MON#2", "01-14T09:00:00", "02-11T09:00:00"],
  ["0 9 ? * */2", "01-10T09:00:00", "01-12T09:00:00"],
  ["0 9 15 * ?", "01-15T09:00:00", "02-15T09:00:00"],
  ["0 9 * January monday", "01-14T09:00:00", "01-21T09:00:00"],
  ["0 9 11 * SUN", "01-11T09:00:00", "01-13T09:00:00"],
  ["0 9 * * 5/2", "01-11T09:00:00", "01-13T09:00:00"],
  ["0 9 * * WED,saturday/1", "01-12T09:00:00", "01-13T09:00:00"],
  ["0 9 * * SUN/3", "01-12T09:00:00", "01-13T09:00:00"],
  ["0 9 * * 1-5/4", "01-11T09:00:00", "01-14T09:00:00"],
  ["5/20 * * * * *", "01-10T00:00:05", "01-10T00:00:25"],
  ["@daily", "01-11T00:00:00", "01-12T00:00:00"],
])("cron: %s is next due at %s and %s", (expression, first, second) => {
  expect(calendar.validate(expression, "UTC")).toBeNull();
  expect(timesOf(expression, "UTC", "2030-01-10T00:00:00Z", 2)).toEqual([first, second]);
});

test.each([
  ["*/30 0-6 * * *", ["11-03T05:00:00", "11-03T05:30:00", "11-03T06:00:00", "11-03T06:30:00"]],
  ["30 1,13 * * *", ["11-03T05:30:00", "11-03T18:30:00", "11-04T06:30:00", "11-04T18:30:00"]],
])("cron: only a frequent job runs again in a repeated hour (%s)", (expression, times) =>
  expect(timesOf(expression, "America/New_York", "2030-11-03T04:45:00Z", 4)).toEqual([...times]),
);

test("cron: a fixed time that the clocks skip is due when they have changed", () =>
  expect(timesOf("30 2,14 * * *", "America/New_York", "2030-03-10T00:00:00Z", 2)).toEqual([
    "03-10T07:00:00",
    "03-10T18:30:00",
  ]));

test.each([
  ["*/90 * * * *", "UTC", '"*/90" is not a valid minute'],
  ["0 */36 * * *", "UTC", "use an interval"],
  ["0 9 32 * *", "UTC", '"32" is not a valid day of the month'],
  ["0 9 * * FOO", "UTC", '"FOO" is not a valid day of the week'],
  ["CRON_TZ=Asia/Tokyo 0 9 * * *", "UTC", '"CRON_TZ=Asia/Tokyo" is not a field'],
  ["2090-01-02T10:00:00", "UTC", "is not a field"],
  ["0 9 * * ? *", "UTC", "no field for the year"],
  ["0 0 9 * * * 2090", "UTC", "five fields"],
  ["", "UTC", "five fields"],
  ["0 0 9 ? * 2-6", "UTC", "write MON-FRI for Quartz, or TUE-SAT for Spring"],
  ["0 15 10 ? * 6L", "UTC", "write FRI#L for Quartz, or SAT#L for Spring"],
  ["0 15 10 ? * 6#3", "UTC", "write FRI#3 for Quartz, or SAT#3 for Spring"],
  ["0 9 ? * MON,7", "UTC", "write MON,SAT for Quartz, or MON,SUN for Spring"],
  ["0 9 ? * 0/2", "UTC", 'instead of "0/2", write SUN/2'],
  ["0 9 * * *", "Europe_Berlin", "is not an IANA time zone"],
  ["0 9 * * *", "Mars/Olympus", '"Mars/Olympus" is not an IANA time zone'],
  ["0 9 * * *", "", '"" is not an IANA time zone'],
])('cron: "%s" in "%s" is rejected with its reason', (expression, timeZone, reason) =>
  expect(calendar.validate(expression, timeZone)).toContain(reason),
);

test("cron: the result does not depend on the previous search", () => {
  const days = [20, 10, 10, 11, 1].map((day) => Date.UTC(2030, 0, day, 9));
  const next = days.map((time) => calendar.nextTime("0 9 * * *", "UTC", time));
  expect(next).toEqual(days.map((time) => time + 86_400_000));
});

test.each([
  ["30 23 * * *", "America/Nuuk", "2030-03-30T12:00Z", "03-31T01:00:00", "04-01T00:30:00"],
  ["30 23 * * *", "America/Nuuk", "2030-10-26T12:00Z", "10-27T00:30:00", "10-28T01:30:00"],
  ["15 2 * * *", "Australia/Lord_Howe", "2030-10-05T00:00Z", "10-05T15:30:00", "10-06T15:15:00"],
  ["@hourly", "America/New_York", "2030-11-03T04:30Z", "11-03T05:00:00", "11-03T06:00:00"],
  ["*/30 2 * * *", "Europe/Berlin", "2030-03-30T12:00Z", "04-01T00:00:00", "04-01T00:30:00"],
  ["0 9 * * *", "America/Havana", "2027-01-15T00:00Z", "01-15T13:00:00", "01-16T13:00:00"],
  ["0 9 * * *", "asia/calcutta", "2030-01-15T00:00Z", "01-15T03:30:00", "01-16T03:30:00"],
  ["0 9 * * *", "+02:00", "2030-01-15T00:00Z", "01-15T07:00:00", "01-16T07:00:00"],
])("cron: %s in %s after %s is due at %s and %s", (expression, timeZone, from, first, second) => {
  expect(calendar.validate(expression, timeZone)).toBeNull();
  expect(timesOf(expression, timeZone, from, 2)).toEqual([first, second]);
});

test.each([
  ["0 0 9 ? * 2-6", "01-15T08:00:00", "01-16T08:00:00"],
  ["*/90 9 * * *", "01-13T08:00:00", "01-14T08:00:00"],
])(
  "cron: a stored schedule keeps its times, although %s is not valid",
  (expression, first, second) => {
    expect(calendar.validate(expression, "Europe/Berlin")).not.toBeNull();
    expect(timesOf(expression, "Europe/Berlin", "2030-01-13T00:00Z", 2)).toEqual([first, second]);
  },
);

test("cron: the stated version of the time zone rules is that of the package", () =>
  expect(tz.dataVersion).toBe(timeZoneRulesVersion));
