// Builds the result line: one JSON object per run, including the machine, commit and command. It is
// printed and appended to bench/results/<case>.jsonl.

import { appendFileSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { describeMachine, type Machine } from "../../test/harness/process/machine.ts";
import type { Options } from "../harness/options.ts";
import type { Description } from "../systems/system.ts";
import { controlNames, type SideName } from "../systems/systems.ts";
import { resultsDir } from "./results.ts";
import { columns, type Direction, type Ratio, ratio, type Run } from "../harness/rounds.ts";
import { rounded } from "../harness/stats.ts";

export type Shape = Readonly<Record<string, string | number | boolean>>;

/** One side of a comparison with all its runs. */
export interface SideReport {
  readonly name: SideName;
  readonly description: Pick<Description, "version" | "config">;
  readonly runs: readonly Run[];
}

export interface Report {
  readonly options: Options;
  readonly folder: string;
  readonly shape: Shape;
  readonly ours: SideReport;
  readonly others: readonly SideReport[];
  /** The figures that are compared, and which way is better. */
  readonly compared: Readonly<Record<string, Direction>>;
  /** Additional result fields, such as percentiles across all runs. */
  readonly extra?: Readonly<Record<string, unknown>>;
  readonly command: string;
}

export function sideReport(
  {
    name,
    system,
  }: {
    readonly name: SideName;
    readonly system: Pick<Description, "version" | "config">;
  },
  runs: ReadonlyMap<string, readonly Run[]>,
): SideReport {
  const { version, config } = system;
  return { name, description: { version, config }, runs: runs.get(name) ?? [] };
}

function sideFields(side: SideReport): Record<string, unknown> {
  return { ...side.description, ...columns(side.runs) };
}

function ratiosTo(report: Report, other: SideReport): Record<string, Ratio> {
  const isControl = controlNames.includes(other.name);
  const entries = Object.entries(report.compared).map(([figure, direction]) => {
    const { ours } = report;
    return [
      figure,
      ratio(other.name, direction, isControl, figure, ours.runs, other.runs),
    ] as const;
  });
  return Object.fromEntries(entries);
}

/** Returns the result line as an object. The saved results depend on these field names. */
export function resultLine(report: Report, machine: Machine): Record<string, unknown> {
  const { options, ours, others } = report;
  const controls = others.filter((side) => controlNames.includes(side.name));
  const competitors = others.filter((side) => !controlNames.includes(side.name));
  const all = [ours, ...others].flatMap((side) => side.runs);
  const quietPairs = ours.runs.filter(
    (run, round) => run.quiet && others.every((side) => side.runs[round]?.quiet),
  );
  return {
    case: options.caseName,
    ...machine,
    shape: { ...report.shape, ...clusterFields(options), io: ioOf(options) },
    ours: { name: ours.name, ...sideFields(ours) },
    control: Object.fromEntries(controls.map((side) => [side.name, sideFields(side)])),
    competitor: Object.fromEntries(competitors.map((side) => [side.name, sideFields(side)])),
    ratio: Object.fromEntries(others.map((side) => [side.name, ratiosTo(report, side)])),
    pairs: ours.runs.length,
    quiet_pairs: quietPairs.length,
    psi: all.map((run) => rounded(run.pressure)),
    foreign: all.map((run) => rounded(run.foreign)),
    steal: all.map((run) => rounded(run.steal)),
    ...report.extra,
    ...(options.quick ? { quick: true } : {}),
    command: report.command,
  };
}

/** `w` is the write quorum: the replicas that must have a record before it is acknowledged. */
function clusterFields({ durability, nodes, replicationFactor }: Options): Shape {
  const w = Math.floor(replicationFactor / 2) + 1;
  return { durability, ...(nodes > 1 ? { nodes } : {}), rf: replicationFactor, w };
}

function ioOf({ settings }: Options): "buffered" | "direct" {
  return settings.includes("storage.io=direct") ? "direct" : "buffered";
}

/** Prints the result. Saves it only for a full run of Pyralog without `--baseline`. */
export function publish(report: Report): void {
  const { caseName, quick, subject, baseline } = report.options;
  const line = JSON.stringify(resultLine(report, describeMachine(report.folder)));
  if (!quick && subject === "pyralog" && baseline === undefined) saveResult(caseName, line);
  for (const other of report.others) {
    for (const [metric, { of, median, low, high }] of Object.entries(ratiosTo(report, other))) {
      console.error(`${metric} ${of}: ${median} (95% interval ${low} to ${high})`);
    }
  }
  console.log(line);
}

/** Appends to the committed results of a case, from which docs/performance.md is generated. */
export function saveResult(caseName: string, line: string): void {
  mkdirSync(resultsDir, { recursive: true });
  appendFileSync(join(resultsDir, `${caseName}.jsonl`), `${line}\n`);
}
