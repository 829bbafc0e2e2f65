// Generates the man page from the command definitions and docs/reference/exit_codes.md.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Command } from "commander";
import { createProgram } from "../../src/cli/program/program.ts";
import { root } from "../build/progress.ts";

/** Escapes text for roff. */
function escapeRoff(text: string): string {
  return text
    .replaceAll("\\", "\\e")
    .replaceAll("-", "\\-")
    .replace(/^(?=[.'])/gm, "\\&");
}

function literal(text: string): string {
  return `.PP\n.nf\n${escapeRoff(text)}\n.fi\n`;
}

function definitions(terms: readonly (readonly [string, string])[]): string {
  return terms.map(([term, text]) => `.TP\n${escapeRoff(term)}\n${escapeRoff(text)}\n`).join("");
}

/** Extracts the examples from a command's help. */
function examplesOf(command: Command): string {
  let help = "";
  command.configureOutput({ writeOut: (text) => void (help += text) }).outputHelp();
  const examples = /^Examples:\n([\s\S]*?)\n*Usage:/.exec(help)?.[1] ?? "";
  return examples === "" ? "" : literal(examples.replace(/^ {2}/gm, ""));
}

function optionsOf(command: Command): string {
  const help = command.createHelp();
  const options = help.visibleOptions(command).filter(({ long }) => long !== "--help");
  return definitions(options.map((each) => [each.flags, help.optionDescription(each)]));
}

function sectionsOf(command: Command, path: string): string {
  const help = command.createHelp();
  const children = help.visibleCommands(command).filter((each) => each.name() !== "help");
  if (children.length > 0) {
    return children.map((each) => sectionsOf(each, `${path} ${each.name()}`)).join("");
  }
  const usage = [path, ...command.registeredArguments.map(argumentOf)].join(" ");
  const description = escapeRoff(`${command.description()}.`);
  return `.SS "${escapeRoff(usage)}"\n${description}\n${optionsOf(command)}${examplesOf(command)}`;
}

function argumentOf(argument: Command["registeredArguments"][number]): string {
  const name = `${argument.name()}${argument.variadic ? "..." : ""}`;
  return argument.required ? `<${name}>` : `[${name}]`;
}

/** Renders each table of exit codes as a subsection. */
function exitCodes(): string {
  const text = readFileSync(join(root, "docs/reference/exit_codes.md"), "utf8");
  const tables = text.split(/^## /m).slice(1);
  return tables
    .map((table) => {
      const title = table.slice(0, table.indexOf("\n"));
      const rows = [...table.matchAll(/^\| (\d+) \| ([^|]*) \|/gm)];
      const codes = rows.map(([, code = "", reason = ""]) => [code, reason.trim()] as const);
      return `.SS "${escapeRoff(title)}"\n${definitions(codes)}`;
    })
    .join("");
}

export function manual(version: string, date: Date): string {
  const unused = () => Promise.reject(new Error("generating the man page must not run a command"));
  const program = createProgram({
    version,
    serve: unused,
    recover: unused,
    configuration: unused,
    command: [],
  });
  const day = date.toISOString().slice(0, 10);
  return (
    `.TH PYRALOG 1 "${day}" "pyralog ${version}" "User Commands"\n` +
    `.SH NAME\npyralog \\- a distributed log in one executable\n` +
    `.SH SYNOPSIS\n.B pyralog\n[command] [arguments]\n` +
    `.SH DESCRIPTION\n${escapeRoff(program.description())}\n${examplesOf(program)}` +
    `.SH OPTIONS\n${optionsOf(program)}` +
    `.SH COMMANDS\n${sectionsOf(program, "pyralog")}` +
    `.SH "EXIT STATUS"\n${exitCodes()}` +
    `.SH "SEE ALSO"\nThe node serves its HTTP API reference at /docs.\n`
  );
}
