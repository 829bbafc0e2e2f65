import { expect, test } from "bun:test";
import { assignmentOf, createAssignmentBudget } from "./assignment.ts";

/** v0: topic "ab" with partitions 3 and 7, and null user data. */
const hex = "0000 00000001 0002 6162 00000002 00000003 00000007 ffffffff";
const bytes = Uint8Array.from(Buffer.from(hex.replaceAll(" ", ""), "hex"));

test("wire: an assignment decodes to its partitions", () => {
  expect(assignmentOf(bytes)).toEqual([
    { topic: "ab", partition: 3 },
    { topic: "ab", partition: 7 },
  ]);
});

test("wire: an assignment with a negative partition decodes as empty", () => {
  const negative = Buffer.from(hex.replace("00000007", "ffffffff").replaceAll(" ", ""), "hex");
  expect(assignmentOf(negative)).toEqual([]);
});

test("wire: topics without partitions and malformed assignments use up a group's budget", () => {
  const budget = createAssignmentBudget();
  const { topics, partitions } = budget;
  expect(assignmentOf(bytes.subarray(0, -5), budget)).toEqual([]);
  expect(budget).toEqual({ topics: topics - 1, partitions: partitions - 1 });
  const emptyTopics = Buffer.alloc(6 + 6 * budget.topics);
  emptyTopics.writeInt32BE(budget.topics, 2);
  expect([assignmentOf(emptyTopics, budget), assignmentOf(bytes, budget)]).toEqual([[], []]);
});

test("wire: a malformed assignment decodes as empty (truncated, huge count, negative length)", () => {
  for (let end = 0; end < bytes.length - 4; end += 1)
    expect(assignmentOf(bytes.subarray(0, end))).toEqual([]);
  expect(assignmentOf(Uint8Array.of(0, 0, 0x7f, 255, 255, 255, 0, 0, 0, 0))).toEqual([]);
  // A topic length of -10 would otherwise read the same partitions 2^31 times.
  const looping = Buffer.from(
    "0000 7fffffff 0000 00000001 00000001 fff6".replaceAll(" ", ""),
    "hex",
  );
  expect(assignmentOf(looping)).toEqual([]);
});
