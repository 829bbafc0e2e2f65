// Turns a selection of tiers, suites and paths into jobs. A job is one process: a command, or the
// tests of one tier in one file, or in several files of a suite with `sharesProcess`.

import { readFileSync } from "node:fs";
import { join, relative, resolve } from "node:path";
import { Glob } from "bun";
import { root, SetupError } from "../../release/build/progress.ts";
import type { Tier } from "../harness/tier.ts";
import type { Suite } from "./suites.ts";

export interface Job {
  readonly suite: Suite;
  readonly tier: Suite["tier"];
  /** Names the job and its log: a test file, a command suite, or `SUITE-TIER-N` for several files. */
  readonly target: string;
  /** Relative to the repository root. Empty for a command. */
  readonly files: readonly string[];
}

const taggedTiers = ["system", "long"] as const;
/** More files repay the JIT better, but one long job would leave a core idle at the end of a run. */
const sharedFilesMax = 40;
/**
 * Other files' garbage distorts a memory measurement, and a spy on a built-in slows later files. For any
 * other reason, a file says in a comment that it "needs its own process".
 */
const needsOwnProcess =
  /\bBun\.gc\(|\bmemoryUsage\b|\bspyOn\((Map|Number|RegExp|\w+Array)\b|needs its own process/;

function sourceOf(file: string): string {
  return readFileSync(join(root, file), "utf8");
}

/** Returns the matching files, sorted. Throws if a pattern matches none, so a move cannot drop tests. */
export function filesOf(patterns: readonly string[]): readonly string[] {
  const files = patterns.flatMap((pattern) => {
    const matches = [...new Glob(pattern).scanSync(root)];
    if (matches.length === 0) throw new SetupError(`no test file matches ${pattern}`);
    return matches;
  });
  return [...new Set(files)].sort();
}

/** The tier of the tests in `file` that have no tag of their own. */
function tierOfFile(suite: Suite, file: string): Suite["tier"] {
  return taggedTiers.find((tier) => file.endsWith(`.${tier}.test.ts`)) ?? suite.tier;
}

/** The tiers, other than the file's own, whose tag occurs in the source of `file`. */
function tagsIn(suite: Suite, file: string): readonly Tier[] {
  const source = sourceOf(file);
  const own = tierOfFile(suite, file);
  return taggedTiers.filter((tier) => tier !== own && source.includes(`[${tier}]`));
}

/** Whether the job runs only the tests of its file that are tagged for another tier than the file's. */
export function isTagged({ suite, tier, files: [file] }: Job): boolean {
  return file !== undefined && tier !== tierOfFile(suite, file);
}

/** Matches a test that says in its name what it needs of Linux, such as `[Linux: /proc]`. */
export const linuxTag = "\\[Linux: ";

/**
 * Returns the `--test-name-pattern` that selects the job's tests, or null for all tests. A tag
 * is excluded only if another job of the same file includes it, so every test runs in some tier.
 */
export function namePatternOf(job: Job): string | null {
  if (isTagged(job)) return `^(?=.*\\[${job.tier}\\])`;
  const tags = [...new Set(job.files.flatMap((file) => tagsIn(job.suite, file)))];
  return tags.length === 0 ? null : `^(?!.*\\[(${tags.join("|")})\\])`;
}

function jobsOf(suite: Suite): readonly Job[] {
  if (suite.kind === "command") return [{ suite, tier: suite.tier, target: suite.name, files: [] }];
  return filesOf(suite.patterns).flatMap((target) =>
    [tierOfFile(suite, target), ...tagsIn(suite, target)].map((tier) => ({
      suite,
      tier,
      target,
      files: [target],
    })),
  );
}

/** Merges the jobs of one suite and tier that may share a process. The merged jobs come first. */
function shareProcesses(jobs: readonly Job[]): readonly Job[] {
  const shared = jobs.filter(
    (job) =>
      job.suite.sharesProcess && !isTagged(job) && !needsOwnProcess.test(sourceOf(job.target)),
  );
  const [first, second] = shared;
  if (first === undefined || second === undefined) return jobs;
  const count = Math.ceil(shared.length / sharedFilesMax);
  const size = Math.ceil(shared.length / count);
  const merged = Array.from({ length: count }, (_, i) => ({
    ...first,
    target: `${first.suite.name}-${first.tier}-${i + 1}`,
    files: shared.slice(i * size, (i + 1) * size).map(({ target }) => target),
  }));
  return [...merged, ...jobs.filter((job) => !shared.includes(job))];
}

/**
 * Returns the jobs of `tiers` that `filters` select, in table order. `filters` are suite names, files or
 * folders; an empty list selects everything. A file or a system command that is named explicitly runs in
 * its own tier too. Throws if a filter matches no job.
 */
function matchJobs(
  suites: readonly Suite[],
  tiers: readonly string[],
  filters: readonly string[],
): readonly Job[] {
  const all = suites.flatMap(jobsOf);
  const selected = new Set(all.filter(({ tier }) => filters.length === 0 && tiers.includes(tier)));
  for (const filter of filters) {
    const path = relative(root, resolve(root, filter));
    const matches = all.filter((job) =>
      tiers.includes(job.tier)
        ? job.suite.name === filter || `${job.target}/`.startsWith(`${path}/`)
        : (job.suite.kind === "files" || job.tier === "system") &&
          !isTagged(job) &&
          job.target === path,
    );
    if (matches.length === 0) {
      throw new SetupError(`"${filter}" matches no ${tiers.join(" or ")} test; see --list`);
    }
    for (const job of matches) selected.add(job);
  }
  return all.filter((job) => selected.has(job));
}

/** Returns the setup steps that `jobs` need, followed by `jobs`. */
export function withSetup(suites: readonly Suite[], jobs: readonly Job[]): readonly Job[] {
  const needed = new Set(jobs.flatMap(({ suite }) => suite.needs ?? []));
  // A suite needs only earlier ones, so one pass from the end finds the transitive needs.
  for (const { name, needs = [] } of suites.toReversed())
    if (needed.has(name)) for (const need of needs) needed.add(need);
  return [...suites.filter(({ name }) => needed.has(name)).flatMap(jobsOf), ...jobs];
}

/** Returns the jobs that `matchJobs` selects, merged where they can share a process, with their setup. */
export function selectJobs(
  suites: readonly Suite[],
  tiers: readonly string[],
  filters: readonly string[],
): readonly Job[] {
  const matches = matchJobs(suites, tiers, filters);
  const groups = Map.groupBy(matches, ({ suite, tier }) => `${suite.name} ${tier}`);
  return withSetup(suites, [...groups.values()].flatMap(shareProcesses));
}

/** Returns the jobs of the long tier without their setup. None is merged, so each keeps its target. */
export function longJobs(
  suites: readonly Suite[],
  filters: readonly string[] = [],
): readonly Job[] {
  return matchJobs(suites, ["long"], filters).filter(({ tier }) => tier === "long");
}
