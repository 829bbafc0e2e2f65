// `bun run chaos`: workloads on a cluster of real processes, under faults. Requires root.

import { mkdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { Argument, Command } from "commander";
import { compileThrottledDevice } from "../../harness/disks/throttled_device.ts";
import { enterNamespace, installEmulator } from "../../harness/network/emulated_links.ts";
import { exitOnSignals } from "../../harness/process/child.ts";
import { installBackend } from "../../harness/servers/object_stores.ts";
import { previousExecutable } from "../../harness/tools/releases.ts";
import { cacheDir, needTool, run } from "../../harness/tools/tools.ts";
import { createFilter } from "./cluster/network.ts";
import { faults, faultsOf } from "./faults/faults.ts";
import { defaults, type Plan, presets } from "./presets.ts";
import { runScenario } from "./scenario.ts";
import { workloadKinds, workloadsOf } from "./workloads/workloads.ts";

function numberOf(text: string): number {
  return Number(text) >= 0
    ? Number(text)
    : command.error(`"${text}" is not a number of at least 0`);
}

function pairsOf(parse: (value: string) => unknown) {
  return (text: string, earlier: object = {}): object => {
    const [, key = "", value = ""] =
      /^(.+?)=(.*)/.exec(text) ?? command.error(`"${text}" is not KEY=VALUE`);
    return { ...earlier, [key]: parse(value) };
  };
}

const rows = Object.entries(presets).map(
  ([name, each]) => `  ${name.padEnd(18)}${each.description}`,
);
const command: Command = new Command("bun run chaos")
  .addArgument(new Argument("[preset]").default("mixed"))
  .option("--small", "run the preset at its small size")
  .option("--workloads <a,b>", Object.keys(workloadKinds).join(", "))
  .option("--faults <a,b=count>", Object.keys(faults).join(", "))
  .option("--minutes <count>", "repeat the faults at random until this time has passed", numberOf)
  .option("--seed <number>", "selects the faults and the data, but not the timing", numberOf)
  .option("--machines <count>", "the size of the cluster", numberOf)
  .option("--set <key=value>", "a setting of every node", pairsOf(String))
  .option("--size <key=value>", "one of the sizes in presets.ts", pairsOf(numberOf))
  .addHelpText("after", `\nPresets:\n${rows.join("\n")}`);
const { small, seed = Date.now() % 1e6, set, size, ...flags } = command.parse().opts();
const [name] = command.processedArgs;
const preset = presets[name] ?? command.error(`there is no preset "${name}"; see --help`);
const full = (small ? undefined : preset.full) ?? {};
const plan: Plan = {
  ...defaults,
  ...preset,
  ...full,
  ...flags,
  ...("faults" in flags && { middleFaults: undefined }),
  settings: { ...preset.settings, ...full.settings, ...set },
  sizes: { ...preset.sizes, ...full.sizes, ...size },
};

// The namespace has no network access, so install everything first.
try {
  if (faultsOf(plan.faults).includes("upgrade")) previousExecutable();
  for (const kind of workloadsOf(plan)) await kind.install?.();
} catch (error) {
  command.error(error instanceof Error ? error.message : String(error));
}
installBackend(plan.backend);
if (plan.isThrottled) compileThrottledDevice();
if (plan.faults.includes("extents")) needTool("gcc", "gcc libc6-dev");
if (plan.hasNamespaces) installEmulator();
needTool("ip", "iproute2");
needTool("nft", "nftables");
needTool("mkfs.ext4", "e2fsprogs");
await enterNamespace();
createFilter();
exitOnSignals();

// A power cut still discards whatever the file system in an image has not synced. The mount is private
// to the namespace.
if (plan.isInMemory) {
  run(["mount", "-t", "tmpfs", "tmpfs", "/dev/shm"], ".");
  process.env["TMPDIR"] = "/dev/shm";
}

const logFolder = join(cacheDir, "chaos", `${name}-${seed}`);
rmSync(logFolder, { recursive: true, force: true });
mkdirSync(logFolder, { recursive: true });
console.log(`${name} --seed ${seed}; logs are in ${logFolder}`);
try {
  await runScenario(plan, seed, logFolder);
  console.log("passed");
} catch (error) {
  console.error(error, `\nFAILED; logs are in ${logFolder}`);
  process.exitCode = 1;
}
process.exit();
