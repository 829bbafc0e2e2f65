import { expect, test } from "bun:test";
import { describeIncomplete } from "./group.ts";

test("cli: group describe names the partitions whose leader did not respond", () => {
  const partitions = [0, null, null].map((end, partition) => ({ topic: "t", partition, end }));
  expect(describeIncomplete(partitions)).toContain(
    "incomplete: no leader reported the end of t/1-2",
  );
  expect(describeIncomplete(partitions.slice(0, 1))).toBeNull();
});
