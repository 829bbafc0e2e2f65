// Runs Debian's PostgreSQL with its defaults, as a reference for reads and conditional writes by key. Needs root.

import { join } from "node:path";
import { scratchDir } from "../../test/harness/process/child.ts";
import { asPostgres, installPostgres } from "../../test/harness/tools/postgres.ts";
import { run } from "../../test/harness/tools/tools.ts";
import type { LaunchConfig } from "./system.ts";

export function prepare(port: number): LaunchConfig {
  const programs = installPostgres();
  const folder = scratchDir("postgres");
  const dataDir = join(folder, "log");
  run(["chown", "postgres", folder], folder);
  const initdb = [join(programs, "initdb"), "--no-sync", "--auth=trust", "--locale=C", dataDir];
  run([...asPostgres, ...initdb], folder);
  const settings = [`--port=${port}`, "--listen_addresses=127.0.0.1", "--unix_socket_directories="];
  const probe = [join(programs, "pg_isready"), "--host=127.0.0.1", `--port=${port}`];
  return {
    name: "postgres",
    version: programs.split("/").at(-2) ?? "",
    config: "defaults (synchronous_commit)",
    topicConfigs: {},
    dataDir,
    command: [...asPostgres, join(programs, "postgres"), "-D", dataDir, ...settings],
    folder,
    address: `127.0.0.1:${port}`,
    ready: async () => Bun.spawnSync(probe).success || undefined,
  };
}
