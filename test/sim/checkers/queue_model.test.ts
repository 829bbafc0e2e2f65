// The checker's exceptions must end where the product's do.

import { expect, test } from "bun:test";
import { AcknowledgeType } from "../../../src/contracts/log/share.ts";
import { shareLockMs } from "../parameters.ts";
import { fail } from "../violation.ts";
import { QueueModel } from "./queue_model.ts";

/** One job of a queue with two attempts, and one leader. */
function start(isDeclared: boolean) {
  const clock = { now: 1 };
  const parameters = { faults: [], tinyPools: null };
  const scenario = { cluster: { clock }, parameters, monotonicJumpAt: 0, count: () => 0 };
  const check = (isTrue: boolean, describe: () => string) => isTrue || fail(describe());
  const partition = { name: "t/0", index: 0, check };
  const rules = { groupId: "g", attempts: 2, deadLetterTopic: "", isOrdered: false, isDeclared };
  const model = new QueueModel(scenario as never, {} as never, rules);
  const request = (isSessionless = false) => {
    return { sentAt: clock.now, tickAt: clock.now, isCurrent: true, state: 1, isSessionless };
  };
  const deliver = (deliveryCount: number) => {
    const acquired = { record: { offset: 0 }, deliveryCount, isProvisional: false, isKept: false };
    return model.onDelivery(partition as never, acquired as never, request());
  };
  return { model, request, deliver, expire: () => (clock.now += shareLockMs) };
}

test.each([
  { isDeclared: true, counts: [1, 2, 2] },
  { isDeclared: false, counts: [1, 2] },
])("queue checker: only a declared queue repeats a last attempt, and once (%j)", (each) => {
  const { deliver, expire } = start(each.isDeclared);
  for (const count of each.counts) {
    deliver(count);
    expire();
  }
  expect(() => deliver(2)).toThrow("Q11");
});

test("queue checker: a late renewal that succeeds is a lock, except in a session", () => {
  const deliverAfterRenewal = (isSessionless: boolean) => () => {
    const { model, request, deliver, expire } = start(true);
    const first = deliver(1);
    expire();
    model.onConfirm(first, AcknowledgeType.renew, request(isSessionless), 0);
    deliver(2);
  };
  expect(deliverAfterRenewal(true)).toThrow("Q2");
  expect(deliverAfterRenewal(false)).not.toThrow();
});
