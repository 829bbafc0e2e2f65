// `bun run powercut --rounds N --fs ext4|xfs [--io buffered|direct] [--seed S]` simulates power
// loss under load. Requires root. Prints a JSON summary and exits with 1 on a violation.

import { parseArgs } from "node:util";
import { exitOnSignals } from "../harness/process/child.ts";
import { powercut } from "./node/scenarios.ts";
import { isClean } from "./node/rounds.ts";

const { values } = parseArgs({
  options: {
    rounds: { type: "string", default: "40" },
    fs: { type: "string", default: "ext4" },
    io: { type: "string", default: "buffered" },
    seed: { type: "string", default: String(Date.now() % 2 ** 31) },
  },
});
if (values.fs !== "ext4" && values.fs !== "xfs") {
  console.error(`--fs is ext4 or xfs, not ${values.fs}`);
  process.exit(2);
}
if (values.io !== "buffered" && values.io !== "direct") {
  console.error(`--io is buffered or direct, not ${values.io}`);
  process.exit(2);
}

exitOnSignals();
const summary = await powercut(values.fs, values.io, Number(values.rounds), Number(values.seed));
console.log(JSON.stringify(summary));
process.exit(isClean(summary) ? 0 : 1);
