import { expect, test } from "bun:test";
import { slot } from "../../../base/ids.ts";
import { BackgroundWork, type Job } from "./background_work.ts";

function setUp() {
  const work = new BackgroundWork((owner) => owner === "admin");
  const steps: string[] = [];
  function* job(client: string, count: number): Job {
    for (let i = 0; i < count; i += 1) {
      steps.push(client);
      yield 100_000;
    }
  }
  const rejected: string[] = [];
  /** Returns whether the request is accepted. */
  const run = (client: string, connection: number, count = Infinity, weight = 0) => {
    const { length } = rejected;
    work.runRequest(
      { client, connection, weight, reject: () => rejected.push(client) },
      job(client, count),
    );
    return rejected.length === length;
  };
  return { work, steps, rejected, job, run };
}

test("background work: a client's endless requests neither stall a tick nor keep another client out", () => {
  const { work, steps, run } = setUp();
  const accepted = Array.from({ length: 40 }, (_, connection) => run("mallory", connection));
  expect([accepted.filter(Boolean).length, steps.length]).toEqual([4, 1]);
  expect(run("alice", 100, 2)).toBe(true);
  for (let tick = 0; tick < 10; tick += 1) work.tick();
  expect(steps.filter((client) => client === "alice")).toHaveLength(2);
});

test("background work: waiting requests are bounded, and get a response when their connection closes", () => {
  const { work, steps, rejected, run } = setUp();
  const accepted = Array.from({ length: 1000 }, (_, client) => run(`${client}`, client % 2));
  expect(accepted.indexOf(false)).toBeGreaterThan(900);
  work.onConnectionClosed(0);
  expect(run("1000", 1)).toBe(true);
  work.onConnectionClosed(1);
  work.tick();
  expect([steps.length, rejected.length]).toEqual([1, 1001]);
});

test("background work: many clients that retry endless requests keep no shorter request out", () => {
  const { work, steps, rejected, run } = setUp();
  for (let i = 0; i < 64; i += 1) run(`mallory${i}`, i);
  for (let tick = 0; tick < 1000; tick += 1) {
    if (tick % 200 === 0) run("alice", 100, 2);
    work.tick();
    for (const client of rejected.splice(0)) if (client !== "alice") run(client, 0);
  }
  expect(steps.filter((client) => client === "alice")).toHaveLength(10);
});

test("background work: heavy requests that have started finish, and a super user still has room", () => {
  const { work, steps, rejected, run } = setUp();
  for (let i = 0; i < 40; i += 1) run(`${i}`, i, 10, Infinity);
  expect(rejected).toEqual(Array.from({ length: 11 }, (_, i) => `${29 + i}`));
  expect(run("admin", 100, 10, Infinity)).toBe(true);
  for (let tick = 0; tick < 400; tick += 1) work.tick();
  expect(steps).toHaveLength(300);
});

test("background work: owners take turns, however many jobs each has", () => {
  const { work, steps, job } = setUp();
  const shard = work.ofShard(slot(0));
  for (let i = 0; i < 100; i += 1) shard.start("mallory", job("mallory", 10));
  shard.start("alice", job("alice", 2));
  for (let tick = 0; tick < 4; tick += 1) work.tick();
  expect(steps).toEqual(["mallory", "alice", "mallory", "alice"]);
});
