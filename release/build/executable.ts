// Bundles and compiles the executable, for this machine or for a release target.

import { mkdirSync, renameSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { hostTarget, programName } from "../archive/targets.ts";
import { copyWithoutUploads } from "./crash_reports.ts";
import { runStep } from "./progress.ts";
import { removeIntelSignature } from "./signature.ts";

/** Each Worker needs its own entry point. */
const entries = [
  "src/main.ts",
  "src/server/workers/batch.ts",
  "src/server/workers/chunk.ts",
  "src/server/workers/control.ts",
  "src/server/workers/monitor.ts",
  "src/api/workers/record.ts",
  "src/server/workers/remote.ts",
  "src/api/workers/schema.ts",
];

/**
 * - Autoloading is off, or the executable would run code from a bunfig.toml or .env in its working
 *   directory.
 * - `__dirname` and `__filename` are blanked because packages embed them, which would make builds
 *   depend on the checkout path.
 * - `--bytecode` covers nested functions too, which trades archive size for startup time: the first
 *   record was acknowledged after 140 ms instead of 167 ms, and the download grew by 7%.
 * - `--splitting` keeps `pyralog version` from loading the server.
 * - Chunks go in the workers' folder because the server resolves worker files relative to itself.
 */
const flags = [
  ...["--compile", "--minify", "--bytecode", "--format=esm", "--splitting"],
  ...["--no-compile-autoload-bunfig", "--no-compile-autoload-dotenv"],
  ...["--define", '__dirname=""', "--define", '__filename=""'],
  ...["--root=./src", "--chunk-naming=server/workers/[name]-[hash].[ext]"],
];

export interface CrossTarget {
  /** Name of a target in targets.ts. */
  readonly target: string;
  /** Path of the Bun runtime for that target. */
  readonly runtime: string;
  /** Where the bundler writes its list of inputs. */
  readonly metafile: string;
}

/** Returns the runtime to embed, or null for `bun` itself. */
function runtimeOf(bun: string, cross: CrossTarget | null, scratch: string): string | null {
  if ((cross?.target ?? process.platform).startsWith("linux")) return cross?.runtime ?? null;
  const copy = join(scratch, "runtime");
  copyWithoutUploads(cross?.runtime ?? bun, copy);
  return copy;
}

/** Writes the executable to `output`. Without `cross`, targets this machine. */
export async function compile(
  bun: string,
  output: string,
  cross: CrossTarget | null = null,
): Promise<void> {
  // Bun embeds the file name, so the temporary file already has the final name.
  const scratch = join(dirname(output), `.build-${process.pid}`);
  const temporary = join(scratch, programName(cross?.target ?? ""));
  const targetFlags =
    cross === null
      ? []
      : [
          `--target=bun-${cross.target}`,
          `--conditions=pyralog-${cross.target}`,
          `--metafile=${cross.metafile}`,
        ];
  // `--trim` removes the parts of Bun that Pyralog never calls, which are a third of the file. It is
  // experimental, so only the target on which the tests run the executable gets it.
  const trim = (cross?.target ?? hostTarget()?.name) === "linux-x64" ? ["--trim"] : [];
  mkdirSync(scratch, { recursive: true });
  try {
    const runtime = runtimeOf(bun, cross, scratch);
    const command = [
      bun,
      "build",
      ...flags,
      ...trim,
      ...targetFlags,
      ...(runtime === null ? [] : [`--compile-executable-path=${runtime}`]),
      ...entries,
      "--outfile",
      temporary,
    ];
    await runStep(command, `building the executable${cross ? ` for ${cross.target}` : ""}`);
    if ((cross?.target ?? hostTarget()?.name) === "darwin-x64") removeIntelSignature(temporary);
    renameSync(temporary, output);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}
