import { expect, mock, test } from "bun:test";
import { Budget } from "../../limits/budget.ts";
import { AcquiredRecords } from "./acquired_records.ts";
import { admitResult, bodyBytesOf } from "./request.ts";

test("requests: a body is charged by its elements and strings, up to an eighth of the pool", () => {
  const bytesOf = (api: string, body: object) =>
    bodyBytesOf({ api, body } as never, new Budget(8e6));
  const fetchOf = (count: number) => ({
    topics: [{ partitions: Array(count).fill({ partition: 0 }) }],
  });
  expect(bytesOf("Fetch", fetchOf(500))).toBeGreaterThan(100_000);
  expect(bytesOf("Fetch", fetchOf(50_000))).toBe(1e6);
  expect(bytesOf("DescribeGroups", { groups: ["g".repeat(30_000)] })).toBeGreaterThan(60_000);
});

test("requests: acquired records are charged, and an owner's only batch always fits", () => {
  const pool = new Budget(8e6);
  const onWait = mock();
  const first = new AcquiredRecords(pool, "a");
  const second = new AcquiredRecords(pool, "a", onWait);
  expect([first.reserve(5e6), second.reserve(5e6), second.reserve(1000)]).toEqual([
    true,
    false,
    true,
  ]);
  expect(onWait).toHaveBeenCalledTimes(1);
  first.resize(0);
  expect(second.reserve(5e6)).toBe(true);
  const body = { responses: [{ partitions: [{ records: new Uint8Array(100) }] }] };
  const request = { api: "ShareFetch", acquired: second, admitRecords: () => false };
  const result = admitResult(request as never, { kind: "response", body } as never);
  expect([result.kind, pool.used]).toEqual(["response", 100]);
});
