// Turns the code blocks and directives of a page into steps. test/release/docs/README.md
// describes the notation.

import { files } from "../../runner/tidy/tree.ts";

/** The README and the pages of the manual. */
export const guides = files.list.filter((path) => /^(README|docs\/(?!adr\/).*)\.md$/.test(path));

const flags = ["keeps-running", "retry", "numbers-vary", "install"] as const;
/** Comments that enclose the generated parts of a page. */
const generatorMarkers = ["generated", "end"];
type Flag = (typeof flags)[number];

export interface CommandStep {
  readonly kind: "command";
  readonly text: string;
  /** Empty if the page does not show the output. */
  readonly output: string;
  readonly flags: readonly Flag[];
}

export type Step = { readonly line: number } & (
  | CommandStep
  | { readonly kind: "file"; readonly text: string; readonly name: string }
  | { readonly kind: "tested-by" | "not-run"; readonly text: string; readonly detail: string }
);

const commentOrBlock =
  /^ *<!--(?<comment>.*?)-->|^(?<indent> *)(?<fence>`{3,}|~{3,})(?<header>[^\n]*)\n(?<body>.*?)^ *\k<fence>$/gms;
const commandLine = /^(\$|(\.\/)?pyralog|curl|kcat|bun|npx|kafka-\S+\.sh) \S/m;

/** Splits at line ends, except after a backslash. */
function logicalLines(text: string): string[] {
  return text.split(/(?<!\\)\n/);
}

function commandsOf(language: string, body: string): (readonly [text: string, output: string])[] {
  // A shell can wait only for its own jobs.
  if (language === "sh" && /^wait\b/m.test(body)) return [[body, ""]];
  if (language === "sh")
    return logicalLines(body).flatMap((text) => (/^\s*(#|$)/.test(text) ? [] : [[text, ""]]));
  if (language !== "console" || !body.startsWith("$ "))
    throw new Error('the block is not executed; add title="FILE", tested-by or not-run');
  return body
    .slice(2)
    .split(/^\$ /m)
    .map((part) => {
      const [text = "", ...output] = logicalLines(part);
      return [text, output.join("\n").trimEnd()];
    });
}

function hiddenCommand(line: number, text: string): Step {
  return { kind: "command", line, text, output: "", flags: [] };
}

function stepsOfBlock(
  line: number,
  header: string,
  body: string,
  directives: ReadonlyMap<string, string>,
): Step[] {
  for (const kind of ["tested-by", "not-run"] as const) {
    const detail = directives.get(kind);
    if (detail === "") throw new Error(`${kind} needs an argument`);
    if (detail !== undefined) return [{ kind, line, text: body, detail }];
  }
  const name = /title="(.+)"/.exec(header)?.[1];
  if (name !== undefined) return [{ kind: "file", line, text: body, name }];
  if (header === "toml") {
    const restart = hiddenCommand(line, "stop_nodes; start_node --config node.toml");
    return [{ kind: "file", line, text: body, name: "node.toml" }, restart];
  }
  if (header === "text" && !commandLine.test(body)) return [];
  return commandsOf(header, body).map(([text, output], index, { length }) => {
    const applies = (flag: Flag) =>
      directives.has(flag) && (flag !== "keeps-running" || index === length - 1);
    return { kind: "command", line, text, output, flags: flags.filter(applies) };
  });
}

/** Returns the steps in page order. Throws if a block is neither executed nor exempted. */
export function stepsOf(markdown: string): Step[] {
  const steps: Step[] = [];
  const directives = new Map<string, string>();
  for (const match of markdown.matchAll(commentOrBlock)) {
    const line = markdown.slice(0, match.index).split("\n").length;
    const { comment, indent = "", header = "", body = "" } = match.groups ?? {};
    if (comment !== undefined) {
      const [, name = "", argument = ""] = /^([\w-]*):?\s*(.*)$/s.exec(comment.trim()) ?? [];
      if (name === "setup" || name === "check") steps.push(hiddenCommand(line, argument));
      else if ([...flags, "tested-by", "not-run"].includes(name)) directives.set(name, argument);
      else if (!generatorMarkers.includes(name))
        throw new Error(`line ${line}: unknown directive "${name}"`);
      continue;
    }
    try {
      const text = body.replace(new RegExp(`^${indent}`, "gm"), "");
      steps.push(...stepsOfBlock(line, header, text, directives));
    } catch (error) {
      throw new Error(`line ${line}: ${String(error)}`, { cause: error });
    }
    directives.clear();
  }
  for (const [index, step] of steps.entries()) {
    if (step.kind !== "file") continue;
    if (
      !steps.slice(index).some(({ kind, text }) => kind === "command" && text.includes(step.name))
    )
      throw new Error(`line ${step.line}: no later command uses ${step.name}`);
  }
  return steps;
}

/** Compares output with the page, ignoring JSON log lines, times and column widths. */
export function isShownOutput(
  step: Pick<CommandStep, "output" | "flags">,
  actual: string,
): boolean {
  const normalize = (text: string): string =>
    text
      .replace(/^\{"level".*\n/gm, "")
      .replace(/(\d{4}-\d\d-\d\d[T ])?\d\d:\d\d:\d\d\.\d{3}Z?|\b\d[\d.,]* (µs|ms|s)\b/g, "TIME")
      .replace(/\d+([.,]\d+)*/g, (number) => (step.flags.includes("numbers-vary") ? "N" : number))
      .replace(/\s+/g, " ")
      .trim();
  const parts = normalize(step.output || "…").split(/ ?… ?/);
  return new RegExp(`^${parts.map((part) => RegExp.escape(part)).join(".*")}$`).test(
    normalize(actual),
  );
}
