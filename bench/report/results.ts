// The results of a release: one JSON line per run. The pages use the rounds of all runs of a measurement.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { elementAt } from "../../src/base/arrays.ts";
import type { Machine } from "../../test/harness/process/machine.ts";
import { median, sum } from "../harness/stats.ts";

export const resultsPath = "bench/results.jsonl";

export interface Result extends Machine {
  readonly case: string;
  readonly workload: string;
  readonly nodes: number;
  readonly rounds: number;
  /** Rounds that no other process disturbed. */
  readonly quiet_rounds: number;
  /** One value per round, by side and figure: `sides.kafka.records_per_s[0]`. */
  readonly sides: Readonly<Record<string, Readonly<Record<string, readonly number[]>>>>;
}

/** For example, "typical/1-group/3" or "startup/1". */
export function keyOf(result: Pick<Result, "case" | "workload" | "nodes">): string {
  return [result.case, result.workload, result.nodes]
    .filter((part) => part !== "default")
    .join("/");
}

export function readResults(path: string): Result[] {
  const lines = readFileSync(path, "utf8").trimEnd().split("\n");
  return lines.map((line) => JSON.parse(line) as Result); // proof: `release` writes these lines
}

export function writeResults(path: string, results: readonly Result[]): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, results.map((result) => `${JSON.stringify(result)}\n`).join(""));
}

export function samplesOf(result: Result, side: string, figure: string): readonly number[] {
  return result.sides[side]?.[figure] ?? [];
}

/** What the pages are generated from. */
export interface Measurements {
  /** Names the release and the machine. */
  readonly source: string;
  has(key: string): boolean;
  /** Throws if the figure was not measured. */
  samples(key: string, figure: string, side?: string): readonly number[];
  median(key: string, figure: string, side?: string): number;
  /** Whether JIT compilation still took much of the side's CPU. */
  isCold(key: string, side: string): boolean;
  /** Whether the machine had no idle time in one of the side's rounds at a fixed rate. */
  isStarved(key: string, side: string): boolean;
  /** Whether no run of the measurement was quiet. */
  isDisturbed(key: string): boolean;
}

/** Whether most rounds of a run had the machine to themselves. */
export function isQuiet({ quiet_rounds, rounds }: Result): boolean {
  return quiet_rounds > rounds / 2;
}

export function measurementsOf(results: readonly Result[]): Measurements {
  const byKey = Map.groupBy(results, keyOf);
  const find = (key: string, figure: string, side: string) => {
    const found = (byKey.get(key) ?? []).flatMap((run) => samplesOf(run, side, figure));
    return found.length === 0 ? undefined : found;
  };
  const samples = (key: string, figure: string, side = "pyralog") => {
    const found = find(key, figure, side);
    if (found === undefined) throw new Error(`${key} has no ${figure} of ${side}`);
    return found;
  };
  const { cpus, memory_gb, fs } = elementAt(results, 0);
  const valuesOf = (field: "cpu" | "version" | "bun") =>
    [...new Set(results.map((result) => result[field]))].join(" or ");
  const rounds = sum(results.map((result) => result.rounds));
  const disturbed = rounds - sum(results.map((result) => result.quiet_rounds));
  return {
    source: `The steps of \`bun run bench release\` measured version ${valuesOf("version")}, built with Bun ${valuesOf("bun")}, on ${cpus} cores (${valuesOf("cpu")}) with ${memory_gb} GB of memory and ${fs}. Other processes disturbed ${disturbed} of ${rounds} rounds.`,
    has: (key) => byKey.has(key),
    samples,
    median: (key, figure, side) => median(samples(key, figure, side)),
    isCold: (key, side) => median(find(key, "jit_share", side) ?? [0]) >= warmJitShare,
    isStarved: (key, side) => Math.min(...(find(key, "idle_share", side) ?? [1])) < idleShareMin,
    isDisturbed: (key) => byKey.get(key)?.some(isQuiet) === false,
  };
}

/**
 * Adds new runs to the published ones. A run replaces those of the same measurement only if they ran
 * other code, so that repeating a measurement cannot drop a result.
 */
export function mergeResults(
  published: readonly Result[],
  added: readonly Result[],
  isSameCode: (a: string, b: string) => boolean,
): Result[] {
  const isReplacedBy = (old: Result, run: Result): boolean =>
    keyOf(old) === keyOf(run) && (old.at === run.at || !isSameCode(old.commit, run.commit));
  return [...published.filter((old) => !added.some((run) => isReplacedBy(old, run))), ...added];
}

/** A server is warm once JIT compilation takes less than this share of its CPU. */
export const warmJitShare = 0.1;
/** With less idle time, a server at a fixed rate gets less CPU than it would take. */
export const idleShareMin = 0.05;
