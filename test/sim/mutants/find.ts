// Searches for a seed that exposes a planted bug. The search runs this file in a child process, so
// that the parent keeps the unmodified code.

import { join } from "node:path";
import { simulators } from "../simulators.ts";
import { bugNamed, type CatalogEntry } from "./catalog.ts";
import { root } from "./plant.ts";

interface Finding {
  readonly seed: number;
  readonly violation: string;
}

export const searchTimeoutMs = 3_600_000;

/** Runs that are known to pass without a bug. Many bugs share a seed. */
const passedRuns = new Set<string>();

/** Runs a Bun script, or `test` and its arguments, with the named bug planted. */
export async function runWithBug(
  name: string,
  command: readonly string[],
): Promise<{ exitCode: number; stdout: string; stderr: string }> {
  const preload = join(import.meta.dir, "preload.ts");
  const args = command.toSpliced(command[0] === "test" ? 1 : 0, 0, "--preload", preload);
  const child = Bun.spawn([process.execPath, ...args], {
    cwd: root,
    // The top JIT tier costs more CPU than it saves in a short run.
    env: { ...process.env, PLANTED_BUG: name, BUN_JSC_useFTLJIT: "0" },
    stderr: "pipe",
    timeout: searchTimeoutMs,
  });
  const [stdout, stderr] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
  ]);
  return { exitCode: await child.exited, stdout, stderr };
}

/** Returns a seed that fails with the bug and passes without it. Throws if there is none. */
export async function findBug(bug: CatalogEntry, seedsMax = bug.seedsMax): Promise<Finding> {
  const { exitCode, stdout, stderr } = await runWithBug(bug.name, [
    import.meta.path,
    `${seedsMax}`,
  ]);
  if (exitCode !== 0) throw new Error(stderr.trim());
  const finding: Finding = JSON.parse(stdout);
  const simulate = await simulators[bug.simulator]();
  const run = JSON.stringify([bug.simulator, finding.seed, bug.overrides]);
  try {
    if (!passedRuns.has(run)) simulate(finding.seed, bug.overrides);
    passedRuns.add(run);
  } catch (error) {
    throw new Error(`seed ${finding.seed} also fails without the bug: ${String(error)}`);
  }
  return finding;
}

async function search(bug: CatalogEntry, seedsMax: number): Promise<Finding | null> {
  const simulate = await simulators[bug.simulator]();
  let unexpectedLeft = 10;
  for (let attempt = 0; attempt <= seedsMax && unexpectedLeft > 0; attempt += 1) {
    const seed = attempt === 0 ? bug.seed : attempt;
    try {
      simulate(seed, bug.overrides);
    } catch (error) {
      const violation = String(error);
      // A replacement that uses an outdated name must not count as a finding.
      const isBrokenEdit = error instanceof ReferenceError || error instanceof TypeError;
      if (!isBrokenEdit && bug.violation.test(violation)) return { seed, violation };
      console.error(`seed ${seed} failed differently: ${violation.slice(0, 160)}`);
      unexpectedLeft -= 1;
    }
  }
  return null;
}

if (import.meta.main) {
  const bug = bugNamed(process.env["PLANTED_BUG"]);
  const finding = await search(bug, Number(process.argv[2]));
  if (finding === null) {
    console.error(`no seed failed with ${bug.violation}`);
    process.exitCode = 1;
  } else console.log(JSON.stringify(finding));
}
