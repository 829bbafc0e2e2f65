// A planted bug is a small source edit that a simulator must detect (mutation testing). Edits are
// applied in memory while modules load, so no file is copied or changed.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Overrides } from "../simulators.ts";

export const root = join(import.meta.dir, "../../..");

export interface PlantedBug {
  readonly name: string;
  readonly description: string;
  /** `original` must occur once in `file`, ignoring whitespace, comments and trailing commas. */
  readonly edits: readonly (readonly [file: string, original: string, replacement: string])[];
  /** Matches the violation or failed assertion that counts as finding the bug. */
  readonly violation: RegExp;
  /** Simulation parameters that make the bug easier to reach. */
  readonly overrides?: Overrides;
}

function patternOf(code: string): RegExp {
  const tokens = code.replace(/,(?=\s*[)\]}])/g, "").match(/\w+|\S/g) ?? [];
  const parts = tokens.map((token) => {
    if (/\w/.test(token)) return `\\b${token}\\b`;
    return ")]}".includes(token) ? `(?:,\\s*)?\\${token}` : `\\${token}`;
  });
  return new RegExp(parts.join(String.raw`\s*(?://.*\n\s*)*`), "g");
}

/** Returns the edited sources by absolute path. Throws unless each edit matches exactly once. */
export function mutate({ edits }: PlantedBug): ReadonlyMap<string, string> {
  const sources = new Map<string, string>();
  for (const [file, original, replacement] of edits) {
    const path = join(root, file);
    const source = sources.get(path) ?? readFileSync(path, "utf8");
    const pattern = patternOf(original);
    const count = source.match(pattern)?.length ?? 0;
    if (count !== 1) throw new Error(`${count} matches in ${file} for: ${original}`);
    sources.set(
      path,
      source.replace(pattern, () => replacement),
    );
  }
  return sources;
}
