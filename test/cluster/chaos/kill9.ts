// `bun test/cluster/chaos/kill9.ts --rounds N [--seed S]` kills the node repeatedly under load. Prints a
// JSON summary and exits with 1 on a violation.

import { parseArgs } from "node:util";
import { exitOnSignals } from "../../harness/process/child.ts";
import { kills } from "./node/scenarios.ts";
import { isClean } from "./node/rounds.ts";

const { values } = parseArgs({
  options: {
    rounds: { type: "string", default: "50" },
    seed: { type: "string", default: String(Date.now() % 2 ** 31) },
  },
});

exitOnSignals();
const summary = await kills(Number(values.rounds), Number(values.seed));
console.log(JSON.stringify(summary));
process.exit(isClean(summary) ? 0 : 1);
