// The base and the default environment of the container image.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { cached, needTool, root, run } from "../harness/tools/tools.ts";

/** Returns an archive with the packages of debian:bookworm-slim, without apt. */
export function needBaseImage(): string {
  return cached("bookworm-essential.tar", (scratch) => {
    const options = ["--variant=essential", "--include=passwd", "bookworm", "base.tar"];
    run([needTool("mmdebstrap", "mmdebstrap"), ...options], scratch);
    return join(scratch, "base.tar");
  });
}

/** NAME=value of the Dockerfile's ENV instruction. */
export function environmentOfImage(): readonly string[] {
  const text = readFileSync(join(root, "release/packaging/Dockerfile"), "utf8");
  const instruction = /^ENV ((?:.*\\\n)*.*)/m.exec(text)?.[1] ?? "";
  return instruction.split(/[\s\\]+/);
}
