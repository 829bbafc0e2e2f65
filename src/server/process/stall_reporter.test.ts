import { expect, test } from "bun:test";
import { Activity, ActivityLabels, countActivity, newActivityCounters } from "./stall_detector.ts";
import { StallReporter } from "./stall_reporter.ts";

function start() {
  const counters = newActivityCounters();
  const lines: object[] = [];
  const reporter = new StallReporter(counters, 1, (event, fields) => {
    lines.push({ event, ...fields });
  });
  let now = 0;
  const wait = (durationMs: number, intervalMs = 100): void => {
    for (const end = now + durationMs; now < end;) reporter.check((now += intervalMs));
  };
  const tick = (): void => {
    countActivity(counters, Activity.ticks);
    wait(100);
  };
  return { counters, lines, wait, tick };
}

test("stall reporter: names the step of a stall at doubling intervals, and logs its end", () => {
  const { counters, lines, wait, tick } = start();
  const labels = new ActivityLabels(counters);
  tick();
  for (const step of ["Produce", "tick", "Produce"]) labels.set(Activity.lastStep, step);
  counters[Activity.isStepping] = 1;
  wait(15_000);
  tick();
  tick();
  const stalled = { event: "data-thread-stalled", doing: "step", lastStep: "Produce" };
  expect(lines).toMatchObject([
    { ...stalled, stalledMs: 5000, lastHttpRoute: "", workCount: 0 },
    { ...stalled, stalledMs: 10_000 },
    { event: "data-thread-resumed", stalledMs: 15_000 },
  ]);
});

test("stall reporter: a start, a short stall and a pause of the whole process are no stalls", () => {
  const { lines, wait, tick } = start();
  wait(60_000);
  tick();
  wait(4000);
  tick();
  wait(60_000, 60_000);
  tick();
  expect(lines).toEqual([]);
});
