// Searches for a seed that exposes a planted bug. The search runs this file in a child process, so
// that the parent keeps the unmodified code.

import { join } from "node:path";
import { commandOf, simulators } from "../simulators.ts";
import { bugNamed, type CatalogEntry } from "./catalog.ts";
import { root } from "./plant.ts";

interface Finding {
  readonly seed: number;
  readonly violation: string;
}

/** The seeds to try after the recorded one, and the CPU time after which no further one starts. */
interface Bounds {
  readonly from: number;
  readonly to: number;
  readonly cpuMs: number;
}

export class BugNotFound extends Error {
  /** Where a later search can continue. */
  readonly nextSeed: number;

  constructor({ name, violation }: CatalogEntry, nextSeed: number, details: string) {
    super(
      `no seed below ${nextSeed} fails with ${violation}; search on with "bun run sim --bug ${name} --record", or change the bug's overrides\n${details}`.trim(),
    );
    this.nextSeed = nextSeed;
  }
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
export async function findBug(bug: CatalogEntry, bounds: Partial<Bounds> = {}): Promise<Finding> {
  const { exitCode, stdout, stderr } = await runWithBug(bug.name, [
    import.meta.path,
    JSON.stringify({ from: 1, to: bug.seedsMax, cpuMs: searchTimeoutMs / 6, ...bounds }),
  ]);
  if (exitCode !== 0) throw new Error(stderr.trim());
  const finding: Finding | number = JSON.parse(stdout);
  if (typeof finding === "number") throw new BugNotFound(bug, finding, stderr);
  const simulate = await simulators[bug.simulator]();
  const run = JSON.stringify([bug.simulator, finding.seed, bug.overrides]);
  try {
    if (!passedRuns.has(run)) simulate(finding.seed, bug.overrides);
    passedRuns.add(run);
  } catch (error) {
    const command = commandOf(bug.simulator, finding.seed, bug.overrides);
    throw new Error(`"${command}" also fails without the bug: ${String(error)}`);
  }
  return finding;
}

/** Returns the first seed that it has not tried if it finds nothing. */
async function search(bug: CatalogEntry, { from, to, cpuMs }: Bounds): Promise<Finding | number> {
  const simulate = await simulators[bug.simulator]();
  let unexpectedLeft = 10;
  for (let attempt = from - 1; ; attempt += 1) {
    const isOver = attempt > to || unexpectedLeft === 0 || process.cpuUsage().user > cpuMs * 1000;
    if (attempt >= from && isOver) return attempt;
    if (attempt >= from && attempt === bug.seed) continue;
    const seed = attempt < from ? bug.seed : attempt;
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
}

if (import.meta.main) {
  const bug = bugNamed(process.env["PLANTED_BUG"]);
  console.log(JSON.stringify(await search(bug, JSON.parse(process.argv[2] ?? ""))));
}
