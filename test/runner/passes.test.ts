import { afterAll, expect, test } from "bun:test";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { longJobs } from "./jobs.ts";
import { leastRecentFirst, PassRecord } from "./passes.ts";
import { suites } from "./suites.ts";

const folder = scratchDir("passes");
afterAll(() => removeScratchDir(folder));
const jobs = longJobs(suites, ["seeds", "abi", "counts"]);

function git(...args: readonly string[]): string {
  const command = ["git", "-c", "user.name=test", "-c", "user.email=test@localhost", ...args];
  // A hook's GIT_DIR would redirect this to the project's repository.
  const env = { PATH: process.env["PATH"] };
  return Bun.spawnSync(command, { cwd: folder, env }).stdout.toString().trim();
}

test("passes: the soak starts with the jobs that never passed, and then takes the oldest", () => {
  const passAt = (at: string) => ({ commit: "a", at, seconds: 1 });
  const passes = { seeds: passAt("2027-02-01T00:00:00Z"), abi: passAt("2027-01-31T00:00:00Z") };
  const order = leastRecentFirst(jobs, passes).map(({ target }) => target);
  expect(order).toEqual(["counts", "abi", "seeds"]);
});

test("passes: a pass belongs to a commit's source, which prose does not change, until the job fails", async () => {
  const write = (file: string, text: string) => Bun.write(join(folder, file), text);
  await write("test/runner/passes.json", "{}");
  await write("a.ts", "first");
  git("init");
  git("add", ".");
  git("commit", "-m", "first");
  const commit = git("rev-parse", "--short=12", "HEAD");
  const [seeds, ...others] = jobs;
  if (seeds === undefined) throw new Error("the long tier has no job");
  const record = new PassRecord(folder);
  record.save(seeds, 1.5);
  expect(record.read()).toMatchObject({ seeds: { commit, seconds: 2 } });

  await write("README.md", "prose");
  expect(record.describeSkipped(jobs).join()).toMatch(/^never +abi,never +counts$/);

  // A job with new seeds can fail on the source on which it has passed.
  record.saveFailure(seeds);
  expect(record.describeSkipped(jobs).at(0)).toEndWith(`${commit}  seeds (has failed since)`);
  record.save(seeds, 1.5);
  expect(record.describeSkipped(jobs)).toHaveLength(2);

  await write("a.ts", "second");
  record.saveFailure(seeds);
  for (const job of others) {
    record.save(job, 1);
    new PassRecord(folder).save(job, 1);
  }
  expect(Object.keys(record.read())).toEqual(["seeds"]);
  expect(record.describeSkipped(jobs).at(-1)).toEndWith(`${commit}  seeds`);
});
