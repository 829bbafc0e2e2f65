// The default environment of the container image.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../harness/tools/tools.ts";

/** NAME=value of the Dockerfile's ENV instruction. */
export function environmentOfImage(): readonly string[] {
  const text = readFileSync(join(root, "release/packaging/Dockerfile"), "utf8");
  const instruction = /^ENV ((?:.*\\\n)*.*)/m.exec(text)?.[1] ?? "";
  return instruction.split(/[\s\\]+/);
}
