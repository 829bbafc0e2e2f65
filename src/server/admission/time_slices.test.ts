import { expect, test } from "bun:test";
import { TimeSlices } from "./time_slices.ts";

/** Each request takes 1 ms. `turn` ends a turn of the event loop. */
function setUp({ ticks = true } = {}) {
  let now = 0;
  let deferred: (() => void)[] = [];
  const started: string[] = [];
  const cancels = new Map<string, () => void>();
  const slices = new TimeSlices(
    { now: () => (ticks ? now : 0), defer: (run) => deferred.push(run) },
    () => now,
  );
  const request = (name: string): void => {
    const owner = name.charAt(0);
    if (!slices.tryStart(owner))
      return void cancels.set(
        name,
        slices.wait(owner, () => request(name)),
      );
    started.push(name);
    now += 1;
  };
  const turn = (): boolean => {
    const due = deferred;
    deferred = [];
    for (const run of due) run();
    return deferred.length > 0;
  };
  return { slices, request, turn, started, cancels };
}

test("time slices: a single owner waits only if its requests keep the thread from ticking", () => {
  const counts = [true, false].map((ticks) => {
    const { request, started } = setUp({ ticks });
    for (let i = 0; i < 1000; i += 1) request(`a${i}`);
    return started.length;
  });
  expect(counts).toEqual([1000, 103]);
});

test("time slices: an owner's request does not wait behind its reads", () => {
  const { slices, request, started } = setUp();
  for (let i = 0; i < 100; i += 1) slices.wait("a", () => {}, "read");
  for (const name of ["b0", "a0"]) request(name);
  expect(started).toEqual(["b0", "a0"]);
  expect(slices.tryStart("a", true, "read")).toBe(false);
});

test("time slices: a burst delays another owner by one slice, and completes in order", () => {
  const { request, turn, started } = setUp();
  const burst = Array.from({ length: 1000 }, (_, i) => `a${i}`);
  for (const name of ["b0", ...burst, "c0"]) request(name);
  expect(started).toEqual(["b0", "a0", "a1", "c0"]);
  for (let i = 0; i < 10; i += 1) turn();
  request("b1");
  expect(started.at(-1)).toBe("b1");
  expect(started.length).toBeLessThan(20);
  while (turn());
  expect(started.filter((name) => name.startsWith("a"))).toEqual(burst);
});

test("time slices: waiting owners are served in round robin", () => {
  const { request, turn, started } = setUp();
  request("c0");
  for (const owner of "ab")
    for (let i = 0; i < (owner === "a" ? 100 : 5); i += 1) request(owner + i);
  while (turn());
  expect(started.indexOf("b4")).toBeLessThan(15);
  expect(started.length).toBe(106);
});

test("time slices: a canceled wait leaves the queue at once", () => {
  const { request, turn, started, cancels } = setUp();
  request("b0");
  for (let i = 0; i < 1000; i += 1) request(`a${i}`);
  for (const [name, cancel] of cancels) if (name !== "a999") cancel();
  turn();
  turn();
  expect(started).toEqual(["b0", "a0", "a1", "a999"]);
  for (const cancel of cancels.values()) cancel();
  request("a1000");
  while (turn());
  expect(started.at(-1)).toBe("a1000");
});
