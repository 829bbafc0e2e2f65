// Turns hits into line coverage, and checks it against the project's two rules.
//
// A line is covered only if every probe on it ran. Most error paths have the form
// `if (failed) return error;`, which ordinary line coverage would count after any success.

import type { Probe } from "./instrument.ts";

const percentMin = 80;
/** A third of its lines run only in the suites `macos` and `windows`, which have no probes. */
const exemptModule = "src/platform";

/** In these modules, every line must be covered or be an assertion. */
export function isStrict(path: string): boolean {
  return /^src\/core\/(raft|replication|coordinator|queue|delays|partition\/(producers|retention|keys|cluster_clock))[/.]/.test(
    path,
  );
}

export interface Line {
  readonly number: number;
  /** `assertion` is an uncovered line on which only assertions did not run. */
  readonly state: "covered" | "assertion" | "uncovered";
}

export interface FileCoverage {
  /** Relative to the repository root. */
  readonly path: string;
  readonly lines: readonly Line[];
}

/** A line is covered only if all of its probes ran, so `if (failed) return;` needs a failure. */
export function linesOf(probes: readonly Probe[], hits: Uint8Array): readonly Line[] {
  const missed = new Set(probes.filter((_, index) => hits[index] !== 1));
  return [...Map.groupBy(probes, ({ line }) => line)]
    .sort(([a], [b]) => a - b)
    .map(([number, onLine]) => {
      const misses = onLine.filter((probe) => missed.has(probe));
      if (misses.length === 0) return { number, state: "covered" };
      return {
        number,
        state: misses.every((miss) => miss.isAssertion) ? "assertion" : "uncovered",
      };
    });
}

/** The folders that only group modules. */
const groups = /^src\/(core\/|api\/|server\/((access|background|listeners)\/)?)?/;

/** Each folder of a group is a module, as are the files directly in the group. */
function moduleOf({ path }: FileCoverage): string {
  const depth = (groups.exec(path)?.[0] ?? "").split("/").length;
  return path.split("/").slice(0, -1).slice(0, depth).join("/");
}

function countLines(files: readonly FileCoverage[]) {
  const lines = files.flatMap((file) => file.lines);
  const covered = lines.filter(({ state }) => state === "covered").length;
  // Rounding down keeps 79.96% from passing.
  const percent = lines.length === 0 ? 100 : Math.floor((1000 * covered) / lines.length) / 10;
  return { covered, total: lines.length, percent };
}

export function formatTable(files: readonly FileCoverage[]): string {
  const modules = [...Map.groupBy(files, moduleOf)].sort(([a], [b]) => a.localeCompare(b));
  const rows = [...modules, ["total", files] as const].map(([name, members]) => {
    const { covered, total, percent } = countLines(members);
    return [name, `${covered}`, `${total}`, `${percent.toFixed(1)}%`];
  });
  return [["module", "covered", "lines", ""], ...rows]
    .map((row) => row.map((cell, index) => (index === 0 ? cell.padEnd(26) : cell.padStart(8))))
    .map((row) => row.join("").trimEnd())
    .join("\n");
}

export function uncoveredLines({ lines }: FileCoverage): readonly number[] {
  return lines.filter(({ state }) => state === "uncovered").map(({ number }) => number);
}

/** Returns one message for each module below the minimum and each strict file with a gap. */
export function findViolations(files: readonly FileCoverage[]): readonly string[] {
  const violations: string[] = [];
  for (const [name, members] of Map.groupBy(files, moduleOf)) {
    const { percent } = countLines(members);
    if (percent < percentMin && name !== exemptModule)
      violations.push(`${name}: ${percent}% is below ${percentMin}%`);
  }
  for (const file of files.filter(({ path }) => isStrict(path))) {
    const numbers = uncoveredLines(file);
    if (numbers.length > 0) violations.push(`${file.path}: no test covers ${numbers.join(", ")}`);
  }
  return violations;
}

/** The tracefile format of geninfo(1). Execution counts are 0 or 1. */
export function formatLcov(files: readonly FileCoverage[]): string {
  const records = files.flatMap((file) => {
    const { covered, total } = countLines([file]);
    const lines = file.lines.map(({ number, state }) => `DA:${number},${+(state === "covered")}`);
    return [`SF:${file.path}`, ...lines, `LF:${total}`, `LH:${covered}`, "end_of_record"];
  });
  return `${records.join("\n")}\n`;
}
