// How the executable is bundled and compiled, for this machine and for any target of a release.

import { mkdirSync, renameSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { checked } from "./progress.ts";

/** Every file that a Worker starts is an entry point of its own. */
const entries = ["src/main.ts", "src/server/workers/batch.ts", "src/server/workers/control.ts"];

/**
 * Without the two flags the executable would run code from a bunfig.toml or .env of the directory it
 * is started in. The names of folders are defined away, because packages bake them in and builds in
 * two folders would differ. `--splitting` keeps the server out of `pyralog version`. The pieces lie
 * in the folder of the Worker's file, because the server names that file relative to itself.
 */
const flags = [
  ...["--compile", "--minify", "--bytecode", "--format=esm", "--splitting"],
  ...["--no-compile-autoload-bunfig", "--no-compile-autoload-dotenv"],
  ...["--define", '__dirname=""', "--define", '__filename=""'],
  ...["--root=./src", "--chunk-naming=server/workers/[name]-[hash].[ext]"],
];

export interface Foreign {
  /** Name of a target in targets.ts. */
  readonly target: string;
  /** Bun's executable for it. */
  readonly runtime: string;
  /** Where the bundler writes what it has put in. */
  readonly metafile: string;
}

/** Writes the executable to `output`; for this machine where no other is named. */
export async function compile(
  bun: string,
  output: string,
  foreign: Foreign | null = null,
): Promise<void> {
  // The base name is baked in, so it is the final one from the start.
  const scratch = join(dirname(output), `.build-${process.pid}`);
  const fresh = join(scratch, "pyralog");
  const choice =
    foreign === null
      ? []
      : [
          `--target=bun-${foreign.target}`,
          `--conditions=pyralog-${foreign.target}`,
          `--compile-executable-path=${foreign.runtime}`,
          `--metafile=${foreign.metafile}`,
        ];
  mkdirSync(scratch, { recursive: true });
  try {
    const command = [bun, "build", ...flags, ...choice, ...entries, "--outfile", fresh];
    await checked(command, `building the executable${foreign ? ` for ${foreign.target}` : ""}`);
    renameSync(fresh, output);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}
