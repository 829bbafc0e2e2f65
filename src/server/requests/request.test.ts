import { expect, test } from "bun:test";
import { Budget } from "../../base/budget.ts";
import { bodyBytesOf } from "./request.ts";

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
