// The committed record of when each job of the long tier last passed. The soak takes its order from it,
// and a release says with it what it has skipped.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { root, SetupError } from "../../release/build/progress.ts";
import type { Job } from "./jobs.ts";

export interface Pass {
  readonly commit: string;
  /** When the job ended, in RFC 3339 and UTC. */
  readonly at: string;
  readonly seconds: number;
  /** The job has failed since, for example with other seeds, so this pass no longer counts. */
  readonly hasFailed?: true;
}

/** By the job's target. */
export type Passes = Readonly<Record<string, Pass>>;

const file = "test/runner/passes.json";
/** Git's pathspecs for everything that can change a job's result. */
const source = [".", `:!${file}`, ":!*.md"];

/** Returns the jobs that have never passed or have failed since, and then the others, oldest pass first. */
export function leastRecentFirst(jobs: readonly Job[], passes: Passes): readonly Job[] {
  const timeOf = ({ target }: Job): string =>
    passes[target]?.hasFailed ? "" : (passes[target]?.at ?? "");
  return jobs.toSorted((a, b) => timeOf(a).localeCompare(timeOf(b)));
}

export class PassRecord {
  readonly #folder: string;
  /** The commit under test, or null if the source has uncommitted changes. */
  readonly #commit: string | null;

  /** `folder` is a Git checkout. */
  constructor(folder = root) {
    this.#folder = folder;
    const head = this.#git("rev-parse", "--short=12", "HEAD");
    if (!head.success)
      throw new SetupError(`this command needs a Git checkout: ${head.stderr.toString()}`);
    const commit = head.stdout.toString().trim();
    this.#commit = this.#hasSourceOf(commit) ? commit : null;
  }

  read(): Passes {
    return JSON.parse(readFileSync(join(this.#folder, file), "utf8"));
  }

  /** Records nothing unless the job ran on a commit's source, from start to end. */
  save({ target, tier }: Job, seconds: number): void {
    const commit = this.#testedCommit();
    if (tier !== "long" || commit === null) return;
    const at = new Date().toISOString().replace(/\.\d+/, "");
    this.#write(target, { commit, at, seconds: Math.ceil(seconds) });
  }

  /** Withdraws the job's last pass, under the same condition as `save`. */
  saveFailure({ target }: Job): void {
    const pass = this.read()[target];
    if (pass !== undefined && this.#testedCommit() !== null)
      this.#write(target, { ...pass, hasFailed: true });
  }

  /** Returns a line for each job that has not passed on the present source, oldest pass first. */
  describeSkipped(jobs: readonly Job[]): readonly string[] {
    const passes = this.read();
    const commits = new Set(Object.values(passes).map(({ commit }) => commit));
    const current = new Set(commits.values().filter((commit) => this.#hasSourceOf(commit)));
    return leastRecentFirst(jobs, passes).flatMap(({ target }) => {
      const pass = passes[target];
      if (pass === undefined) return [`${"never".padEnd(23)}  ${target}`];
      const line = `${pass.at.slice(0, 10)} ${pass.commit}  ${target}`;
      if (pass.hasFailed) return [`${line} (has failed since)`];
      return current.has(pass.commit) ? [] : [line];
    });
  }

  summarize(jobs: readonly Job[]): readonly string[] {
    return [
      this.#commit === null
        ? `nothing was recorded in ${file}, because the source has uncommitted changes`
        : `commit ${file}, which records the jobs that passed`,
      `${this.describeSkipped(jobs).length} of ${jobs.length} long jobs have not passed on this source; "bun run soak --list" names them`,
    ];
  }

  #write(target: string, pass: Pass): void {
    const passes = { ...this.read(), [target]: pass };
    const sorted = Object.entries(passes).sort(([a], [b]) => (a < b ? -1 : 1));
    const text = JSON.stringify(Object.fromEntries(sorted), null, 2);
    writeFileSync(join(this.#folder, file), `${text}\n`);
  }

  /** Returns null if the source has had uncommitted changes at the start, or has changed since. */
  #testedCommit(): string | null {
    return this.#commit !== null && this.#hasSourceOf(this.#commit) ? this.#commit : null;
  }

  #hasSourceOf(commit: string): boolean {
    const untracked = this.#git("ls-files", "--others", "--exclude-standard", "--", ...source);
    return (
      untracked.stdout.length === 0 && this.#git("diff", "--quiet", commit, "--", ...source).success
    );
  }

  #git(...args: readonly string[]) {
    // A hook's GIT_DIR would select another repository.
    return Bun.spawnSync(["git", ...args], {
      cwd: this.#folder,
      env: { ...process.env, GIT_DIR: undefined, GIT_INDEX_FILE: undefined },
    });
  }
}
