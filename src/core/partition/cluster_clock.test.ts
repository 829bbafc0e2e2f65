import { expect, test } from "bun:test";
import { nodeId } from "../../base/ids.ts";
import { ClusterClock } from "./cluster_clock.ts";

const dayMs = 86_400_000;
const startMs = 100 * dayMs;

/** The clock of node 0. */
function start(machines = [0, 1, 2]) {
  const nodes = machines.map((machine, node) => ({ node, machine, state: "active" }));
  const image = {
    index: 0,
    nodes: () => nodes,
    nodeOf: (node: number) => nodes[node],
    machineOf: (node: number) => machines[node],
  };
  const env = { image, now: 0, ownWall: 0, settings: { nodeId: 0 } };
  const clock = new ClusterClock(env as never);
  /** Lets 10 ms pass. Returns the errors of `time` and `stamp`, given those of the reporting clocks. */
  const tick = (own: number, ...peers: number[]): [number, number] => {
    env.now += 10;
    const time = startMs + env.now;
    env.ownWall = time + own;
    for (const [index, error] of peers.entries()) clock.onReading(nodeId(index + 1), time + error);
    clock.advance();
    return [clock.time === 0 ? -Infinity : clock.time - time, clock.stamp - time];
  };
  const stop = (node: number) => {
    Object.assign(nodes[node] ?? {}, { state: "fenced" });
    image.index += 1;
  };
  return { clock, env, tick, stop };
}

test("cluster clock: one clock decides only on one machine, or on two while the other is offline", () => {
  expect(start([0, 0]).tick(0)).toEqual([0, 0]);
  const two = start([0, 1, 1]);
  const three = start();
  expect(two.tick(0)).toEqual([-Infinity, 0]);
  for (const node of [1, 2]) for (const each of [two, three]) each.stop(node);
  expect(two.tick(0)).toEqual([0, 0]);
  expect(three.tick(0)).toEqual([-Infinity, 0]);
});

test.each([dayMs, -dayMs])("cluster clock: one wrong clock is outvoted (%i)", (error) => {
  for (const [own, peer] of [
    [error, 0],
    [0, error],
  ] as const) {
    const { clock, tick, stop } = start();
    expect(tick(own, peer, 0)).toEqual([0, 0]);
    expect(clock.skewMs).toBe(own);
    // Also while the third machine is down, and after the correction.
    stop(2);
    expect(tick(own, peer)).toEqual([0, 0]);
    for (let i = 0; i < 4; i += 1) tick(0, 0);
    expect([tick(0, 0), clock.isUncertain]).toEqual([[0, 0], false]);
  }
});

test.each([dayMs, -dayMs])(
  "cluster clock: two clocks that disagree bound the time (%i)",
  (error) => {
    const bounds = [Math.min(0, error), Math.max(0, error)];
    const { clock, tick } = start();
    expect<number[]>(tick(error, 0)).toEqual(bounds);
    expect(clock.isUncertain).toBe(true);
    expect<number[]>(start().tick(0, error)).toEqual(bounds);
  },
);

test("cluster clock: a reading advances with the time, but not with a jump of a local clock", () => {
  const { clock, env, tick } = start();
  tick(0, 0, 0);
  expect(tick(dayMs)).toEqual([0, 0]);
  const { time } = clock;
  env.now += 5000;
  clock.advance();
  expect(clock.time).toBe(time);
});

test("cluster clock: what was stamped before a jump forward still gets its whole period", () => {
  const { clock, env, tick } = start();
  tick(-2 * dayMs);
  const { stamp } = clock;
  tick(-2 * dayMs, 0, 0);
  expect(clock.timeBefore(dayMs)).toBeLessThan(stamp);
  env.now += dayMs;
  tick(-2 * dayMs, 0, 0);
  expect(clock.timeBefore(dayMs)).toBe(startMs + env.now - dayMs);
});

test("cluster clock: the nodes of one machine have one vote", () => {
  const { clock, tick } = start([0, 1, 2, 2, 2]);
  expect(tick(0, 0, dayMs, dayMs, dayMs)).toEqual([0, 0]);
  expect(clock.skewMs).toBe(0);
});

test("cluster clock: a corrected clock is trusted again", () => {
  const { tick, stop } = start();
  tick(0, dayMs, 0);
  for (let i = 0; i < 4; i += 1) tick(0, 0, 0);
  stop(2);
  // The same error again is no longer known, so two clocks can only bound the time.
  expect(tick(0, dayMs)).toEqual([0, dayMs]);
});
