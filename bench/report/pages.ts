// Generates every file that quotes the results of a release.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { root } from "../../test/harness/tools/tools.ts";
import { capacityPage } from "./capacity.ts";
import { format, table } from "./markdown.ts";
import { performanceChart, performancePage } from "./performance.ts";
import { type Measurements, measurementsOf, readResults, resultsPath } from "./results.ts";
import { rowOf } from "./rows.ts";
import { targetsPage } from "./targets.ts";

const readmeRows = [
  ["Time from start to the first acknowledged write", "startup/1", "startup_ms"],
  ["Memory at full load", "saturation/large-batches/1", "rss_mb"],
  ["CPU to write and read 10,000 records of 1 KB per second", "typical/1-group/1", "cores"],
  ["Median time to acknowledge one write", "latency/1", "p50_us"],
  ["100-byte records written in 1 MB batches", "saturation/large-batches/1", "records_per_s"],
] as const;

function readPublished(path: string): string {
  return readFileSync(join(root, path), "utf8");
}

function readmeTable(measured: Measurements): string {
  const rows = readmeRows.map(([label, key, figure]) => {
    const { cells, isLoss, isClose } = rowOf(measured, label, key, figure);
    const [ours = "", theirs = ""] = cells.slice(1).map((cell) => cell.replace(" †", ""));
    if (isClose) return [label, ours, theirs];
    return isLoss ? [label, ours, `**${theirs}**`] : [label, `**${ours}**`, theirs];
  });
  return table(["", "Pyralog", "Kafka"], rows);
}

/** Fills in the README's only table, and each figure that is the text of a link after certain words. */
function readme(measured: Measurements): string {
  const milliseconds = (key: string, figure: string) =>
    `about ${format(measured.median(key, figure), 2)} ms`;
  const httpRate = format(measured.median("http/write-1000/1", "records_per_s"));
  const figures = {
    "consume the first record in": milliseconds("test-start/1", "first_record_ms"),
    "partitions take writes again": `about ${format(measured.median("cold/crash/3", "pause_ms") / 1000, 2)} s`,
    "One node stores": `${httpRate} JSON records per second`,
  };
  return Object.entries(figures).reduce(
    (text, [words, figure]) => {
      const link = new RegExp(`(?<=${words} \\[)[^\\]]+`);
      if (!link.test(text)) throw new Error(`README.md has no link after "${words}"`);
      return text.replace(link, figure);
    },
    readPublished("README.md").replace(/^\|.*(\n\|.*)+/m, readmeTable(measured)),
  );
}

/** Returns the text of each file by its path. */
export function pagesOf(measured: Measurements): Record<string, string> {
  return {
    "README.md": readme(measured),
    "docs/performance.md": performancePage(measured, readPublished("docs/performance.md")),
    "docs/performance/kafka.svg": performanceChart(measured),
    "docs/capacity.md": capacityPage(measured),
    "bench/targets.md": targetsPage(measured),
  };
}

/** Generates the pages in `folder` from the results there. */
export function writePages(folder = root): void {
  const measured = measurementsOf(readResults(join(folder, resultsPath)));
  for (const [path, text] of Object.entries(pagesOf(measured))) {
    mkdirSync(dirname(join(folder, path)), { recursive: true });
    writeFileSync(join(folder, path), text);
    console.error(`wrote ${join(folder, path)}`);
  }
}
