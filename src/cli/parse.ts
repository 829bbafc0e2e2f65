// Parses the arguments, runs the command, and turns a failure into a message and an exit code.

import { isatty } from "node:tty";
import { type Command, CommanderError } from "commander";
import { nearest } from "../text/suggestion.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { commandFor, optionHints } from "./kafka_habits.ts";
import type { CliDependencies } from "./program/options.ts";
import { createServeProgram, createProgram } from "./program/program.ts";
import { printMessage } from "./terminal.ts";

/** Used when the output is not a terminal. */
const helpWidth = 100;
/** The options of a command that also apply to its subcommands. Global options always do. */
const inheritedOptions = new Set(["--http", "--dir"]);

export async function parse(
  argv: readonly string[],
  dependencies: CliDependencies,
): Promise<number> {
  const program = startsNode(argv) ? createServeProgram(dependencies) : createProgram(dependencies);
  configureErrors(program, argv);
  program.hook("preAction", (_, command) => rejectIgnoredOptions(command));
  try {
    if (argv[0] === "complete") {
      const { complete } = await import("./completion.ts");
      await complete(program, argv.slice(argv[1] === "--" ? 2 : 1));
      return CommandExit.ok;
    }
    const [first, second] = argv;
    requireKnownCommand(program, first);
    // Commander would report a misspelled subcommand as an excess argument of its parent.
    const parent = program.commands.find((each) => each.name() === first);
    if (parent !== undefined && parent.commands.length > 0) requireKnownCommand(parent, second);
    await program.parseAsync([...argv], { from: "user" });
    return CommandExit.ok;
  } catch (error) {
    // Commander has already printed the error.
    if (error instanceof CommanderError)
      return error.exitCode === 0 ? CommandExit.ok : CommandExit.usage;
    const failure =
      error instanceof CommandError
        ? error
        : (await import("./error_advice.ts")).toCommandError(error);
    if (failure === null) {
      const message = error instanceof Error ? (error.stack ?? error.message) : String(error);
      printMessage(`pyralog: internal error; please report it\n${message}`);
      return CommandExit.bug;
    }
    printMessage(`pyralog: ${failure.message}`);
    if (failure.next !== null) printMessage(`  next: ${failure.next}`);
    return failure.code;
  }
}

/** True only if the arguments clearly start a node. Help needs the full command tree. */
function startsNode(argv: readonly string[]): boolean {
  const [first = "serve"] = argv;
  const isNode = first === "serve" || /^--(set|config|check-config)\b/.test(first);
  return isNode && !argv.some((each) => each === "-h" || each === "--help");
}

/** Without this check, an unknown command would become an argument of the default command. */
function requireKnownCommand(parent: Command, word: string | undefined): void {
  if (word === undefined || word.startsWith("-")) return;
  const names = [...parent.commands.flatMap((each) => [each.name(), ...each.aliases()]), "help"];
  if (names.includes(word)) return;
  const parentPath = path(parent);
  const fullName = parentPath === "pyralog" ? word : `${parent.name()} ${word}`;
  const suggestion = commandFor(fullName)?.replace(/^/, "pyralog ") ?? nearest(word, names);
  const otherwise = parent.commands.some(selectsTopics) ? `; ${topicsHint([word])}` : "";
  const hint = suggestion === null ? otherwise : `; did you mean "${suggestion}"?`;
  throw usageError(
    `unknown command "${fullName}"${hint}`,
    `list the commands: ${parentPath} --help`,
  );
}

function selectsTopics(command: Command): boolean {
  return command.options.some(({ long }) => long === "--topics");
}

function topicsHint(topics: readonly string[]): string {
  return `to select topics, use --topics ${topics.join()}`;
}

/** Commander accepts a parent's options anywhere, so `rebalance cancel --dry-run` would cancel. */
function rejectIgnoredOptions(command: Command): void {
  for (let parent = command.parent; parent?.parent; parent = parent.parent)
    for (const option of parent.options) {
      const isGiven = parent.getOptionValueSource(option.attributeName()) === "cli";
      if (isGiven && !inheritedOptions.has(option.long ?? ""))
        throw usageError(
          `${option.long} applies to "${path(parent)}", not to "${path(command)}"`,
          `${path(command)} --help`,
        );
    }
}

/** Makes Commander throw instead of exiting, and formats its errors like ours. */
function configureErrors(command: Command, argv: readonly string[]): void {
  command.exitOverride().configureOutput({
    // console.log, because initializing process.stdout would take longer than the whole command.
    writeOut: (text) => console.log(text.replace(/\n$/, "")),
    getOutHelpWidth: () => (isatty(1) ? process.stdout.columns : helpWidth),
    getOutHasColors: () => false,
    writeErr: (text) => process.stderr.write(text),
    outputError: (text, write) => {
      write(`pyralog: ${rewordError(text)}${kafkaHints(command, argv)}`);
      if (text.includes("too many arguments") && selectsTopics(command))
        write(`  ${topicsHint(command.args)}\n`);
    },
  });
  command.showHelpAfterError(`  next: ${path(command)} --help`);
  for (const each of command.commands) configureErrors(each, argv);
}

function kafkaHints(command: Command, argv: readonly string[]): string {
  const flags: string[] = [];
  for (let each: Command | null = command; each !== null; each = each.parent)
    flags.push(...each.options.flatMap(({ long }) => long ?? []));
  const names = command.commands.map((each) => each.name());
  const hints = optionHints(argv, { path: path(command), flags, names });
  return hints.map((hint) => `  ${hint}\n`).join("");
}

function rewordError(text: string): string {
  return text
    .replace(/^error: /, "")
    .replace("unknown option", "unknown argument")
    .replace(/'([^']*)'/g, '"$1"');
}

function path(command: Command): string {
  return command.parent === null ? command.name() : `${path(command.parent)} ${command.name()}`;
}
