// Runs the README's quick start in a sandbox that contains only the archive, and compares the
// output with the README, ignoring times.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { copyFileSync, readFileSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { needTool, root } from "../harness/tools/tools.ts";
import { Sandbox, type SandboxProcess } from "../harness/process/sandbox.ts";
import { until } from "../harness/until.ts";

const archive = `pyralog-v${version}-linux-${process.arch}.tar.gz`;
const archiveBytesMax = 60_000_000;
const testMsMax = 300_000;
const folder = scratchDir("transcript");
const readme = readFileSync(join(root, "README.md"), "utf8");
const section = /^## Quick start\n([\s\S]*?)^## /m.exec(readme)?.[1] ?? "";
let sandbox: Sandbox;

interface Step {
  readonly command: string;
  readonly expected: string;
}

/**
 * Parses the console blocks: a line starting with "$ " is a command, and the rest is its output.
 */
function steps(): readonly Step[] {
  const blocks = [...section.matchAll(/```console\n([\s\S]*?)```/g)].map(([, text = ""]) => text);
  return blocks
    .join("")
    .split(/^\$ /m)
    .slice(1)
    .map((text) => {
      const end = text.indexOf("\n");
      return { command: text.slice(0, end), expected: text.slice(end + 1).trimEnd() };
    });
}

/** Masks times and removes JSON log lines. */
function normalize(text: string): string {
  return text
    .replace(/^\{"level".*\n/gm, "")
    .replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, "TIME")
    .replace(/\d\d:\d\d:\d\d\.\d{3}/g, "TIME")
    .replace(/[\d.]+ (ms|s)\b/g, "TIME")
    .replace(/ +$/gm, "")
    .trimEnd();
}

beforeAll(async () => {
  needTool("kcat", "kcat");
  needTool("curl", "curl");
  copyFileSync(join(root, "dist/release", archive), join(folder, archive));
  sandbox = await Sandbox.open(folder);
});

afterAll(() => {
  sandbox?.close();
  removeScratchDir(folder);
});

test("release: only one folder of the sandbox is writable", async () => {
  expect((await sandbox.run("touch here && rm here")).code).toBe(0);
  for (const path of [join(tmpdir(), "there"), "$HOME/there", "/dev/shm/there", "/there"]) {
    expect((await sandbox.run(`touch ${path}`)).text).toContain("Read-only file system");
  }
});

test("release: the archive stays within its size budget", () => {
  expect(statSync(join(root, "dist/release", archive)).size).toBeLessThan(archiveBytesMax);
});

test(
  "release: the README's quick start produces the output it shows",
  async () => {
    const running: SandboxProcess[] = [];
    let cwd = folder;
    for (const { command, expected } of steps()) {
      const directory = /^cd (\S+)$/.exec(command)?.[1];
      if (directory !== undefined) {
        cwd = join(cwd, directory);
        continue;
      }
      const step = sandbox.start(command, cwd);
      // The server and `tail` run until interrupted.
      if (/--config|tail/.test(command)) {
        running.push(step);
        await until(`${command} prints the expected output`, () => {
          if (!step.running) throw new Error(`${command} exited:\n${step.text}`);
          return normalize(step.text) === normalize(expected);
        });
      } else {
        const { code, text } = await step.end();
        expect(normalize(text)).toBe(normalize(expected));
        expect(code).toBe(0);
      }
    }
    expect(running).toHaveLength(2);
    const page = /http:\/\/\S+\/docs/.exec(section)?.[0] ?? "no address of the API page";
    const html = await sandbox.run(`curl --fail --silent --show-error ${page}`);
    expect(html.text).toContain("<title>");
    const links = [...html.text.matchAll(/(?:src|href)="(\/[^"]+)"/g)].map(([, link = ""]) => link);
    expect(links.length).toBeGreaterThan(0);
    for (const link of links) {
      const part = await sandbox.run(`curl --fail -so /dev/null ${new URL(link, page).href}`);
      expect(part).toEqual({ code: 0, text: "" });
    }
    for (const step of running.reverse()) expect((await step.interrupt()).code).toBe(0);
  },
  testMsMax,
);
