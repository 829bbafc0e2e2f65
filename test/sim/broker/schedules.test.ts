// What a relative delay and the declaration of a schedule mean to the leader of a delay topic.

import { expect, test } from "bun:test";
import type { ListSchedulesResponse } from "../../../proto/kafka/1053_list_schedules.ts";
import { restoreWaiting } from "../../../src/admin/admin.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { DelayHeader } from "../../../src/contracts/log/delays.ts";
import { correctedTimeOf } from "../../../src/core/delays/schedules.ts";
import { calendar } from "../../../src/calendar/calendar.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { textHeader, textOf } from "../../../src/wire/delayed_records.ts";
import { buildBatch, readBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { ScriptedCluster } from "../scripted.ts";
import { fetchPartition, produceBatch } from "./data_requests.ts";

const name = "__delayed.t";
const hour = 3_600_000;
const day = 86_400_000;
const bytesOf = (text: string) => new TextEncoder().encode(text);

/** Null is a cancel. */
type Headers = Partial<Record<keyof typeof DelayHeader, string | number>> | null;

function start(): ScriptedCluster {
  const cluster = new ScriptedCluster(1);
  for (const topic of ["t", name]) {
    const layout = { partitions: 1, replicationFactor: 1, assignments: [] };
    const topics = [{ name: topic, ...layout, configs: [], internal: false }];
    cluster.commit({ kind: "create-topics", topics, validateOnly: false });
    cluster.tick(50);
  }
  return cluster;
}

/** All records have the ID "a". */
function batchOf(records: readonly Headers[], timestamp = -1, options = {}): Uint8Array {
  const recordOf = (given: Headers) => ({
    key: bytesOf("a"),
    value: given && bytesOf("v"),
    timestamp,
    headers: Object.entries(given ?? {}).map(([header, value]) =>
      textHeader(DelayHeader[header as keyof typeof DelayHeader], value),
    ),
  });
  return buildBatch(records.map(recordOf), options);
}

/** Sends one batch, and returns the reported time of the schedule, or the error's message. */
function send(cluster: ScriptedCluster, ...records: Headers[]) {
  const result = produceBatch(cluster.node(1), batchOf(records), { name });
  return result?.errorMessage ?? result?.scheduleTimes?.at(-1);
}

function storedTimes(cluster: ScriptedCluster) {
  const request = { topic: "t", after: "" };
  const response = cluster.node(1).request<ListSchedulesResponse>("ListSchedules", 0, request);
  return response?.schedules.map(({ deliverAt }) => deliverAt);
}

/** The headers of the target's records. */
function delivered(cluster: ScriptedCluster) {
  const bytes = fetchPartition(cluster.node(1), 0)?.records ?? new Uint8Array();
  return [...batchesOf(bytes)]
    .map((batch) => readBatch(batch))
    .flatMap((records) => (isRejected(records) ? [] : records))
    .map(({ headers }) => headers.map(({ key, value }) => `${key}=${textOf(value)}`));
}

test.each([-20_000 * day, -3 * hour, 3 * day])(
  "delays: a relative delay counts from the append, whatever the sender's clock says (%d ms ahead)",
  (skewMs) => {
    const cluster = start();
    const { wall } = cluster;
    const sentAt = Math.max(0, wall + skewMs);
    const batch = batchOf([{ deliverAt: sentAt + 1000, delayMs: 1000 }], sentAt);
    const result = produceBatch(cluster.node(1), batch, { name });
    expect(result).toMatchObject({ errorCode: 0, logAppendTimeMs: wall, scheduleTimes: null });
    cluster.tick(990);
    expect(delivered(cluster)).toEqual([]);
    cluster.tick(50);
    expect(delivered(cluster)).toEqual([["pyralog-id=a", `pyralog-deliver-at=${wall + 1000}`]]);
  },
);

test.each([
  [{ delayMs: 1000 }, ["traceparent", "tracestate", "tenant"]],
  [{ everyMs: 1000 }, ["tenant"]],
])("delays: only a single record continues the trace of its sender (%j)", (rule, kept) => {
  const cluster = start();
  const headers = [
    ...["traceparent", "tracestate", "tenant"].map((key) => textHeader(key, "x")),
    ...Object.entries(rule).map(([key, ms]) => textHeader(DelayHeader[key as "everyMs"], ms)),
  ];
  const record = { key: bytesOf("a"), value: bytesOf("v"), timestamp: -1, headers };
  produceBatch(cluster.node(1), buildBatch([record]), { name });
  cluster.tick(1100);
  expect(delivered(cluster)[0]?.slice(0, -2)).toEqual(kept.map((key) => `${key}=x`));
});

test("delays: a retry reports the times of its first attempt, also after a restart", () => {
  const cluster = start();
  const { wall } = cluster;
  const producer = { producerId: 7, producerEpoch: 0, baseSequence: 0 };
  const batch = batchOf([{ everyMs: day, delayMs: hour }], -1, producer);
  const expected = { errorCode: 0, logAppendTimeMs: wall, scheduleTimes: [wall + hour] };
  expect(produceBatch(cluster.node(1), batch, { name })).toMatchObject(expected);
  cluster.kill(1);
  cluster.restart(1);
  cluster.tick(2000);
  expect(produceBatch(cluster.node(1), batch, { name })).toMatchObject(expected);
});

test("schedules: a cron expression is not due before its start, and only when it matches", () => {
  const cluster = start();
  const cron = "0 9 1 * *";
  const next = calendar.nextTime(cron, "UTC", cluster.wall) ?? 0;
  const july = Date.UTC(2090, 6, 1, 9);
  const june = Date.UTC(2090, 5, 17);
  expect(send(cluster, { cron, startAt: cluster.wall - 100 * day })).toBe(next);
  expect(send(cluster, { cron, startAt: june })).toBe(july);
  expect(send(cluster, { cron, startAt: july })).toBe(july);
  expect(send(cluster, null, { cron, deliverAt: june })).toBe(july);
  expect(send(cluster, null, { cron, delayMs: 0 })).toBe(next);
  cluster.tick(1000);
  expect(delivered(cluster)).toEqual([]);
});

test("schedules: an interval whose start has passed is in step with it", () => {
  const cluster = start();
  const { wall } = cluster;
  expect(send(cluster, { everyMs: day, startAt: wall - 3 * day - hour })).toBe(wall + day - hour);
  cluster.tick(100);
  expect(delivered(cluster)).toEqual([]);
  // This sender means "now".
  expect(send(cluster, { everyMs: day, startAt: wall })).toBe(wall);
  cluster.tick(100);
  expect(delivered(cluster)).toEqual([["pyralog-id=a", `pyralog-deliver-at=${wall}`]]);
});

test("schedules: only another start or rule changes the next time", () => {
  const cluster = start();
  const startAt = cluster.wall + 100;
  send(cluster, { everyMs: day, startAt });
  cluster.tick(200);
  cluster.kill(1);
  cluster.restart(1);
  cluster.tick(2000);
  for (const given of [{ startAt }, {}, { delayMs: 5 }, { deliverAt: startAt + 5 }, { startAt }])
    expect(send(cluster, { everyMs: day, ...given })).toBe(startAt + day);
  expect(send(cluster, { everyMs: day, startAt: startAt + hour })).toBe(startAt + hour);
  expect(send(cluster, { everyMs: 2 * day })).toBe(cluster.wall + 2 * day);
  expect(storedTimes(cluster)).toEqual([cluster.wall + 2 * day]);
  expect(delivered(cluster)).toHaveLength(1);
});

test("schedules: a single record replaces a schedule only after a cancel", () => {
  const cluster = start();
  const schedule = { everyMs: day };
  const single = { delayMs: hour };
  expect(send(cluster, schedule, single)).toContain("belongs to a schedule");
  expect(send(cluster, single, schedule)).toBe(cluster.wall + day);
  expect(send(cluster, single)).toContain("belongs to a schedule");
  expect(storedTimes(cluster)).toHaveLength(1);
  expect(send(cluster, null, single)).toBeUndefined();
  expect(storedTimes(cluster)).toEqual([]);
});

test("schedules: a stored expression that is no longer valid fires, and can be declared again", () => {
  const cluster = start();
  const cron = "*/90 * * * *";
  expect(send(cluster, { cron })).toContain('"*/90" is not a valid minute');
  expect(send(cluster, { cron, deliverAt: cluster.wall + 100, armed: "" })).toBe(
    cluster.wall + 100,
  );
  cluster.tick(200);
  expect(delivered(cluster)).toHaveLength(1);
  expect(send(cluster, { cron })).toBe((Math.floor(cluster.wall / hour) + 1) * hour);
});

test("schedules: an import keeps a next time that has passed", () => {
  const cluster = start();
  const delayed = { id: "a", cron: "0 9 1 1 *", deliverAt: cluster.wall - day };
  const record = { key: null, value: bytesOf("v"), timestamp: -1 };
  const restored = restoreWaiting(record, delayed, undefined, { calendar, now: cluster.wall });
  if (typeof restored === "string") throw new Error(restored);
  produceBatch(cluster.node(1), buildBatch([restored.record]), { name });
  cluster.tick(100);
  expect(delivered(cluster)).toEqual([["pyralog-id=a", `pyralog-deliver-at=${delayed.deliverAt}`]]);
});

test.each<[Headers, string]>([
  [{}, "needs the header pyralog-deliver-at or pyralog-delay-ms"],
  [{ delayMs: "1h" }, "a number of milliseconds"],
  [{ delayMs: 999_999_999_999_999 }, "after the year 9999"],
  [{ deliverAt: "soon" }, "a time as decimal text"],
  [{ deliverAt: 2e12, startAt: 2e12 }, "applies only to a schedule"],
  [{ everyMs: day, startAt: 2e9 }, "not in seconds"],
  [{ everyMs: 5 }, "at least 100 ms"],
  [{ everyMs: 999_999_999_999_999 }, "after the year 9999"],
  [{ everyMs: day, cron: "@daily" }, "either an interval"],
  [{ cron: "0 9 30 2 *" }, "matches no date"],
  [{ cron: `${"0,".repeat(100)}0 9 * * *` }, "at most 200 characters"],
])("delays: the headers %j are rejected", (headers, message) => {
  expect(produceBatch(start().node(1), batchOf([headers]), { name })).toMatchObject({
    errorCode: ErrorCode.INVALID_RECORD,
    errorMessage: expect.stringContaining(message),
  });
});

test("schedules: a leader with newer zone rules moves a stored time", () => {
  const cluster = start();
  const rule = { cron: "0 9 15 1 *", timeZone: "Asia/Tokyo" };
  const nine = Date.UTC(2090, 0, 15);
  const startAt = nine - day;
  send(cluster, { ...rule, deliverAt: nine + hour, armed: `${startAt},${8 * hour}` });
  expect(storedTimes(cluster)).toEqual([nine + hour]);
  cluster.kill(1);
  cluster.restart(1);
  cluster.tick(2000);
  expect(storedTimes(cluster)).toEqual([nine]);
  expect(send(cluster, { ...rule, startAt })).toBe(nine);
});

test("schedules: a time that other zone rules have computed keeps its local time", () => {
  const nine = Date.UTC(2090, 0, 15);
  const corrected = (cron: string, due: number, utcOffsetMs: number | null) => {
    const rule = { everyMs: null, cron, timeZone: "Asia/Tokyo" };
    const arming = { startAt: null, utcOffsetMs };
    return correctedTimeOf({ calendar }, { id: "a", rule, due, arming });
  };
  expect(corrected("0 9-17 * * *", nine + hour, 9 * hour)).toBe(nine + hour);
  expect(corrected("0 9-17 * * *", nine + hour, 8 * hour)).toBe(nine);
  expect(corrected("0 9 * * *", nine - 2 * hour, 11 * hour)).toBe(nine);
  for (const due of [nine, nine - hour, nine + hour])
    expect(corrected("0 9 * * *", due, null)).toBe(nine);
  expect(corrected("0 9 * * *", nine + 5, null)).toBe(nine + 5);
});
