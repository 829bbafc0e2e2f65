import { expect, test } from "bun:test";
import { BackgroundWork, type Job } from "./background_work.ts";

test("background work: jobs take turns, an overrun is repaid, and a canceled job stops", () => {
  const work = new BackgroundWork<string>();
  let trace = "";
  function* job(name: string, cost: number): Job {
    for (;;) {
      trace += name;
      yield cost;
    }
  }
  work.start("a", job("a", 50_000));
  work.start("b", job("b", 200_000));
  for (let tick = 0; tick < 5; tick += 1) {
    if (tick === 4) work.cancel("b");
    work.tick();
    trace += "|";
  }
  expect(trace).toBe("aa|b||aa|aa|");
});
