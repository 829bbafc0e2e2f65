// Starts Pyralog for a test, from the sources unless TEST_EXECUTABLE names an executable. The test runner
// sets that variable to the executable that it has just built.

import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import { root } from "../tools/tools.ts";
import type { Launcher, ServerKind, ServerOptions } from "./server.ts";

/** Returns the command that runs Pyralog, without arguments. */
export function nodeCommand(): readonly string[] {
  const executable = process.env["TEST_EXECUTABLE"];
  if (executable === undefined) return [process.execPath, join(root, "src", "main.ts")];
  if (!existsSync(executable))
    throw new Error(`TEST_EXECUTABLE names ${executable}, which does not exist`);
  return [resolve(executable)];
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
