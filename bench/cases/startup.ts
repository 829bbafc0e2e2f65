// Measures the time from exec to the first acknowledged Produce, on an empty data directory and
// then on an existing one.

import { removeScratchDir } from "../../test/harness/process/child.ts";
import { startUntilAcknowledged } from "../harness/first_ack.ts";
import type { Options } from "../harness/options.ts";
import type { LaunchConfig } from "../systems/system.ts";
import { type SystemName, prepareSystem } from "../systems/systems.ts";
import { treeRssBytes } from "../../test/harness/process/proc.ts";
import { publish, sideReport } from "../report/report.ts";
import { type Figures, runRounds, type Side } from "../harness/rounds.ts";

const stopDeadlineMs = 20_000;

async function startOnce(
  launchConfigs: LaunchConfig,
): Promise<{ millis: number; rssBytes: number }> {
  const { child, millis } = await startUntilAcknowledged(launchConfigs);
  try {
    return { millis, rssBytes: treeRssBytes(child.pid) };
  } finally {
    await child.stop(stopDeadlineMs);
  }
}

function sideOf(name: SystemName, options: Options, systems: Map<string, LaunchConfig>): Side {
  let launchConfigs: LaunchConfig | undefined;
  return {
    name,
    prepare() {
      launchConfigs = prepareSystem(name, options, true);
      systems.set(name, launchConfigs);
      return Promise.resolve();
    },
    async measure(): Promise<Figures> {
      if (launchConfigs === undefined) throw new Error("call prepare before measure");
      const empty = await startOnce(launchConfigs);
      const existing = await startOnce(launchConfigs);
      removeScratchDir(launchConfigs.folder);
      return { empty_ms: empty.millis, existing_ms: existing.millis, rss_mb: empty.rssBytes / 1e6 };
    },
  };
}

export async function benchStartup(options: Options, command: string): Promise<void> {
  const systems = new Map<string, LaunchConfig>();
  const names = [options.subject, ...options.systems];
  const sides = names.map((name) => sideOf(name, options, systems));
  for (const side of sides) {
    console.error(`warming up ${side.name} ...`);
    await side.prepare(-1);
    await side.measure(-1);
  }
  const runs = await runRounds(sides, options);
  const [ours, ...others] = names.map((name) => {
    const system = systems.get(name);
    if (system === undefined) throw new Error(`${name} was not prepared`);
    return { ...sideReport({ name, system }, runs), folder: system.folder };
  });
  if (ours === undefined) throw new Error("no server was started");
  publish({
    options,
    folder: ours.folder,
    shape: { from: "exec", to: "first acknowledged produce" },
    ours,
    others,
    compared: { empty_ms: "cost", existing_ms: "cost" },
    command,
  });
}
