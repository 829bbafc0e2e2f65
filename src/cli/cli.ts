// Entry point of the CLI. `version` is handled here so that it does not load the argument parser.

import { timeZoneRulesVersion } from "../contracts/operations/time_zones.ts";
import type { CliDependencies } from "./program/options.ts";

export type { CliDependencies } from "./program/options.ts";

const versionWords = new Set(["version", "--version", "-v"]);

/** Runs a command and returns its exit code. */
export async function run(argv: readonly string[], dependencies: CliDependencies): Promise<number> {
  if (versionWords.has(argv[0] ?? "")) {
    // console.log, because initializing process.stdout would take longer than the whole command.
    console.log(`pyralog ${dependencies.version}`);
    if (argv[0] === "version") console.log(`time zone rules ${timeZoneRulesVersion}`);
    return 0;
  }
  const { parse } = await import("./parse.ts");
  return parse(argv, dependencies);
}
