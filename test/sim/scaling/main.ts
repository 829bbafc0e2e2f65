// `bun run scaling`: counts each node's work in simulated clusters. See test/sim/scaling/README.md.

import { join } from "node:path";
import { Command } from "commander";
import { countStatements } from "./statements.ts";
import { formatTables } from "./tables.ts";

const program = new Command("bun run scaling")
  .description("Counts messages, bytes and statements per node in simulated clusters.")
  .option("--nodes <counts...>", "cluster sizes", ["3", "10", "25", "50"])
  .option("--json", "print JSON instead of tables")
  .option("--write", "also update test/sim/scaling/README.md")
  .parse();
const options = program.opts<{ nodes: string[]; json?: true; write?: true }>();
const sizes = options.nodes.map(Number);
if (!sizes.every((size) => Number.isInteger(size) && size > 0))
  program.error("--nodes takes positive integers");

// The core must not load before this call.
countStatements();
const { copysetStrategies } = await import("../../../src/contracts/log/copyset.ts");
const { measure } = await import("./measure.ts");

const shapes = [
  ...sizes.map((nodes) => ({ nodes, idlePartitions: 0 })),
  { nodes: 10, idlePartitions: 2000 },
];
const results = copysetStrategies.flatMap((strategy) =>
  shapes.map((shape) => {
    console.error(`${strategy}: ${shape.nodes} nodes, ${shape.idlePartitions} idle partitions`);
    return measure({ strategy, ...shape });
  }),
);
console.log(options.json ? JSON.stringify(results) : formatTables(results));
if (options.write) {
  const page = Bun.file(join(import.meta.dir, "README.md"));
  const section = /(?<=\n## Results\n\n).*?(?=\n## )/s;
  await page.write((await page.text()).replace(section, formatTables(results)));
}
