// `bun run operations`: the scenarios of this folder at full size.

import { Command, Option } from "commander";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { exitOnSignals } from "../harness/process/child.ts";
import { runCatchUp } from "./catch_up.ts";
import { runResize } from "./resize.ts";

const names = ["catch-up", "resize"];
const { scenarios, strategies, megabytes, records } = new Command("bun run operations")
  .addOption(new Option("--scenarios <names...>").choices(names).default(names))
  .addOption(
    new Option("--strategies <names...>", "for resize")
      .choices(copysetStrategies)
      .default(copysetStrategies),
  )
  .option("--megabytes <count>", "written while a node is stopped", Number, 1000)
  .option("--records <count>", "per partition before the cluster grows", Number, 50_000)
  .parse()
  .opts<{ scenarios: string[]; strategies: string[]; megabytes: number; records: number }>();

exitOnSignals();
if (scenarios.includes("catch-up")) await runCatchUp(megabytes * 1e6, console.log);
for (const strategy of scenarios.includes("resize") ? strategies : []) {
  console.log(`resize, ${strategy}`);
  await runResize({ strategy, records }, console.log);
}
process.exit(0);
