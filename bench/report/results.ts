// The saved results: one JSON line per measurement in bench/results/<case>.jsonl, oldest first.

import { appendFileSync, existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { Machine } from "../../test/harness/process/machine.ts";
import { median, pairRatios } from "../harness/stats.ts";
import type { Durability } from "../systems/system.ts";

export interface Result extends Machine {
  readonly case: string;
  readonly workload: string;
  readonly nodes: number;
  /** Pyralog's setting. */
  readonly durability: Durability;
  readonly command: string;
  readonly parameters: Readonly<Record<string, unknown>>;
  readonly rounds: number;
  /** Rounds that no other process disturbed. */
  readonly quiet_rounds: number;
  /** One value per round, by side and figure: `sides.kafka.records_per_s[0]`. */
  readonly sides: Readonly<Record<string, Readonly<Record<string, readonly number[]>>>>;
}

const pathOf = (caseName: string) => join(import.meta.dir, "../results", `${caseName}.jsonl`);

export function saveResult(caseName: string, line: string): void {
  appendFileSync(pathOf(caseName), `${line}\n`);
}

/** Returns the newest result that includes `side`, preferring those with the default durability. */
export function latest(
  caseName: string,
  workload = "default",
  nodes?: number,
  side?: string,
): Result | undefined {
  if (!existsSync(pathOf(caseName))) return undefined;
  const results = readFileSync(pathOf(caseName), "utf8")
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line) as Result) // proof: `publish` writes these lines
    .filter((each) => each.workload === workload && each.nodes === (nodes ?? each.nodes))
    .filter((each) => side === undefined || side in each.sides);
  return results.findLast(({ durability }) => durability === "fsync") ?? results.at(-1);
}

export function samplesOf(
  result: Result | undefined,
  side: string,
  figure: string,
): readonly number[] {
  return result?.sides[side]?.[figure] ?? [];
}

/** Returns NaN if the figure was not measured. */
export function medianOf(result: Result | undefined, side: string, figure: string): number {
  return median(samplesOf(result, side, figure));
}

/** Returns the median over the rounds of `side / other`, or NaN if either was not measured. */
export function ratioOf(
  result: Result | undefined,
  side: string,
  other: string,
  figure: string,
): number {
  const [upper, lower] = [samplesOf(result, side, figure), samplesOf(result, other, figure)];
  return upper.length === lower.length ? median(pairRatios(upper, lower)) : Number.NaN;
}
