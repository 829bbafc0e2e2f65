import { expect, test } from "bun:test";
import { unread } from "../reset_plans.ts";
import { skipTo } from "./reset_state.ts";

test("resets: skipping ends only the handed-over locks below its offset", () => {
  const locks = [
    { from: 0, to: 2, holder: "a" },
    { from: 2, to: 5, holder: "b" },
    { from: 5, to: 6, holder: "c" },
  ];
  const { state, skipped } = skipTo({ state: { ...unread, startOffset: 0, locks }, pages: [] }, 3);
  expect([state.startOffset, skipped]).toEqual([3, 3]);
  expect(state.locks).toEqual([
    { from: 3, to: 5, holder: "b" },
    { from: 5, to: 6, holder: "c" },
  ]);
});
