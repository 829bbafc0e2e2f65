// `bun run powercut --rounds N --fs ext4|xfs [--io mixed|buffered|direct] [--seed S]` simulates
// power loss under load. Requires root. Prints a JSON summary and exits with 1 on a violation.
// `--workload reclaim` aims the cuts at segment merges and compaction.

import { parseArgs } from "node:util";
import { exitOnSignals } from "../../harness/process/child.ts";
import { powercut } from "./node/scenarios.ts";
import { powercutReclaim } from "./node/reclaim.ts";
import { isClean } from "./node/rounds.ts";

const { values } = parseArgs({
  options: {
    rounds: { type: "string", default: "40" },
    workload: { type: "string", default: "produce" },
    fs: { type: "string", default: "ext4" },
    io: { type: "string", default: "mixed" },
    seed: { type: "string", default: String(Date.now() % 2 ** 31) },
  },
});
if (values.fs !== "ext4" && values.fs !== "xfs") {
  console.error(`--fs is ext4 or xfs, not ${values.fs}`);
  process.exit(2);
}
if (values.io !== "mixed" && values.io !== "buffered" && values.io !== "direct") {
  console.error(`--io is mixed, buffered or direct, not ${values.io}`);
  process.exit(2);
}
if (values.workload !== "produce" && values.workload !== "reclaim") {
  console.error(`--workload is produce or reclaim, not ${values.workload}`);
  process.exit(2);
}

exitOnSignals();
if (values.workload === "reclaim") {
  const result = await powercutReclaim(
    values.fs,
    values.io,
    Number(values.rounds),
    Number(values.seed),
  );
  console.log(JSON.stringify(result));
  process.exit(result.compactedAway > 0 ? 0 : 1);
}
const summary = await powercut(values.fs, values.io, Number(values.rounds), Number(values.seed));
console.log(JSON.stringify(summary));
process.exit(isClean(summary) ? 0 : 1);
