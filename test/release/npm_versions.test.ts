// npm 12 blocks install scripts and Git dependencies by default, and Node 26 comes with npm 11. The
// documented commands must work with both, in a home directory without settings or caches.

import { afterAll, describe, expect, setDefaultTimeout, test } from "bun:test";
import { copyFileSync, mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { engines } from "../../package.json" with { type: "json" };
import { output, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { needLatestNpm, root } from "../harness/tools/tools.ts";
import { files } from "../runner/tidy/tree.ts";

setDefaultTimeout(300_000);
const folder = scratchDir("npm-versions");
afterAll(() => removeScratchDir(folder));
const read = (path: string): string => readFileSync(join(root, path), "utf8");

describe.each([
  ["Node's", `${process.env["PATH"]}`],
  ["the latest", `${needLatestNpm()}:${process.env["PATH"]}`],
])("npm: with %s npm", (name, PATH) => {
  /** Runs `npx … bun@VERSION --version` with a new cache, because npx keeps a copy that is broken. */
  async function startBun(npx: string, ...copied: readonly string[]): Promise<string> {
    const cwd = join(folder, `${name}-${copied.length}`);
    mkdirSync(cwd);
    for (const file of copied) copyFileSync(join(root, file), join(cwd, file));
    // The npx that has started the tests exports the clone's settings.
    const env = { PATH, npm_config_cache: join(cwd, "cache") };
    const script = `unset npm_config_allow_scripts npm_config_local_prefix; ${npx} --version`;
    return await output(["sh", "-c", script], { cwd, env, timeoutMs: 300_000 });
  }

  test("the README's command starts Bun in a clone", async () => {
    const [, npx = ""] = /^(npx .*) start$/m.exec(read("README.md")) ?? [];
    expect(await startBun(npx, "package.json", ".npmrc")).toBe(`${engines.bun}\n`);
  });

  test("a guide's command starts Bun outside a clone", async () => {
    const [, npx = ""] = /^(npx .*) run --cwd/m.exec(read("docs/getting_started/testing.md")) ?? [];
    expect(await startBun(npx)).toBe(`${engines.bun}\n`);
  });
});

test("npm: every documented command has the option that npm 12 needs", () => {
  const lines = files.list
    .filter((path) => path.endsWith(".md"))
    .flatMap((path) => read(path).split("\n"));
  const lacking = lines.filter(
    (line) =>
      (/^npx .*bun@.* --cwd /.test(line) && !line.includes("--allow-scripts=bun")) ||
      (/^np[mx] .*git\+URL/.test(line) && !line.includes("--allow-git=")),
  );
  expect(lacking).toEqual([]);
});
