import { expect, test } from "bun:test";
import { nodeId, offset, slot as slotOf } from "../../base/ids.ts";
import { failoverHoldMsMax, rejoinHoldMs, retryIntervalMs } from "../../limits/limits.ts";
import { e1, e2, epochsOf, Fixture } from "./fixture.ts";
import { noDigest } from "./messages.ts";

const stepMs = retryIntervalMs / 2;

/** Node 1 has failed, and node 0 recovers its 40 partitions. */
function startFailover(): Fixture {
  const node = new Fixture(null);
  const slots = Array.from({ length: 40 }, (_, index) => slotOf(index));
  for (const slot of slots) node.apply(epochsOf(), slot);
  node.tick();
  for (const slot of slots) node.apply(epochsOf({ recoveredBy: 0 }), slot);
  node.register(1, 1, "fenced");
  node.takeSent();
  return node;
}

/** Node 2 responds for one more partition, and a short time passes. */
function respond(node: Fixture, index: number): void {
  const response = { highWatermark: offset(0), limbo: false, isProven: true, incarnation: 1 };
  node.receive(2, {
    kind: "sealed",
    slot: slotOf(index),
    by: e2,
    target: e1,
    ...response,
    digest: noDigest,
  });
  node.tick(stepMs);
}

/** Ends the first partition's epoch at an offset that this node lacks. */
function commitFirstSeal(node: Fixture): void {
  node.apply(epochsOf({ ends: [5], leader: 0 }));
}

test("failover: seals are repeated once responses stop, and otherwise only after the longest hold", () => {
  const node = startFailover();
  const repeatedAt: number[] = [];
  for (let index = 0; index < 30; index += 1) {
    respond(node, index);
    if (node.takeSent("seal").length > 0) repeatedAt.push((index + 1) * stepMs);
  }
  expect(repeatedAt).toEqual([failoverHoldMsMax]);
  node.tick(stepMs);
  expect(node.takeSent("seal")).not.toBeEmpty();
});

test.each([
  [3, 3 * stepMs + stepMs],
  [30, failoverHoldMsMax],
])("failover: with %d responses, repair starts after %d ms", (responseCount, startMs) => {
  const node = startFailover();
  commitFirstSeal(node);
  let steps = 0;
  while (node.reads.length === 0 && steps < 40)
    if (++steps <= responseCount) respond(node, steps);
    else node.tick(stepMs);
  expect(steps * stepMs).toBe(startMs);
});

test("failover: the failed node's gaps wait, but are reported long before it can be unfenced", () => {
  const node = startFailover();
  commitFirstSeal(node);
  let steps = 0;
  while (node.gaps.length === 0 && steps < 30) respond(node, ++steps);
  expect([steps * stepMs, node.gaps]).toMatchObject([rejoinHoldMs / 2, [{ node: nodeId(1) }]]);
});

test("failover: a deleted partition's gaps are not reported for the next partition in its slot", () => {
  const node = startFailover();
  commitFirstSeal(node);
  node.apply(epochsOf({ ends: [7], leader: 0 }), slotOf(1));
  node.replicator.remove(slotOf(0));
  node.replicator.reset(slotOf(0));
  node.tick(rejoinHoldMs);
  expect(node.gaps).toHaveLength(1);
});

test("failover: it counts as over once the responses stop", () => {
  const node = startFailover();
  respond(node, 0);
  expect(node.replicator.isFailingOver).toBe(true);
  node.tick(retryIntervalMs);
  expect(node.replicator.isFailingOver).toBe(false);
});

test("failover: a change of any node releases the gaps, and they never wait with two nodes offline", () => {
  const returned = startFailover();
  commitFirstSeal(returned);
  returned.register(1, 2);
  expect(returned.gaps).toMatchObject([{ node: 1, epoch: 1 }]);

  const node = new Fixture(epochsOf());
  node.register(2, 1, "fenced");
  node.tick(rejoinHoldMs);
  node.apply(epochsOf({ recoveredBy: 0 }));
  node.register(1, 1, "fenced");
  commitFirstSeal(node);
  expect(node.gaps).toMatchObject([{ node: 1 }, { node: 2 }]);
});
