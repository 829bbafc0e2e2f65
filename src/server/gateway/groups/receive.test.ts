// A receive on a session whose leader has acquired every second record of one batch.

import { expect, test } from "bun:test";
import { until } from "../../../../test/harness/until.ts";
import { Budget } from "../../../base/budget.ts";
import { noTopicId } from "../../../base/ids.ts";
import { buildBatch } from "../../../wire/records.ts";
import { Session } from "../session.ts";
import { Receive } from "./receive.ts";

const rangeCount = 20;

test("receive: each further range of a batch waits for a time slice, and stays charged meanwhile", async () => {
  const records = buildBatch(Array(2 * rangeCount).fill({ key: null, value: null, timestamp: 0 }));
  const acquiredRecords = Array.from({ length: rangeCount }, (_, i) => ({
    firstOffset: 2 * i,
    lastOffset: 2 * i,
    deliveryCount: 1,
  }));
  const partitions = [{ partitionIndex: 0, errorCode: 0, records, acquiredRecords }];
  const responses = new Budget(8_000_000);
  const slices: (() => void)[] = [];
  const session = {
    owner: "a",
    gateway: {
      budgets: { responses },
      polls: new Set(),
      leaderOf: () => 1,
      nextSlice: () => new Promise<void>((resolve) => slices.push(resolve)),
    },
    throttle: { pause() {}, charge() {}, fetchBytesMax: Infinity },
    readBytesMax: Infinity,
    hold: () => responses.claim("a", () => {}),
    holdUntil: (bytes: number, wait: Promise<unknown>): unknown =>
      Session.prototype.holdUntil.call(session, bytes, wait),
    newestVersion: () => 2,
    authorize() {},
    topic: () => ({ id: noTopicId, slots: [0] }),
    requestAt: async () => ({
      errorCode: 0,
      acquisitionLockTimeoutMs: 0,
      responses: [{ partitions }],
    }),
  };
  const receive = new Receive(session as never, "g", "t");
  const received = receive.next(rangeCount, 0);
  for (let count = 1; count < rangeCount; count += 1) {
    await until(
      "the receive waits",
      () => slices.length >= count || Bun.peek.status(received) !== "pending",
    );
    expect(slices).toHaveLength(count);
    // A disconnect releases the request's own claim.
    if (count === rangeCount - 1) receive.stop();
    expect(responses.used).toBeGreaterThan(records.length);
    slices.at(-1)?.();
  }
  expect((await received)?.page.count).toBe(rangeCount);
  expect([slices.length, responses.used]).toEqual([rangeCount - 1, 0]);
});
