// `bun run test:release`: the jobs of the long tier that every release must pass, beside `.ci/run`.

import { runMain } from "../../release/build/toolchain.ts";
import { longJobs, withSetup } from "./jobs.ts";
import { PassRecord } from "./passes.ts";
import { releaseBudgets } from "./release_budgets.ts";
import { runAndReport } from "./runner.ts";
import { suites } from "./suites.ts";

await runMain(async () => {
  const budgets = new Map(releaseBudgets.flatMap((core) => Object.entries(core)));
  const all = longJobs(suites);
  const record = new PassRecord();
  const overruns: string[] = [];
  const select = () =>
    withSetup(
      suites,
      all.filter(({ target }) => budgets.has(target)),
    );
  // A width of 1 runs one CPU-bound job and one other job at a time.
  return await runAndReport(select, 1, {
    onPassed(job, seconds) {
      record.save(job, seconds);
      const budget = budgets.get(job.target) ?? Infinity;
      if (seconds > budget)
        overruns.push(`${job.target} took ${seconds.toFixed(0)} s, and its budget is ${budget} s`);
    },
    onFailed: (job) => record.saveFailure(job),
    summarize: () => [...overruns, ...record.summarize(all)],
  });
});
