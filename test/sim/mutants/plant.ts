// A planted bug is a small source edit that a simulator must detect (mutation testing). Edits are
// applied in memory while modules load, so no file is copied or changed.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Overrides } from "../simulators.ts";

export const root = join(import.meta.dir, "../../..");

/** `original` must occur once in `file`, ignoring whitespace, comments and trailing commas. */
type Edit = readonly [file: string, original: string, replacement: string];

export interface PlantedBug {
  readonly name: string;
  readonly description: string;
  readonly edits: readonly Edit[];
  /** Matches the violation or failed assertion that counts as finding the bug. */
  readonly violation: RegExp;
  /** Simulation parameters that make the bug easier to reach. */
  readonly overrides?: Overrides;
}

const gap = String.raw`\s*(?:(?://.*\n|/\*(?:[^*]|\*(?!/))*\*/)\s*)*`;
/** The parentheses that the formatter adds when it wraps a long `return` statement. */
const wrappedReturn = /^( *)return \(\n(?! *\/[/*])([^]*?)\n\1\);/gm;

export interface ScriptedBug extends PlantedBug {
  readonly test: readonly [file: string, name: string];
}

function patternOf(code: string): RegExp {
  const tokens = code.replace(/,(?=\s*[)\]}])/g, "").match(/\w+|\S/g) ?? [];
  const parts = tokens.map((token) => {
    if (/\w/.test(token)) return `\\b${token}\\b`;
    return ")]}".includes(token) ? `(?:,${gap})?\\${token}` : `\\${token}`;
  });
  return new RegExp(parts.join(gap), "g");
}

/** Applies an edit to TypeScript or Zig source, however it is formatted. Throws unless it matches once. */
export function applyEdit(source: string, [file, original, replacement]: Edit): string {
  const pattern = patternOf(original);
  const text = source.match(pattern)
    ? source
    : source.replace(wrappedReturn, (_, indent, value) => `${indent}return ${value.trim()};`);
  const count = text.match(pattern)?.length ?? 0;
  if (count !== 1) throw new Error(`${count} matches in ${file} for: ${original}`);
  return text.replace(pattern, () => replacement);
}

/** Returns the edited sources by absolute path. */
export function mutate({ edits }: Pick<PlantedBug, "edits">): ReadonlyMap<string, string> {
  const sources = new Map<string, string>();
  for (const edit of edits) {
    const path = join(root, edit[0]);
    sources.set(path, applyEdit(sources.get(path) ?? readFileSync(path, "utf8"), edit));
  }
  return sources;
}
