// Debian's PostgreSQL, with logical decoding, in a temporary directory.

import { join } from "node:path";
import { SQL } from "bun";
import { Child, output, scratchDir, waitUntil } from "../../../harness/process/child.ts";
import { asPostgres, installPostgres } from "../../../harness/tools/postgres.ts";
import { deadlineMs } from "../tasks.ts";
import type { Fixture } from "../workload.ts";

/** Listens on the default port, which is free in the scenario's network namespace. */
export async function startPostgres({ cleanup, logFolder }: Fixture): Promise<SQL> {
  const programs = installPostgres();
  const cwd = scratchDir("postgres");
  const env = { LC_ALL: "C", PGDATA: cwd, PGPORT: "5432" };
  await output(["chown", "postgres", cwd]);
  await output(
    [...asPostgres, join(programs, "initdb"), "--no-sync", "--auth=trust", "--encoding=UTF8"],
    { cwd, env },
  );
  const settings = [
    "--wal_level=logical",
    "--fsync=off",
    "--listen_addresses=127.0.0.1",
    "--unix_socket_directories=",
  ];
  const server = new Child({
    command: [...asPostgres, join(programs, "postgres"), ...settings],
    logPath: join(logFolder, "postgres.log"),
    cwd,
    env,
  });
  cleanup.defer(async () => {
    server.kill("SIGQUIT");
    await server.exited;
  });
  await waitUntil(
    "PostgreSQL starts",
    server,
    deadlineMs,
    () => server.log().includes("ready to accept") || undefined,
  );
  return new SQL("postgres://postgres@127.0.0.1:5432/postgres", { max: 1 });
}
