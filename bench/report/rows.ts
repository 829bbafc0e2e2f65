// One comparison with another system, as a row of a table or a chart.

import { median, rounded } from "../harness/stats.ts";
import { format } from "./markdown.ts";
import type { Measurements } from "./results.ts";

export interface Row {
  readonly label: string;
  readonly unit: string;
  /** One sample per round. */
  readonly ours: readonly number[];
  readonly theirs: readonly number[];
  /** Pyralog's printed figure divided by the other system's. */
  readonly ratio: number;
  readonly isLoss: boolean;
  /** Whether the ranges of the two systems' samples overlap. */
  readonly isClose: boolean;
  readonly cells: readonly string[];
}

/** The unit that a figure's name implies, and the factor that converts to it. */
const units: readonly (readonly [name: RegExp, unit: string, factor?: number])[] = [
  [/mb_per_s$/, " MB/s"],
  [/_per_s$/, "/s"],
  [/_us$/, " ms", 0.001],
  [/_ms$/, " ms"],
  [/_s_per_gb$/, " s/GB"],
  [/_s$/, " s"],
  [/_mb$/, " MB"],
  [/^cores$/, " cores"],
];

/** Marks the label of a row whose rounds were mostly disturbed by other processes. */
export function labelOf(measured: Measurements, label: string, key: string): string {
  return measured.isDisturbed(key) ? `${label} §` : label;
}

export function rowOf(
  measured: Measurements,
  label: string,
  key: string,
  figure: string,
  other = "kafka",
): Row {
  const [, unit = "", factor = 1] = units.find(([name]) => name.test(figure)) ?? [];
  const sideOf = (side: string) => {
    const samples = measured.samples(key, figure, side).map((value) => value * factor);
    const value = rounded(median(samples));
    const marks =
      (measured.isCold(key, side) ? " †" : "") + (measured.isStarved(key, side) ? " ‡" : "");
    const cell = format(value) + unit + marks;
    return { samples, value, cell, low: Math.min(...samples), high: Math.max(...samples) };
  };
  const ours = sideOf("pyralog");
  const theirs = sideOf(other);
  const ratio = ours.value / theirs.value;
  const isLoss = figure.endsWith("_per_s") ? ratio < 1 : ratio > 1;
  const isClose = ours.low <= theirs.high && theirs.low <= ours.high;
  const text = (isClose ? "≈" : "") + format(ratio, 2);
  const verdict = isLoss ? `**${text}**` : text;
  const cells = [labelOf(measured, label, key), ours.cell, theirs.cell, verdict];
  return { label, unit, ours: ours.samples, theirs: theirs.samples, ratio, isLoss, isClose, cells };
}
