import { afterEach, expect, setSystemTime, test } from "bun:test";
import { noTopicId } from "../base/ids.ts";
import { PartitionCopy } from "./partition_copy.ts";

const minuteMs = 60_000;
const lost = "may have removed tombstones";

afterEach(() => setSystemTime());

/** An empty copy at minute 0. The source keeps tombstones for an hour. */
function createCopy(isCompacted = true): PartitionCopy {
  const topic = {
    name: "t",
    sourceId: noTopicId,
    destinationId: noTopicId,
    allowsGaps: false,
    isCompacted,
    tombstoneMs: 60 * minuteMs,
    isFirstCopy: false,
  };
  const copy = new PartitionCopy(topic, 0, timeOf(0), () => {});
  [copy.state, copy.end] = ["copying", 0];
  return copy;
}

function timeOf(minute: number): number {
  return Date.UTC(2027, 0, 1) + minute * minuteMs;
}

/** The source gets one record per minute for five hours, and the copy is `lagMinutes` behind. */
function follow(copy: PartitionCopy, lagMinutes: number): void {
  for (let minute = 0; minute < 300; minute += 1) {
    setSystemTime(timeOf(minute));
    copy.onSourceRange({ start: 0, end: minute }, timeOf(minute));
    copy.checkTombstones();
    copy.onCopied(Math.max(0, minute - lagMinutes));
  }
}

test("mirror: a steady lag stops only a compacted topic, near delete.retention.ms, and for good", () => {
  expect(() => follow(createCopy(), 55)).not.toThrow();
  expect(() => follow(createCopy(false), 120)).not.toThrow();
  const copy = createCopy();
  expect(() => follow(copy, 61)).toThrow(lost);
  expect(copy.state).toBe("diverged");
});

test("mirror: a long transaction in the source does not stop the copy", () => {
  const copy = createCopy();
  copy.onCopied(5);
  copy.onSourceRange({ start: 0, end: 9 }, timeOf(1), 5);
  copy.onSourceRange({ start: 0, end: 9 }, timeOf(119), 5);
  setSystemTime(timeOf(120));
  copy.onSourceRange({ start: 0, end: 10 }, timeOf(120), 10);
  expect(() => copy.checkTombstones()).not.toThrow();
});

test("mirror: a response from before a pause does not make the copy look current", () => {
  const copy = createCopy();
  copy.onCopied(5);
  setSystemTime(timeOf(120));
  copy.onSourceRange({ start: 0, end: 5 }, timeOf(1));
  copy.onCopied(5);
  copy.onSourceRange({ start: 0, end: 9 }, timeOf(120));
  expect(() => copy.checkTombstones()).toThrow(lost);
});
