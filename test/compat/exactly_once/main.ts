// `bun run exactly-once`: runs transactional applications under kills; see scenario.ts.

import { Command, Option } from "commander";
import { copysetStrategies as strategies } from "../../../src/contracts/log/copyset.ts";
import { exitOnSignals } from "../../harness/process/child.ts";
import { applications } from "./applications.ts";
import { type Options, runExactlyOnce } from "./scenario.ts";

const names = Object.keys(applications);
const options = new Command("bun run exactly-once")
  .addOption(new Option("--apps <names...>", "applications").choices(names).default(names))
  .addOption(
    new Option("--strategies <names...>", "copyset strategies")
      .choices(strategies)
      .default(strategies),
  )
  .option("--nodes <count>", "cluster size", Number, 5)
  .option("--records <count>", "input records", Number, 100_000)
  .option("--rounds <count>", "kills of a node and of an application instance", Number, 3)
  .parse()
  .opts<
    Omit<Options, "strategy"> & { apps: (keyof typeof applications)[]; strategies: string[] }
  >();

exitOnSignals();
for (const name of options.apps) {
  for (const strategy of options.strategies) {
    const crashes = await runExactlyOnce(applications[name], { ...options, strategy });
    console.log(
      `${name}, ${strategy}: ${options.records} records exactly once, ${crashes} unplanned restarts`,
    );
  }
}
process.exit(0);
