// `bun run soak --minutes N`: runs the jobs of the long tier that passed least recently.

import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";
import { SetupError } from "../../release/build/progress.ts";
import { runMain } from "../../release/build/toolchain.ts";
import { type Job, longJobs, withSetup } from "./jobs.ts";
import { leastRecentFirst, PassRecord } from "./passes.ts";
import { runAndReport } from "./runner.ts";
import { suites, timedJobMinutes } from "./suites.ts";

const usage = `usage: bun run soak --minutes N [--skip SUITE]... [SUITE | FILE | FOLDER]...
  --minutes N   start no job that would end later if it took as long as last time
  --skip SUITE  leave this suite out
  --list        only list the jobs that have not passed on this source, with their last pass`;

function parseOptions() {
  try {
    const { values, positionals } = parseArgs({
      allowPositionals: true,
      options: {
        minutes: { type: "string" },
        skip: { type: "string", multiple: true, default: [] },
        list: { type: "boolean" },
      },
    });
    const minutes = Number(values.minutes);
    if (!values.list && !(minutes > 0)) throw new Error("--minutes must be a number above 0");
    const missing = values.skip.find((name) => suites.every((suite) => suite.name !== name));
    if (missing !== undefined) throw new Error(`--skip names no suite: "${missing}"`);
    return { ...values, minutes, filters: positionals };
  } catch (error) {
    throw new SetupError(
      `${error instanceof Error ? error.message : "invalid arguments"}\n${usage}`,
    );
  }
}

function isTimed({ suite }: Job): boolean {
  return suite.kind === "command" && suite.command.includes("$MINUTES");
}

function withMinutes(job: Job, minutes: number): Job {
  if (job.suite.kind !== "command") return job;
  const command = job.suite.command.replace("$MINUTES", String(minutes));
  return { ...job, suite: { ...job.suite, command } };
}

await runMain(async () => {
  const { minutes, skip, list, filters } = parseOptions();
  const record = new PassRecord();
  const jobs = longJobs(suites, filters).filter(({ suite }) => !skip.includes(suite.name));
  if (list) {
    for (const line of record.describeSkipped(jobs)) console.log(line);
    return 0;
  }
  const passes = record.read();
  const endMs = performance.now() + minutes * 60_000;
  const timed = new Set(jobs.filter(isTimed).map(({ target }) => target));
  const jobMinutes = Math.max(minutes / jobs.length, Math.min(minutes / 2, timedJobMinutes));
  const secondsOf = (target: string) => (timed.has(target) ? 0 : (passes[target]?.seconds ?? 0));
  const select = () =>
    withSetup(
      suites,
      leastRecentFirst(jobs, passes).map((job) => withMinutes(job, jobMinutes)),
    );
  return await runAndReport(select, Math.ceil(Math.min(4, availableParallelism()) / 2), {
    mayStart: ({ target }) => performance.now() + 1000 * secondsOf(target) < endMs,
    onPassed: (job, seconds) => record.save(job, seconds),
    onFailed: (job) => record.saveFailure(job),
    summarize: () => record.summarize(jobs),
  });
});
