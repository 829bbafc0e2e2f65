import { expect, test } from "bun:test";
import { formatWaitNotice } from "./wait_notice.ts";

test("cli: the wait notice mentions the majority only if at least half of the nodes are unreachable", () => {
  const majority = ". The cluster needs a majority of its nodes";
  expect(formatWaitNotice([4], 5)).toBe("waiting: node 4 is not responding: pyralog cluster");
  expect(formatWaitNotice([1, 4], 5)).toBe(
    "waiting: nodes 1 and 4 are not responding: pyralog cluster",
  );
  expect(formatWaitNotice([1], 3)).not.toContain(majority);
  expect(formatWaitNotice([1], 2)).toContain(majority);
  expect(formatWaitNotice([1, 2, 4], 5)).toBe(
    `waiting: nodes 1, 2 and 4 are not responding${majority}: pyralog cluster`,
  );
  expect(formatWaitNotice([], 3)).toBe("waiting for the cluster");
});
