// `bun run soak --minutes N`: runs the jobs of the long tier that passed least recently.

import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";
import { SetupError } from "../../release/build/progress.ts";
import { runMain } from "../../release/build/toolchain.ts";
import { longJobs, withSetup } from "./jobs.ts";
import { leastRecentFirst, PassRecord } from "./passes.ts";
import { runAndReport } from "./runner.ts";
import { suites } from "./suites.ts";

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
  const select = () => withSetup(suites, leastRecentFirst(jobs, passes));
  return await runAndReport(select, Math.ceil(Math.min(4, availableParallelism()) / 2), {
    mayStart: ({ target }) => performance.now() + 1000 * (passes[target]?.seconds ?? 0) < endMs,
    onPassed: (job, seconds) => record.save(job, seconds),
    onFailed: (job) => record.saveFailure(job),
    summarize: () => record.summarize(jobs),
  });
});
