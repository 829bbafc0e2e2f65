// `pyralog bench --merge`: combines the results of runs on several machines. Percentiles come from
// the sum of their histograms, and the rate covers the time from the first start to the last end.

import { Type } from "@sinclair/typebox";
import { Value } from "@sinclair/typebox/value";
import { elementAt } from "../../base/arrays.ts";
import { decodeText } from "../../text/decode.ts";
import { CommandError, CommandExit, usageError } from "../command_error.ts";
import { type Format, printMessage } from "../terminal.ts";
import { Latencies } from "./histogram.ts";
import { report } from "./result.ts";

const savedResult = Type.Object({
  topic: Type.String(),
  recordBytes: Type.Integer({ minimum: 1 }),
  records: Type.Integer({ minimum: 0 }),
  failed: Type.Integer({ minimum: 0 }),
  startedAtMs: Type.Number(),
  seconds: Type.Number({ exclusiveMinimum: 0 }),
  histogram: Type.String(),
});

/** The share of the total time for which all runs should have been active. */
const overlapMin = 0.9;

export async function mergeResults(format: Format, paths: readonly string[]): Promise<void> {
  const latencies = new Latencies();
  const runs = await Promise.all(paths.map((path) => readResult(path, latencies)));
  const { recordBytes } = elementAt(runs, 0);
  for (const [i, run] of runs.entries()) {
    if (run.recordBytes !== recordBytes)
      throw usageError(
        `${paths[0]} and ${paths[i]} have different record sizes`,
        "use the same --size for all runs",
      );
    const first = runs.findIndex((other) => Bun.deepEquals(other, run));
    if (first < i)
      throw usageError(`${paths[first]} and ${paths[i]} are the same run`, "list each result once");
  }
  const starts = runs.map((run) => run.startedAtMs);
  const ends = runs.map((run) => run.startedAtMs + run.seconds * 1000);
  const startedAtMs = Math.min(...starts);
  const totalMs = Math.max(...ends) - startedAtMs;
  const overlap = Math.max(0, Math.min(...ends) - Math.max(...starts)) / totalMs;
  if (overlap < overlapMin)
    printMessage(
      `the runs overlap for only ${Math.floor(overlap * 100)}% of the time; use the same --start-at and --duration`,
    );
  await report(format, {
    topic: [...new Set(runs.map((run) => run.topic))].join(","),
    recordBytes,
    records: runs.reduce((sum, run) => sum + run.records, 0),
    failed: runs.reduce((sum, run) => sum + run.failed, 0),
    startedAtMs,
    seconds: totalMs / 1000,
    latencies,
  });
}

/** Reads one result, and adds its histogram to `latencies`. */
async function readResult(path: string, latencies: Latencies) {
  const file = Bun.file(path);
  if (!(await file.exists()))
    throw new CommandError(CommandExit.notFound, `file ${path} does not exist`);
  const text = decodeText(await file.bytes(), path);
  try {
    const result = Value.Decode(savedResult, JSON.parse(text));
    latencies.addEncoded(result.histogram);
    return result;
  } catch {
    throw usageError(`${path} is not a benchmark result`, "create it with: pyralog bench -o json");
  }
}
