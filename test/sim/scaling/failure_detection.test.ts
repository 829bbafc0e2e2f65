// Failure detection through the heartbeat ring. All times are virtual, and therefore exact.

import { expect, test } from "bun:test";
import type { SimNode } from "../node/node.ts";
import { fail } from "../violation.ts";
import { SteadyCluster } from "./steady_cluster.ts";

/** Nodes 1 to 5 vote. The monitors of node 6 are nodes 7 and 12. */
class RingCluster extends SteadyCluster {
  readonly fenced: number[] = [];

  constructor(nodeCount = 12) {
    super(nodeCount);
    this.observers.push({
      onLog: (_node, _level, event, fields) => {
        if (event === "node-fenced" && "node" in fields) this.fenced.push(Number(fields.node));
      },
    });
  }

  get controllerId(): number {
    return this.controller?.id ?? fail("there is no controller");
  }

  msUntil(state: string, ...ids: number[]): number {
    return this.runUntil(`nodes ${ids.join()} to be ${state}`, () =>
      ids.every((id) => this.image.nodeOf(this.node(id).id)?.state === state),
    );
  }

  controllerMessagesPerSecond(): number {
    const { control } = this.node(this.controllerId).traffic;
    const before = control.messagesIn + control.messagesOut;
    this.runFor(1000);
    return control.messagesIn + control.messagesOut - before;
  }
}

test.each<[string, number, number, (node: SimNode) => void]>([
  ["a kill", 0, 10, (node) => node.crash()],
  ["a power failure", 190, 275, (node) => node.cutPower(1)],
  ["a stalled data thread", 1990, 2075, (node) => node.process?.data.loop.pause()],
])("heartbeat ring: fences a node after %s within %d to %d ms", (_, msMin, msMax, inject) => {
  const cluster = new RingCluster().start();
  const victims = [6, 12, 9, (cluster.controllerId % 5) + 1];
  for (const id of victims) {
    inject(cluster.node(id));
    expect(cluster.msUntil("fenced", id)).toBeWithin(msMin, msMax);
    cluster.runFor(317);
  }
  expect(cluster.fenced).toEqual(victims);
});

test.each<[string, number, (node: SimNode) => void]>([
  ["a kill", 15, (node) => node.crash()],
  ["a power failure", 290, (node) => node.cutPower(1)],
])("replaces and fences the controller after %s within %d ms", (_, msMax, inject) => {
  for (const nodeCount of [3, 12]) {
    const cluster = new RingCluster(nodeCount).start();
    const victim = cluster.controllerId;
    inject(cluster.node(victim));
    const survivor = cluster.node((victim % 3) + 1);
    const stateOf = () => survivor.process?.data.image.nodeOf(cluster.node(victim).id)?.state;
    expect(cluster.runUntil("the fence", () => stateOf() === "fenced")).toBeLessThan(msMax);
    expect(cluster.fenced).toEqual([victim]);
  }
});

test("a paused controller keeps its role until the election timeout, and no node is fenced", () => {
  const cluster = new RingCluster(3).start();
  for (const pauseMs of [420, 1500]) {
    const { controllerId } = cluster;
    const { loop } = cluster.node(controllerId).process?.control ?? fail("it is not running");
    loop.pause();
    cluster.runFor(pauseMs);
    loop.resume();
    cluster.runFor(3000);
    expect(cluster.controllerId === controllerId).toBe(pauseMs === 420);
  }
  expect(cluster.fenced).toEqual([]);
});

test("a controller that is cut off logs no fence, because it commits none", () => {
  const cluster = new RingCluster(3).start();
  const victim = cluster.controllerId;
  cluster.network.partition([victim], [1, 2, 3], "both");
  cluster.runFor(3000);
  expect(cluster.fenced).toEqual([victim]);
});

test("heartbeat ring: fences nodes that are cut off together with their monitors", () => {
  const cluster = new RingCluster(25).start();
  const ids = cluster.nodes.map(({ id }) => id);
  const heal = cluster.network.partition(ids.slice(5), ids, "both");
  expect(cluster.msUntil("fenced", ...ids.slice(5))).toBeLessThan(425);
  heal();
  expect(cluster.msUntil("active", ...ids)).toBeLessThan(1200);
  cluster.runFor(500);
  expect(cluster.fenced).toHaveLength(20);
});

test("heartbeat ring: a short pause or unreachable monitors do not fence a node", () => {
  const cluster = new RingCluster().start();
  for (const { process } of cluster.nodes) {
    process?.control.loop.pause();
    cluster.runFor(180);
    process?.control.loop.resume();
    cluster.runFor(27);
  }
  cluster.network.partition([6], [7, 12], "both");
  cluster.runFor(1500);
  expect(cluster.fenced).toEqual([]);
  cluster.node(6).cutPower(1);
  expect(cluster.msUntil("fenced", 6)).toBeLessThan(275);
});

test("heartbeat ring: fences a learner that cannot reach only the controller", () => {
  const cluster = new RingCluster(25).start();
  cluster.network.partition([6], [cluster.controllerId], "both");
  expect(cluster.msUntil("fenced", 6)).toBeLessThan(20 * 50 + 275);
  cluster.runFor(200);
  // A learner that misses metadata does not wait for its turn.
  cluster.network.partition([8, 15, 22], [cluster.controllerId], "both");
  cluster.createTopic("events", 1);
  expect(cluster.msUntil("fenced", 8, 15, 22)).toBeLessThan(375);
});

test.each([3, 12])("fences a node that can send but not receive (%d nodes)", (nodeCount) => {
  const cluster = new RingCluster(nodeCount).start();
  const ids = cluster.nodes.map(({ id }) => id);
  const victim = cluster.controllerId === nodeCount ? 1 : nodeCount;
  const heal = cluster.network.partition([victim], ids, "inbound");
  // A learner in the ring takes two more rotations to notice that it has no controller.
  expect(cluster.msUntil("fenced", victim)).toBeLessThan(nodeCount === 3 ? 2000 : 2700);
  cluster.runFor(5000);
  expect(cluster.image.nodeOf(cluster.node(victim).id)?.state).toBe("fenced");
  heal();
  expect(cluster.msUntil("active", victim)).toBeLessThan(2000);
  expect(cluster.fenced).toEqual([victim]);
});

test("heartbeat ring: a new controller does not restart the timeouts of failed nodes", () => {
  const cluster = new RingCluster().start();
  const victims = [cluster.controllerId, 6, 7, 12];
  for (const id of victims) cluster.node(id).cutPower(1);
  const electionMs = cluster.runUntil("an election", () => cluster.controller !== undefined);
  expect(electionMs + cluster.msUntil("fenced", ...victims)).toBeLessThan(425);
  cluster.runFor(1500);
  expect(cluster.fenced.sort((a, b) => a - b)).toEqual(victims);
});

test("heartbeat ring: a restarted learner registers without waiting for its turn", () => {
  const cluster = new RingCluster(25).start();
  for (const node of [cluster.node(8), cluster.node(20), cluster.node(9)]) {
    node.crash();
    node.start();
    expect(cluster.runUntil("registration", () => node.isReady)).toBeLessThan(50);
    cluster.runFor(100);
  }
});
