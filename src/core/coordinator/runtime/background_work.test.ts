import { expect, test } from "bun:test";
import { slot } from "../../../base/ids.ts";
import { BackgroundWork, type Job } from "./background_work.ts";

function setUp() {
  const work = new BackgroundWork();
  const steps: string[] = [];
  function* job(client: string, count: number): Job {
    for (let i = 0; i < count; i += 1) {
      steps.push(client);
      yield 100_000;
    }
  }
  const rejected: string[] = [];
  /** Returns whether the request is accepted. */
  const run = (client: string, connection: number, count = Infinity) => {
    const { length } = rejected;
    work.runRequest(
      { client, connection, reject: () => rejected.push(client) },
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
  const accepted = Array.from({ length: 33 }, (_, client) => run(`${client}`, client % 2));
  expect(accepted.indexOf(false)).toBe(32);
  work.onConnectionClosed(0);
  expect(run("32", 1)).toBe(true);
  work.onConnectionClosed(1);
  work.tick();
  expect([steps.length, rejected.length]).toEqual([1, 34]);
});

test("background work: clients that fill the limit lose a request to a client with fewer", () => {
  const { work, steps, rejected, run } = setUp();
  for (let i = 0; i < 32; i += 1) run(`mallory${i % 8}`, i);
  run("alice", 100, 2);
  run("mallory7", 101);
  expect(rejected).toEqual(["mallory7", "mallory7"]);
  for (let tick = 0; tick < 20; tick += 1) work.tick();
  expect(steps.filter((client) => client === "alice")).toHaveLength(2);
});

test("background work: owners take turns, however many jobs each has", () => {
  const { work, steps, job } = setUp();
  const shard = work.ofShard(slot(0));
  for (let i = 0; i < 100; i += 1) shard.start("mallory", job("mallory", 10));
  shard.start("alice", job("alice", 2));
  for (let tick = 0; tick < 4; tick += 1) work.tick();
  expect(steps).toEqual(["mallory", "alice", "mallory", "alice"]);
});
