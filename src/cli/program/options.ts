// The options and help formatting that commands share.

import { type Command, InvalidArgumentError, Option } from "commander";
import type {
  DisasterRecoveryOptions,
  DisasterRecoveryResult,
} from "../../contracts/operations/disaster_recovery.ts";
import type { ConfigService } from "../config.ts";
import type { Target } from "../connect.ts";
import { type Format, parseFormat } from "../terminal.ts";

/** What the CLI needs from the rest of the executable. Supplied by main.ts. */
export interface CliDependencies {
  readonly version: string;
  /** Runs a node, and exits the process when it stops. */
  serve(options: {
    readonly configFile: string | null;
    readonly set: readonly string[];
  }): Promise<void>;
  configuration(): Promise<ConfigService>;
  readonly recover: (options: DisasterRecoveryOptions) => Promise<DisasterRecoveryResult>;
  /** The command line that runs this program, for spawning child processes. */
  readonly command: readonly string[];
}

interface Global extends Target {
  readonly output?: string;
}

function collect(value: string, before: readonly string[]): readonly string[] {
  return [...before, value];
}

export function repeatable(flags: string, description: string): Option {
  return new Option(flags, description).default([], "none").argParser(collect);
}

/** Commander would keep only the last of several values. */
export function single(flags: string, description: string): Option {
  return new Option(flags, description).argParser((value, previous: string | undefined) => {
    if (previous === undefined) return value;
    throw new InvalidArgumentError("Give this option once. Combine conditions in --where with &&.");
  });
}

export function examples(command: Command, ...lines: readonly string[]): Command {
  return command.addHelpText("before", `Examples:\n${lines.map((line) => `  ${line}\n`).join("")}`);
}

export function globals(command: Command): Global {
  return command.optsWithGlobals<Global>();
}

export function format(command: Command): Format {
  return parseFormat(globals(command).output);
}

export const http = [
  "--http <url>",
  "HTTP address of any node (PYRALOG_HTTP; default: one that the nodes advertise)",
] as const;
export const yes = ["-y, --yes", "skip the confirmation prompt"] as const;
export const positionHelp =
  "earliest, latest, offset:N, last:N, -5m, 2026-01-31 or 2026-01-31T10:00:00Z";

/** The options of `topic config` and `cluster config`. */
export function configOptions(command: Command): Command {
  return command
    .addOption(repeatable("--set <name=value>", "set a config; 7d and 10GiB work too (repeatable)"))
    .addOption(repeatable("--unset <name>", "reset a config to its default (repeatable)"))
    .option("--all", "after a change, show all configs")
    .option("--dry-run", "only validate the change and count the records that it would delete")
    .option("-y, --yes", "do not ask before a change deletes records");
}
