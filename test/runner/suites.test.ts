import { expect, test } from "bun:test";
import { existsSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { scripts } from "../../package.json" with { type: "json" };
import { tiers } from "../harness/tier.ts";
import { filesOf, type Job, longJobs, selectJobs } from "./jobs.ts";
import passes from "./passes.json" with { type: "json" };
import { ciBudget, releaseBudgets, setupBudget } from "./release_budgets.ts";
import { schedule } from "./scheduler.ts";
import { suites } from "./suites.ts";

test("runner: every test file belongs to exactly one suite", () => {
  const claimed = suites.flatMap((suite) =>
    suite.kind === "files" ? filesOf(suite.patterns) : [],
  );
  expect(claimed.sort()).toEqual([...filesOf(["{src,proto,test,bench,release}/**/*.test.ts"])]);
});

/** Commands that run the tests, or that print or record something and check nothing. */
const tools = ["test", "test:release", "soak", "golden", "scaling", "wire:show"] as const;
const runByGuides = "test/release/docs/open_transaction.ts";

test("runner: every test script is run by a suite, directly or through another file", () => {
  const byName: Readonly<Record<string, string>> = scripts;
  const commands = suites.flatMap((suite) =>
    suite.kind === "files"
      ? filesOf(suite.patterns)
      : suite.command.replace(/^bun run (\S+)/, (_, name) => byName[name] ?? ""),
  );
  const unreached = new Set(filesOf(["{src,test,bench,release}/**/*.ts"]));
  const visit = (text: string, folder: string): void => {
    for (const name of text.replace(/^\s*(\/\/|\/?\*).*/gm, "").match(/[\w./]+\.ts\b/g) ?? [])
      for (const file of [join(folder, name), join(".", name)])
        if (unreached.delete(file)) visit(readFileSync(file, "utf8"), dirname(file));
  };
  visit(
    [
      ...commands,
      runByGuides,
      readFileSync("bunfig.toml", "utf8"),
      ...tools.map((name) => scripts[name]),
    ].join(" "),
    ".",
  );
  const orphans = [...unreached].filter((file) => /^(test|bench\/endurance)\//.test(file));
  expect(orphans, "add a suite for each script to test/runner/suites.ts").toEqual([]);
});

test("runner: the static checks of the system tier run when they are named", () => {
  const names = ["format", "lint", "types", "knip"];
  expect(selectJobs(suites, ["plain"], names).map(({ target }) => target)).toEqual(names);
});

test("runner: the README's test command checks types", () => {
  expect(selectJobs(suites, ["plain"], []).map(({ target }) => target)).toContain("types");
});

test("runner: the budgets of CI and of the release's jobs add up to at most an hour", () => {
  const perCore = releaseBudgets.map((core) => Object.values(core).reduce((a, b) => a + b));
  expect(ciBudget + setupBudget + Math.max(...perCore)).toBeLessThanOrEqual(3600);
});

test("runner: each job of the release exists, and is on the core where the scheduler runs it", () => {
  const cores = new Map(longJobs(suites).map((job) => [job.target, job.suite.background ? 0 : 1]));
  for (const [index, core] of releaseBudgets.entries())
    for (const target of Object.keys(core)) expect(cores.get(target), target).toBe(index);
});

test("runner: the record of passes names only jobs that exist", () => {
  const targets = longJobs(suites).map(({ target }) => target);
  expect(Object.keys(passes).filter((target) => !targets.includes(target))).toEqual([]);
});

test("runner: a pattern or filter that matches nothing is an error", () => {
  expect(() => filesOf(["test/sim/*.test.ts", "test/moved/*.test.ts"])).toThrow("test/moved");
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
  const files = filesOf(["test/sim/broker/**/*.test.ts"]);
  const jobs = selectJobs(suites, ["plain"], files);
  expect(jobs.flatMap((job) => job.files).sort()).toEqual([...files]);
  expect(jobs.length).toBeLessThan(files.length / 4);
  expect(jobs.map(({ target }) => target)).toContain("test/sim/broker/group_memory.system.test.ts");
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
