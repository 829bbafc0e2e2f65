import { expect, test } from "bun:test";
import { existsSync } from "node:fs";
import { scripts } from "../../package.json" with { type: "json" };
import { tiers } from "../harness/tier.ts";
import { filesOf, type Job, selectJobs } from "./jobs.ts";
import { schedule } from "./scheduler.ts";
import { suites } from "./suites.ts";

test("runner: every test file belongs to exactly one suite", () => {
  const claimed = suites.flatMap((suite) =>
    suite.kind === "files" ? filesOf(suite.patterns) : [],
  );
  expect(claimed.sort()).toEqual([...filesOf(["{src,proto,test,bench,release}/**/*.test.ts"])]);
});

test("runner: a pattern or filter that matches nothing is an error", () => {
  expect(() => filesOf(["test/*.test.ts", "test/moved/*.test.ts"])).toThrow("test/moved");
  expect(() => selectJobs(suites, ["plain"], ["chaos"])).toThrow("matches no plain test");
});

test("runner: suites have unique names, need only earlier suites, and run scripts that exist", () => {
  const earlier: string[] = [];
  for (const suite of suites) {
    expect(earlier).not.toContain(suite.name);
    for (const name of suite.needs ?? []) expect(earlier).toContain(name);
    earlier.push(suite.name);
    if (suite.kind !== "command") continue;
    const [program, path = "", script = ""] = suite.command.split(" ");
    if (path === "run") expect(Object.keys(scripts)).toContain(script);
    else if (program === "bun") expect(path).toSatisfy(existsSync);
  }
});

test("runner: selecting a file also selects the setup it needs, transitively", () => {
  const jobs = selectJobs(suites, ["plain"], ["./bench/harness/options.test.ts"]);
  expect(jobs.map(({ target }) => target)).toEqual([
    "library",
    "build",
    "bench/harness/options.test.ts",
  ]);
});

test("runner: every file is in one job of its suite's tier, alone if it measures the heap", () => {
  const files = filesOf(["test/broker/**/*.test.ts"]);
  const jobs = selectJobs(suites, ["plain"], files);
  expect(jobs.flatMap((job) => job.files).sort()).toEqual([...files]);
  expect(jobs.length).toBeLessThan(files.length / 4);
  expect(jobs.map(({ target }) => target)).toContain("test/broker/group_memory.test.ts");
});

test("runner: the scheduler fills both pools and honors needs, locks and lanes", async () => {
  const jobs = selectJobs(suites, tiers, []);
  const running = new Map<number, Job>();
  const finished: string[] = [];
  let runningMax = 0;
  await schedule(jobs, 2, async (job, lane) => {
    const { name, needs = [], lock } = job.suite;
    expect(running.has(lane)).toBe(false);
    for (const need of needs) expect(finished).toContain(need);
    if (lock) expect([...running.values()].map(({ suite }) => suite.lock)).not.toContain(lock);
    runningMax = Math.max(runningMax, running.set(lane, job).size);
    await Bun.sleep(job.target.length % 3);
    running.delete(lane);
    finished.push(name);
  });
  expect(finished).toHaveLength(jobs.length);
  expect(runningMax).toBe(4);
});
