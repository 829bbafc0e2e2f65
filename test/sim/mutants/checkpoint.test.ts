import { afterAll, expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { Checkpoint } from "./checkpoint.ts";

const folder = scratchDir("checkpoint");
afterAll(() => removeScratchDir(folder));

test("checkpoint: results belong to one version of the source", () => {
  const open = (source: string) => {
    writeFileSync(join(folder, "a.ts"), source);
    return new Checkpoint("test", ["*.ts"], folder);
  };
  // A hook's GIT_DIR would redirect this to the project's repository.
  Bun.spawnSync(["git", "init", folder], { env: { PATH: process.env["PATH"] } });
  const first = open("first");
  first.save("before", 1);
  const second = open("second");
  first.save("during the change", 1);
  expect([second.read(), open("first").read()]).toEqual([{}, { before: 1 }]);
});
