// `bun test/cluster/chaos/full_disk.ts --rounds N [--seed S]` repeatedly fills and frees the disk under load.
// Requires root. Prints a JSON summary and exits with 1 on a violation.

import { parseArgs } from "node:util";
import { exitOnSignals } from "../../harness/process/child.ts";
import { fullDisk } from "./node/scenarios.ts";
import { isClean } from "./node/rounds.ts";

const { values } = parseArgs({
  options: {
    rounds: { type: "string", default: "20" },
    seed: { type: "string", default: String(Date.now() % 2 ** 31) },
  },
});

exitOnSignals();
const summary = await fullDisk(Number(values.rounds), Number(values.seed));
console.log(JSON.stringify(summary));
process.exit(isClean(summary) ? 0 : 1);
