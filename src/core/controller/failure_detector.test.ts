import { expect, test } from "bun:test";
import { nodeId } from "../../base/ids.ts";
import { dataHungMs, leadHoldMsMin, rejoinHoldMs } from "../../base/limits.ts";
import { Watch } from "./failure_detector.ts";

const node = nodeId(1);
const silentMs = 250;
const goneMs = 60_000;

/** Heard every 50 ms from one time to another, both included. */
function heard(watch: Watch, from: number, to: number, dataAgeMs = 0): void {
  for (let now = from; now <= to; now += 50) watch.heard(node, dataAgeMs, now);
}

test("node: a node is fenced when it is silent, and not a moment before", () => {
  const watch = new Watch(silentMs, goneMs);
  heard(watch, 0, 1000);
  expect(watch.verdict(node, "active", 1000 + silentMs - 1)).toBeNull();
  expect(watch.verdict(node, "active", 1000 + silentMs)).toBe("fence");
  expect(watch.verdict(node, "draining", 1000 + silentMs)).toBe("fence");
});

test("node: a process that has ended is fenced at once, one that is heard again is not", () => {
  const watch = new Watch(silentMs, goneMs);
  heard(watch, 0, 1000);
  watch.refused(node, 1001);
  expect(watch.verdict(node, "active", 1001)).toBe("fence");
  watch.heard(node, 0, 1010);
  expect(watch.verdict(node, "active", 1010)).toBeNull();
});

test("node: a data thread that hangs behind a control thread that is well is fenced", () => {
  const watch = new Watch(silentMs, goneMs);
  heard(watch, 0, 1000, dataHungMs);
  expect(watch.verdict(node, "active", 1000)).toBeNull();
  heard(watch, 1050, 3000, dataHungMs + 1);
  expect(watch.verdict(node, "active", 3000)).toBe("fence");
  expect(watch.verdict(node, "fenced", 3000)).toBeNull();
});

test("node: who did not run has not listened", () => {
  const watch = new Watch(silentMs, goneMs);
  heard(watch, 0, 1000);
  watch.late(5000);
  expect(watch.verdict(node, "active", 6100)).toBeNull();
});

test("node: who comes and goes is back each time, and leads after a time that doubles", () => {
  const watch = new Watch(silentMs, goneMs);
  let now = 0;
  for (const times of [1, 2, 4, 8]) {
    heard(watch, now, now + 500);
    now += 500 + silentMs;
    expect(watch.verdict(node, "active", now)).toBe("fence");
    watch.changed(node, "fenced", now);
    heard(watch, now, now + rejoinHoldMs - 50);
    expect(watch.verdict(node, "fenced", now + rejoinHoldMs - 1)).toBeNull();
    watch.heard(node, 0, now + rejoinHoldMs);
    expect(watch.verdict(node, "fenced", now + rejoinHoldMs)).toBe("unfence");
    watch.changed(node, "active", now + rejoinHoldMs);
    const leadsAt = now + times * leadHoldMsMin;
    heard(watch, now + rejoinHoldMs, leadsAt);
    expect(watch.isSteady(node, leadsAt - 1)).toBe(false);
    expect(watch.isSteady(node, leadsAt)).toBe(true);
    now = leadsAt;
  }
});

test("node: a fenced node that is silent for long is given up, one that is drained or hangs is not", () => {
  const watch = new Watch(silentMs, goneMs);
  heard(watch, 0, 1000);
  expect(watch.verdict(node, "fenced", 1000 + goneMs - 1)).toBeNull();
  expect(watch.verdict(node, "fenced", 1000 + goneMs)).toBe("give-up");
  for (const state of ["retired", "lost"] as const)
    expect(watch.verdict(node, state, 1000 + goneMs)).toBeNull();
  heard(watch, 1050, 1000 + goneMs, dataHungMs + 1);
  expect(watch.verdict(node, "fenced", 1000 + goneMs)).toBeNull();
});
