import { expect, test } from "bun:test";
import { paginate } from "./schemas.ts";

test("paginate: long names give short cursors, and each is listed once", () => {
  const names = ["a", "z", ...["1", "2", "3"].map((end) => "😀".repeat(8000) + end)];
  const listed: string[] = [];
  for (let cursor: string | null = ""; cursor !== null;) {
    expect(encodeURIComponent(cursor).length).toBeLessThan(2500);
    const query: { limit: number; cursor: string } = { limit: 1, cursor };
    const { items, nextCursor } = paginate(names, (name) => name, query);
    listed.push(...items);
    cursor = nextCursor;
  }
  expect(listed.sort()).toEqual(names);
});

test("paginate: long fields end a page early", () => {
  const rows = Array.from({ length: 90 }, (_, i) => ({
    name: `${10 + i}`,
    type: "x".repeat(32_000),
  }));
  const { items, nextCursor } = paginate(rows, ({ name }) => name, {});
  expect([items.length, nextCursor]).toEqual([17, "26"]);
});
