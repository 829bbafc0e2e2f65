// Starts the null broker, which shows the limit of the client and the machine.

import { join } from "node:path";
import { freePort, scratchDir } from "../../test/harness/process/child.ts";
import { type System, type LaunchConfig, startServer } from "./system.ts";

export function prepare(): LaunchConfig {
  const port = freePort();
  return {
    name: "null",
    version: `Bun ${Bun.version}`,
    config: "parses and acknowledges",
    topicConfigs: {},
    dataDir: "",
    command: [process.execPath, join(import.meta.dir, "null_server.ts"), String(port)],
    folder: scratchDir("null"),
    address: `127.0.0.1:${port}`,
  };
}

export function start(): Promise<System> {
  return startServer(prepare(), 10_000);
}
