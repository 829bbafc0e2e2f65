import { afterEach, expect, jest, test } from "bun:test";
import { TopicChanges } from "./topic_changes.ts";

afterEach(() => jest.useRealTimers());

/** Node 1 makes the changes, and node 4 is fenced. */
function start() {
  const states = ["active", "active", "active", "fenced"];
  const image = {
    settings: { nodeId: 1 },
    nodes: () => states.map((state, i) => ({ node: i + 1, state })),
  };
  const sent: { node: number; respond: () => void }[] = [];
  const send = (node: number) =>
    new Promise((resolve) => sent.push({ node, respond: () => resolve({ kind: "response" }) }));
  const changes = new TopicChanges(image as never, { send } as never);
  const respond = async (index: number): Promise<void> => {
    sent[index]?.respond();
    for (let i = 0; i < 10; i += 1) await Promise.resolve();
  };
  return { sent, respond, change: () => changes.awaitPeers({ kind: "create-topics" }), changes };
}

const isPending = (promise: unknown): boolean => Bun.peek.status(promise) === "pending";

test("topic changes: each waits for a request to every online node that has left after it", async () => {
  const { sent, respond, change, changes } = start();
  expect(changes.awaitPeers({ kind: "trim" })).toBeNull();
  const waits = [change(), change(), change()];
  await respond(0);
  expect(waits.map(isPending)).toEqual([true, true, true]);
  await respond(1);
  expect(waits.map(isPending)).toEqual([false, true, true]);
  for (const index of [2, 3]) await respond(index);
  expect([waits.some(isPending), sent.map(({ node }) => node)]).toEqual([false, [2, 3, 2, 3]]);
});

test("topic changes: a paused node delays one change, by less than a second", async () => {
  jest.useFakeTimers();
  const { respond, change } = start();
  const first = change();
  await respond(0);
  jest.advanceTimersByTime(999);
  await first;
  const second = change();
  await respond(2);
  expect(isPending(second)).toBe(false);
  // Once it has responded, it is waited for again.
  await respond(1);
  const third = change();
  await respond(3);
  expect(isPending(third)).toBe(true);
});
