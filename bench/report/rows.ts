// Turns saved results into the table rows of the performance page.

import { warmJitShare } from "../harness/rounds.ts";
import { median, pairRatios, rounded } from "../harness/stats.ts";
import { medianOf, type Result, samplesOf } from "./results.ts";

/** One figure of one result, with a sample per round. */
export interface Row {
  readonly label: string;
  readonly figure: string;
  readonly unit: string;
  readonly result: Result | undefined;
  readonly ours: readonly number[];
  /** The side that `theirs` belongs to. */
  readonly other: string;
  readonly theirs: readonly number[];
}

/** The unit that a figure's name implies, and the factor that converts to it. */
const units: readonly (readonly [name: RegExp, unit: string, factor?: number])[] = [
  [/mb_per_s$/, " MB/s"],
  [/_per_s$/, "/s"],
  [/_us$/, " ms", 0.001],
  [/_ms$/, " ms"],
  [/^cpu_us_/, " µs"],
  [/_s_per_gb$/, " s/GB"],
  [/_mb$/, " MB"],
  [/_percent$/, "%"],
];
const higherIsBetter = /_per_s$|^mb_per_cpu_s$|^partitions$/;

/** `other` defaults to Kafka in whichever configuration was measured. */
export function rowOf(
  label: string,
  result: Result | undefined,
  figure: string,
  other = result?.sides["kafka"] ? "kafka" : "kafka-fsync",
  side = "pyralog",
): Row {
  const [, unit = "", factor = 1] = units.find(([name]) => name.test(figure)) ?? [];
  const samples = (name: string) => samplesOf(result, name, figure).map((value) => value * factor);
  return { label, figure, unit, result, other, ours: samples(side), theirs: samples(other) };
}

export function formatNumber(value: number, unit = ""): string {
  return rounded(value).toLocaleString("en-US") + unit;
}

const ratiosOf = ({ ours, theirs }: Row) =>
  ours.length === theirs.length ? pairRatios(ours, theirs) : [];

/** Whether Kafka was better in the median round, by however little. */
export function isLoss(row: Row): boolean {
  const ratio = median(ratiosOf(row));
  return row.other.startsWith("kafka") && (higherIsBetter.test(row.figure) ? ratio < 1 : ratio > 1);
}

function formatRange(values: readonly number[], unit = ""): string {
  if (values.length === 0) return "";
  const [low, high] = [Math.min(...values), Math.max(...values)];
  const range = low === high ? "" : ` (${formatNumber(low)} to ${formatNumber(high)})`;
  return formatNumber(median(values), unit) + range;
}

/** Renders tables, and collects a footnote for each result that they cite. */
export class Tables {
  readonly rows: Row[] = [];
  readonly #notes: string[] = [];

  /** Omit `otherTitle` for rows that have no comparison. */
  render(rows: readonly Row[], otherTitle?: string): string {
    this.rows.push(...rows);
    const head = ["", "Pyralog", ...(otherTitle ? [otherTitle, "Ratio"] : [])];
    const lines = [
      head,
      head.map((_, i) => (i === 0 ? ":--" : "--:")),
      ...rows.map((row) => this.#cells(row).slice(0, head.length)),
    ];
    return lines.map((cells) => `| ${cells.join(" | ")} |`).join("\n");
  }

  footnotes(): string {
    return this.#notes.map((note, i) => `[^${i + 1}]: ${note}`).join("\n");
  }

  #cells(row: Row): string[] {
    const { result, ours, theirs, unit, other } = row;
    if (result === undefined || ours.length === 0) return [row.label, "not measured", "", ""];
    const label = row.label + this.#cite(result);
    const durability = result.durability === "os" ? " without fsync" : "";
    if (theirs.length === 0) return [label, formatRange(ours, unit) + durability, "", ""];
    const coldMark = (side: string) =>
      medianOf(result, side, "jit_share") >= warmJitShare ? " †" : "";
    return [
      label,
      formatNumber(median(ours), unit) + durability + coldMark("pyralog"),
      formatNumber(median(theirs), unit) +
        (other === "kafka-fsync" ? " with fsync" : "") +
        coldMark(other),
      formatRange(ratiosOf(row).map((ratio) => Number(ratio.toPrecision(2)))),
    ];
  }

  #cite(result: Result): string {
    const { commit, cpu, cpus, memory_gb, fs, rounds, quiet_rounds } = result;
    const note = `\`bun run bench ${result.case}\` at commit ${commit}. ${cpu}, ${cpus} cores, ${memory_gb} GB, ${fs}. Undisturbed rounds: ${quiet_rounds} of ${rounds}.`;
    if (!this.#notes.includes(note)) this.#notes.push(note);
    return `[^${this.#notes.indexOf(note) + 1}]`;
  }
}
