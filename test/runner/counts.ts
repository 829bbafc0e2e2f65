// Counts the passed and failed tests of a job. A process that exits abnormally, or without a report,
// counts as at least one failure.

import type { RunResult } from "../../release/build/progress.ts";

export interface Counts {
  readonly passed: number;
  readonly failed: number;
  /** The reason for a failure that no test accounts for. */
  readonly note?: string;
}

function abnormalExit({ timedOut, signal, exitCode }: RunResult): string | null {
  if (timedOut) return "timed out";
  if (signal !== null) return `killed by ${signal}`;
  return exitCode === 0 ? null : `exited with code ${exitCode}`;
}

function withExit(counts: Counts | null, result: RunResult): Counts {
  const note = abnormalExit(result);
  if (counts === null) return { passed: 0, failed: 1, note: note ?? "reported no tests" };
  return note === null || counts.failed > 0 ? counts : { ...counts, failed: 1, note };
}

/** A command counts as one test. */
export function commandCounts(result: RunResult): Counts {
  return withExit({ passed: result.exitCode === 0 ? 1 : 0, failed: 0 }, result);
}

/** `report` is the JUnit XML of `bun test`, or null if it wrote none. */
export function junitCounts(report: string | null, result: RunResult): Counts {
  if (report === null) return withExit(null, result);
  const { attributes } = Bun.XML.parse(report, { compact: false });
  const [tests = 0, failed = 0, otherTiers = 0] = ["tests", "failures", "skipped"].map((name) =>
    Number(attributes[name]),
  );
  return withExit(tests > 0 ? { passed: tests - failed - otherTiers, failed } : null, result);
}

/** Returns `FILE: NAME` for each test in a JUnit report whose full name matches `pattern`. */
export function junitNames(report: string, pattern: RegExp): readonly string[] {
  const namesIn = ({ name, attributes, children }: Bun.XML.Node): string[] => {
    if (name !== "testcase")
      return children.flatMap((child) =>
        typeof child === "object" && "name" in child ? namesIn(child) : [],
      );
    const fullName = `${attributes["classname"]} ${attributes["name"]}`.trim();
    return pattern.test(fullName) ? [`${attributes["file"]}: ${fullName}`] : [];
  };
  return namesIn(Bun.XML.parse(report, { compact: false }));
}

/** `zig test` has no structured reporter, so this reads its summary line. */
export function zigCounts(result: RunResult): Counts {
  const summary = /^All (\d+) tests passed|^(\d+) passed; \d+ skipped; (\d+) failed/m.exec(
    result.text,
  );
  if (summary === null) return withExit(null, result);
  const [, all, passed = all, failed = 0] = summary;
  return withExit({ passed: Number(passed), failed: Number(failed) }, result);
}
