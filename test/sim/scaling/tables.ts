// Formats measurements as the Markdown tables of test/sim/scaling/README.md.

import type { Measurement, Work } from "./measure.ts";

function format(value: number): string {
  return value.toLocaleString("en-US", { maximumSignificantDigits: 3 });
}

function cell({ messages, bytes, statements }: Work): string {
  return statements === 0 ? "none" : [messages, bytes, statements].map(format).join(" / ");
}

function table(title: string, header: string[], rows: (string | number)[][]): string {
  const lines = [header, header.map((_, i) => (i === 0 ? ":--" : "--:")), ...rows];
  return `### ${title}\n\n${lines.map((line) => `| ${line.join(" | ")} |`).join("\n")}\n`;
}

export function formatTables(results: readonly Measurement[]): string {
  const bySize = results.filter(({ idlePartitions }) => idlePartitions === 0);
  const idleSize = results.find(({ idlePartitions }) => idlePartitions > 0)?.nodes;
  return [
    "Each cell shows messages / bytes / statements.\n",
    table(
      "Under load",
      [
        "Strategy",
        "Nodes",
        "Busiest node, per record",
        "Mean node, per record",
        "Controller thread, per second",
        "Metadata records per second",
      ],
      bySize.map((row) => [
        row.strategy,
        row.nodes,
        ...[row.busiest, row.mean, row.controller].map(cell),
        row.metadataRecords,
      ]),
    ),
    table(
      "Without clients, per node and second",
      ["Strategy", "Nodes", "Controller", "Busiest other voter", "Busiest learner"],
      bySize.map(({ strategy, nodes, idle }) => [
        strategy,
        nodes,
        ...[idle.controller, idle.voter, idle.learner].map(cell),
      ]),
    ),
    table(
      `Idle partitions on ${idleSize} nodes`,
      [
        "Strategy",
        "Idle partitions",
        "Busiest node, per record",
        "Controller without clients, per second",
      ],
      results
        .filter(({ nodes }) => nodes === idleSize)
        .map((row) => [
          row.strategy,
          format(row.idlePartitions),
          cell(row.busiest),
          cell(row.idle.controller),
        ]),
    ),
  ].join("\n");
}
