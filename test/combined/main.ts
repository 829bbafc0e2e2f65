// `bun run combined`: every feature at once on a real cluster, under faults; see scenario.ts.

import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { Command } from "commander";
import { enterNamespace } from "../chaos/cluster/network.ts";
import { exitOnSignals } from "../harness/process/child.ts";
import { needMinio } from "../harness/servers/object_stores.ts";
import { cacheDir, needTool, run } from "../harness/tools/tools.ts";
import { billingCommand } from "./application.ts";
import { installPostgres } from "./postgres.ts";
import { runCombined } from "./scenario.ts";

const command = new Command("bun run combined")
  .option("--minutes <count>", "how long to inject faults; 0 runs only the first six", Number, 45)
  .option("--seed <number>", "selects the faults and the data", Number, Date.now() % 1e6)
  .option("--no-restarts", "restart no node after the first six faults, to look for memory leaks")
  .parse();
const { minutes, restarts, seed } = command.opts<{
  minutes: number;
  restarts: boolean;
  seed: number;
}>();
if (!(minutes >= 0 && Number.isInteger(seed)))
  command.error("--minutes must be at least 0, and --seed must be an integer");

// The namespace has no network access, so install everything first.
needMinio();
installPostgres();
needTool("ip", "iproute2");
needTool("mkfs.ext4", "e2fsprogs");
needTool("fsfreeze", "util-linux");
await billingCommand();
await enterNamespace();
exitOnSignals();

// Five disk images on one device would stall each other's syncs, so they are kept in memory. A power
// cut still discards whatever the file system in an image has not synced. The mount is private to
// the namespace.
const scratch = "/dev/shm";
run(["mount", "-t", "tmpfs", "tmpfs", scratch], ".");
process.env["TMPDIR"] = scratch;

const logFolder = join(cacheDir, "combined", String(seed));
rmSync(logFolder, { recursive: true, force: true });
mkdirSync(logFolder, { recursive: true });
console.log(`--minutes ${minutes} --seed ${seed}; logs are in ${logFolder}`);
const hasPassed = await runCombined({ minutes, restarts, seed, logFolder }).catch(
  (error: unknown) => {
    console.error(error);
    return false;
  },
);
console.log(hasPassed ? "passed" : `FAILED; logs are in ${logFolder}`);
process.exit(hasPassed ? 0 : 1);
