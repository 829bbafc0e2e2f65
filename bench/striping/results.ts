// The latest figures of each striping scenario.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { rounded } from "../harness/stats.ts";

type Figures = Readonly<Record<string, number>>;

const path = join(import.meta.dir, "results.json");

function load(): Readonly<Record<string, Figures>> {
  return JSON.parse(readFileSync(path, "utf8")) as Record<string, Figures>; // proof: `saveFigures` wrote it
}

/** Empty if the scenario has not been run. */
export function figuresOf(scenario: string): Figures {
  return load()[scenario] ?? {};
}

export function saveFigures(scenario: string, figures: Figures): void {
  const short = Object.fromEntries(
    Object.entries(figures).map(([key, value]) => [key, rounded(value)]),
  );
  writeFileSync(path, `${JSON.stringify({ ...load(), [scenario]: short }, null, 2)}\n`);
}
