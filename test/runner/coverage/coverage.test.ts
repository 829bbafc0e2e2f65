import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runInNewContext } from "node:vm";
import { declareHits, recordBrowserHits } from "./hits.ts";
import { instrument } from "./instrument.ts";
import { findViolations, formatLcov, type Line, linesOf } from "./report.ts";

const folder = mkdtempSync(join(tmpdir(), "pyralog-coverage-test-"));
afterAll(() => rmSync(folder, { recursive: true }));

function writeProgram(name: string, source: string, mainPattern: RegExp | null = null) {
  const path = join(folder, name);
  const hitFile = `${path}.hits`;
  const { code, probes } = instrument(path, source);
  writeFileSync(hitFile, new Uint8Array(probes.length));
  writeFileSync(path, declareHits(hitFile, mainPattern) + code);
  const lines = () => linesOf(probes, readFileSync(hitFile));
  return {
    path,
    lines,
    states: () => lines().map(({ state }) => state),
    run: (...args: string[]) => Bun.spawnSync([process.execPath, path, ...args]),
  };
}

test("coverage: a line is covered only if everything that starts on it ran", () => {
  const source = `type Label = "é😀";
    export function label(n: number): string {
      if (n < 0) return "negative"; // uncovered
      if (n > 9) throw new AssertionError("too large"); // assertion
      for (const i of [0, 1]) if (i === 0) continue; else n += i; // covered
      switch (n) { // covered
        case 2:
          return n > 1 // covered
            ? "two" // covered
            : "one"; // uncovered
        default:
          return assertNever(n); // assertion
      }
    }
    const unused = () => () => ({}); // uncovered
    console.log([1].map((n) => ({ text: label(n) }))[0].text); // covered`;
  const program = writeProgram("lines.ts", source);
  expect(program.run().stdout.toString()).toBe("two\n");
  expect<unknown>(program.lines()).toEqual(
    source.split("\n").flatMap((text, index) => {
      const [, state] = text.split("// ");
      return state === undefined ? [] : [{ number: index + 1, state }];
    }),
  );
});

test("coverage: hits add up across processes, and a Worker's survive SIGKILL", () => {
  const program = writeProgram(
    "killed.ts",
    `if (!Bun.isMainThread) process.kill(process.pid, "SIGKILL");
    else if (Bun.argv[2] === "worker") new Worker(import.meta.url);
    else console.log();`,
  );
  expect(program.run("worker").signalCode).toBe("SIGKILL");
  expect(program.states()).toEqual(["covered", "covered", "uncovered"]);
  program.run();
  expect(program.states()).toEqual(["covered", "covered", "covered"]);
});

test.each([
  ["unit.ts", "covered"],
  ["server.ts", "uncovered"],
] as const)("coverage: only matching entry points record hits (%s)", (name, state) => {
  const program = writeProgram(name, "console.log();", /unit\.ts$/);
  expect(program.run().exitCode).toBe(0);
  expect(program.states()).toEqual([state]);
});

test("coverage: without Bun, hits arrive as console messages", async () => {
  const program = writeProgram("page.js", "let a = 0;\nif (a) a = 2;\na = 1;");
  const { promise, resolve } = Promise.withResolvers<string>();
  runInNewContext(readFileSync(program.path, "utf8"), {
    queueMicrotask,
    console: { debug: resolve },
  });
  recordBrowserHits(await promise);
  expect(program.states()).toEqual(["covered", "uncovered", "covered"]);
});

function fileOf(path: string, coveredCount: number, last: Line["state"]) {
  const states = [...Array<Line["state"]>(coveredCount).fill("covered"), last];
  return { path, lines: states.map((state, index) => ({ number: index + 1, state })) };
}

test("coverage: a module needs 80%, and a strict one may miss only assertions", () => {
  const files = [
    fileOf("src/cli/a.ts", 8, "uncovered"),
    fileOf("src/cli/schema/b.ts", 0, "uncovered"),
    fileOf("src/api/rpc/a.ts", 3, "assertion"),
    fileOf("src/core/raft/a.ts", 99, "assertion"),
    fileOf("src/core/coordinator/group/a.ts", 99, "uncovered"),
  ];
  expect(findViolations(files)).toEqual([
    "src/api/rpc: 75% is below 80%",
    "src/core/coordinator/group/a.ts: no test covers 100",
  ]);
});

test("coverage: lcov reports an assertion that never ran as uncovered", () => {
  expect(formatLcov([fileOf("src/a.ts", 1, "assertion")])).toBe(
    "SF:src/a.ts\nDA:1,1\nDA:2,0\nLF:2\nLH:1\nend_of_record\n",
  );
});
