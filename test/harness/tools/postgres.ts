// Debian's PostgreSQL.

import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { installPackages } from "./tools.ts";

const prefix = "/usr/lib/postgresql";
/** PostgreSQL does not run as root. */
export const asPostgres = [
  "setpriv",
  "--reuid=postgres",
  "--regid=postgres",
  "--clear-groups",
  "--pdeathsig=QUIT",
];

/** Returns the folder with the server's programs. */
export function installPostgres(): string {
  const find = () =>
    existsSync(prefix) ? new Bun.Glob("*/bin/initdb").scanSync(prefix).next().value : undefined;
  if (find() === undefined) installPackages("PostgreSQL", "postgresql");
  return dirname(join(prefix, find()));
}
