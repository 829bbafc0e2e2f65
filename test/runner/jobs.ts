// Turns a selection of tiers, suites and paths into jobs. A job is one process: a command, or the
// tests of one file in one tier. A crash in native code therefore affects only one file.

import { readFileSync } from "node:fs";
import { join, relative, resolve } from "node:path";
import { Glob } from "bun";
import { root, SetupError } from "../../release/build/progress.ts";
import type { Tier } from "../harness/tier.ts";
import type { Suite } from "./suites.ts";

export interface Job {
  readonly suite: Suite;
  readonly tier: Suite["tier"];
  /** The test file, relative to the repository root, or the name of a command suite. */
  readonly target: string;
}

const taggedTiers = ["system", "long"] as const;

/**
 * Returns the matching files, sorted. A pattern that starts with `!` removes files. Throws if a
 * pattern matches none, so a move cannot drop tests.
 */
export function filesOf(patterns: readonly string[]): readonly string[] {
  const files = new Set<string>();
  for (const pattern of patterns) {
    const matches = [...new Glob(pattern.replace(/^!/, "")).scanSync(root)];
    if (matches.length === 0) throw new SetupError(`no test file matches ${pattern}`);
    for (const file of matches)
      if (pattern.startsWith("!")) files.delete(file);
      else files.add(file);
  }
  return [...files].sort();
}

/** The tiers, other than the suite's own, whose tag occurs in the source of `file`. */
function tagsIn(suite: Suite, file: string): readonly Tier[] {
  const source = readFileSync(join(root, file), "utf8");
  return taggedTiers.filter((tier) => tier !== suite.tier && source.includes(`[${tier}]`));
}

/**
 * Returns the `--test-name-pattern` that selects the job's tests, or null for the whole file. A tag
 * is excluded only if another job of the same file includes it, so every test runs in some tier.
 */
export function namePatternOf({ suite, tier, target }: Job): string | null {
  if (tier !== suite.tier) return `\\[${tier}\\]`;
  const tags = tagsIn(suite, target);
  return tags.length === 0 ? null : `^(?!.*\\[(${tags.join("|")})\\])`;
}

function jobsOf(suite: Suite): readonly Job[] {
  if (suite.kind === "command") return [{ suite, tier: suite.tier, target: suite.name }];
  return filesOf(suite.patterns).flatMap((target) =>
    [suite.tier, ...tagsIn(suite, target)].map((tier) => ({ suite, tier, target })),
  );
}

/**
 * Returns the jobs of `tiers` and the setup steps they need, in table order. `filters` are suite
 * names, files or folders; an empty list selects everything. A file that is named explicitly runs in
 * the tier of its suite too. Throws if a filter matches no job.
 */
export function selectJobs(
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
        : job.suite.kind === "files" && job.tier === job.suite.tier && job.target === path,
    );
    if (matches.length === 0) {
      throw new SetupError(`"${filter}" matches no ${tiers.join(" or ")} test; see --list`);
    }
    for (const job of matches) selected.add(job);
  }
  // Iterating a Set also visits what is added meanwhile, which picks up transitive needs.
  for (const { suite } of selected) {
    for (const job of all) if (suite.needs?.includes(job.suite.name)) selected.add(job);
  }
  return all.filter((job) => selected.has(job));
}
