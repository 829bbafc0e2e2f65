// `bun run striping SCENARIO...`: shows the promises of docs/concepts/copyset_strategies.md on real
// nodes with limited disks. Needs root.

import { Argument, Command } from "commander";
import { exitOnSignals } from "../../test/harness/process/child.ts";
import { rounded } from "../harness/stats.ts";
import { coordinator } from "./coordinators.ts";
import { writeStripingPage } from "./page.ts";
import { saveFigures } from "./results.ts";
import { faults, growth, type Outcome, rate, size, skew, skewOfKafka } from "./scenarios.ts";

const scenarios: Readonly<Record<string, () => Promise<Outcome>>> = {
  size,
  rate,
  growth,
  skew,
  "skew-kafka": skewOfKafka,
  faults,
  coordinator,
};

const program = new Command("bun run striping")
  .addArgument(new Argument("<scenarios...>").choices(Object.keys(scenarios)))
  .option("--save", "put the figures in bench/striping/README.md")
  .parse();

exitOnSignals();
let isPassed = true;
for (const [name, scenario] of Object.entries(scenarios)) {
  if (!program.args.includes(name)) continue;
  console.log(name);
  const startMs = performance.now();
  const { figures, checks } = await scenario();
  console.log(`  took ${Math.round((performance.now() - startMs) / 1000)} s`);
  for (const [key, value] of Object.entries(figures)) console.log(`  ${key} ${rounded(value)}`);
  for (const [promise, isKept] of Object.entries(checks))
    console.log(`  ${isKept ? "ok" : "FAILED"}: ${promise}`);
  isPassed &&= Object.values(checks).every(Boolean);
  if (program.opts<{ save?: true }>().save) {
    saveFigures(name, figures);
    writeStripingPage();
  }
}
process.exit(isPassed ? 0 : 1);
