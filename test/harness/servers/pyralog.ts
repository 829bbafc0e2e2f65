// Starts Pyralog for a test. Uses PYRALOG_BIN if set, then dist/pyralog, then the sources.

import { existsSync } from "node:fs";
import { join } from "node:path";
import { root } from "../tools/tools.ts";
import type { Launcher, ServerKind, ServerOptions } from "./server.ts";

/** Returns the command that runs Pyralog, without arguments. */
export function nodeCommand(): readonly string[] {
  const override = process.env["PYRALOG_BIN"];
  if (override !== undefined) {
    if (!existsSync(override))
      throw new Error(`PYRALOG_BIN names ${override}, which does not exist`);
    return [override];
  }
  const compiled = join(root, "dist", "pyralog");
  if (existsSync(compiled)) return [compiled];
  const source = join(root, "src", "main.ts");
  if (existsSync(source)) return [process.execPath, source];
  throw new Error(`neither ${compiled} nor ${source} exists; build with: bun run build`);
}

function settings(options: ServerOptions): string[] {
  const all: string[] = [];
  for (const [name, value] of Object.entries(options.kafka ?? {})) {
    all.push("--set", `kafka.${name.replaceAll(".", "_")}=${value}`);
  }
  const { saslPort, authorization } = options;
  const security = {
    ...(saslPort !== undefined && {
      "listeners.sasl.bind_addr": `127.0.0.1:${saslPort}`,
      "listeners.sasl.authentication": "SCRAM-SHA-256",
    }),
    ...(authorization && {
      "security.authorization": "on",
      "security.super_users": authorization.superUser,
      "security.allow_everyone_if_no_acl_found": authorization.allowsUnprotected,
    }),
  };
  for (const [name, value] of Object.entries({ ...security, ...options.node })) {
    all.push("--set", `${name}=${value}`);
  }
  return all;
}

export const node: ServerKind = {
  name: "pyralog",
  async prepare(options: ServerOptions, _folder: string, dataDir: string): Promise<Launcher> {
    const command = nodeCommand();
    return {
      command: async (port, executable) => [
        ...(executable ?? command),
        ...["--set", `server.bind_addr=127.0.0.1:${port}`],
        ...["--set", "server.http_addr=127.0.0.1:0"],
        ...["--set", `server.data_dir=${dataDir}`],
        ...settings(options),
      ],
      async ready(log) {
        if (!/ready in [\d.]+ m?s/.test(log)) return undefined;
        return /Kafka\s+(\S+:\d+)/.exec(log)?.[1];
      },
      cleanExits: [0],
    };
  },
};
