// Measures the time from exec to the first acknowledged record in a new topic, and the RSS of the
// idle node afterward. Formatting Kafka's data directory is not counted.

import { removeScratchDir } from "../../test/harness/process/child.ts";
import { treeRssBytes } from "../../test/harness/process/proc.ts";
import { startUntilAcknowledged } from "../harness/first_ack.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side } from "../harness/rounds.ts";
import { prepareSystem, type SystemName } from "../systems/systems.ts";

export async function benchStartup(options: Options): Promise<void> {
  const idleMs = options.quick ? 0 : 2000;
  // The HTTP listener is on by default, so it counts.
  const settings = ["server.http_addr=127.0.0.1:0", ...options.settings];
  const sideOf = (name: SystemName): Side => ({
    name,
    async measure() {
      const config = prepareSystem(name, { ...options, settings });
      const { child, millis } = await startUntilAcknowledged(config);
      await Bun.sleep(idleMs);
      const rssBytes = treeRssBytes(child.pid);
      child.kill("SIGKILL");
      await child.exited;
      removeScratchDir(config.folder);
      return { startup_ms: millis, rss_mb: rssBytes / 1e6 };
    },
  });
  await compare([sideOf("pyralog"), ...options.systems.map(sideOf)], options);
}
