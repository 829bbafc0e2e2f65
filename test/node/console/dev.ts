// Starts `pyralog dev` in a temporary folder.

import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { RunningCli } from "../../harness/process/cli.ts";
import { raftTimeoutsEnv } from "../../harness/servers/cluster.ts";
import { until } from "../../harness/until.ts";

export async function startDev(...args: readonly string[]) {
  const folder = scratchDir("demo");
  const dev = new RunningCli(["dev", "--dir", folder, ...args], { env: raftTimeoutsEnv });
  await until("the dev cluster is ready", () => dev.err.includes("ready in"));
  return {
    base: /Console +(\S+)\/console/.exec(dev.err)?.[1] ?? "",
    async [Symbol.asyncDispose]() {
      dev.signal("SIGINT");
      const code = await dev.waitForExit();
      removeScratchDir(folder);
      if (code !== 0) throw new Error(`pyralog dev exited with ${code}\n${dev.err}`);
    },
  };
}
