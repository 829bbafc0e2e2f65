import { expect, test } from "bun:test";
import { BackgroundWork, type Job } from "./background_work.ts";

function setUp() {
  const work = new BackgroundWork<number>();
  const steps: string[] = [];
  function* job(client: string, count: number): Job {
    for (let i = 0; i < count; i += 1) {
      steps.push(client);
      yield 100_000;
    }
  }
  const run = (client: string, connection: number, count = Infinity) =>
    work.tryRun({ client, connection }, job(client, count));
  return { work, steps, run };
}

test("background work: a client's endless requests neither stall a tick nor keep another client out", () => {
  const { work, steps, run } = setUp();
  const accepted = Array.from({ length: 40 }, (_, connection) => run("mallory", connection));
  expect([accepted.filter(Boolean).length, steps.length]).toEqual([4, 1]);
  expect(run("alice", 100, 2)).toBe(true);
  for (let tick = 0; tick < 10; tick += 1) work.tick();
  expect(steps.filter((client) => client === "alice")).toHaveLength(2);
});

test("background work: waiting requests are bounded, and end with their connection", () => {
  const { work, steps, run } = setUp();
  const accepted = Array.from({ length: 33 }, (_, client) => run(`${client}`, client % 2));
  expect(accepted.indexOf(false)).toBe(32);
  work.onConnectionClosed(0);
  expect(run("32", 1)).toBe(true);
  work.onConnectionClosed(1);
  work.tick();
  expect(steps).toHaveLength(1);
});
