// Installs the linters that linters.txt lists.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { cached, needTool, root, run } from "../harness/tools/tools.ts";

/** Returns the folder for PYTHONPATH. The executables are in its `bin`. */
export function needLinters(): string {
  const list = join(import.meta.dir, "linters.txt");
  return cached(`linters-${Bun.hash(readFileSync(list)).toString(16)}`, (scratch) => {
    const pip = ["-m", "pip", "install", "--quiet", "--no-compile", "--disable-pip-version-check"];
    run([needTool("python3", "python3"), ...pip, "--target", scratch, "-r", list], root);
    return scratch;
  });
}
