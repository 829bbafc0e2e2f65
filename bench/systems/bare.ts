// Starts bare_server.ts, the control for `bun run bench http`.

import { join } from "node:path";
import { freePort, scratchDir } from "../../test/harness/process/child.ts";
import type { LaunchConfig } from "./system.ts";

export function prepare(): LaunchConfig {
  const port = freePort();
  return {
    name: "bare",
    version: `Bun ${Bun.version}`,
    config: "Elysia, the same schema, no log",
    topicConfigs: {},
    dataDir: "",
    command: [process.execPath, join(import.meta.dir, "bare_server.ts"), String(port)],
    folder: scratchDir("bare"),
    address: `127.0.0.1:${port}`,
    ready: async (address) => {
      try {
        await fetch(`http://${address}/`);
        return true;
      } catch {
        return undefined; // not listening yet; the caller has a deadline
      }
    },
  };
}
