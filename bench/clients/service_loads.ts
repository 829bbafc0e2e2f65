// `bun run bench:service [LOAD...]`: the loads of a service that sends one job at a time, is mostly idle, and
// has outages. One node runs beside BullMQ on one Redis, and beside another Pyralog executable.

import { join } from "node:path";
import { Argument, Command } from "commander";
import { exitOnSignals } from "../../test/harness/process/child.ts";
import { runRounds } from "../harness/rounds.ts";
import { median, pairRatios, rounded } from "../harness/stats.ts";
import { startQueueSystems } from "./queue_systems.ts";

/** Whether BullMQ can run the load. service_loads.mjs describes each one. */
const loads: Readonly<Record<string, boolean>> = {
  "send-50": true,
  "send-1000": true,
  "idle-queues": true,
  "last-attempts": true,
  "http-jobs": false,
  "http-carried": false,
  "http-wakeups": false,
  outage: false,
  compressed: false,
};

const command = new Command("bun run bench:service")
  .addArgument(new Argument("[loads...]").choices(Object.keys(loads)).default(Object.keys(loads)))
  .option("--pairs <count>", "rounds, in each of which every system runs once", Number, 9)
  .option("--baseline <path>", "also run this Pyralog executable, with the current client")
  .parse();
const { pairs, baseline } = command.opts<{ pairs: number; baseline?: string }>();
const selected: readonly string[] = command.processedArgs[0];

exitOnSignals();
for (const load of selected) {
  // New servers for each load, because idle queues of an earlier one would count toward the next.
  await using peers = await startQueueSystems(join(import.meta.dir, "service_loads.mjs"), baseline);
  const sides = peers.systems
    .filter(({ system }) => system !== "bullmq" || loads[load])
    .map((target) => ({
      name: target.label,
      measure: async (round: number) => JSON.parse(await peers.run(target, { load, round })),
    }));
  for (const side of sides) await side.measure(-1);
  const runs = await runRounds(sides, { pairs, gateTries: 3 });
  for (const figure of Object.keys(runs.get("pyralog")?.[0]?.figures ?? {})) {
    const samplesOf = (side: string) =>
      (runs.get(side) ?? []).map(({ figures }) => figures[figure] ?? NaN);
    const cells = sides.map(({ name }) => {
      const ratio = rounded(median(pairRatios(samplesOf("pyralog"), samplesOf(name))));
      return `${name} ${rounded(median(samplesOf(name)))}${name === "pyralog" ? "" : ` (ratio ${ratio})`}`;
    });
    console.log(`${load}, ${figure}: ${cells.join(", ")}`);
  }
}
