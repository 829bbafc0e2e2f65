// `pyralog user ...`: manage the users that log in with a password.

import { fchmodSync, fstatSync } from "node:fs";
import type { Client } from "../client/client.ts";
import { openToNetwork } from "../contracts/operations/health.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { type Target, withClient } from "./connect.ts";
import { generateSecret } from "./credentials.ts";
import { confirm, type Format, printMessage, show, writeOutput } from "./terminal.ts";
import { decodeSecret } from "../text/decode.ts";

const healthTimeoutMs = 1000;

export async function list(target: Target, format: Format): Promise<void> {
  const users = await withClient(target, (client) => client.admin.users.list());
  await show(format, users, users, [
    { header: "USER", value: ({ name }) => name },
    {
      header: "MECHANISMS",
      value: ({ mechanisms }) => mechanisms.map(({ mechanism }) => mechanism).join(","),
    },
  ]);
}

/** Prints the password if it was generated. */
export async function setPassword(
  target: Target,
  format: Format,
  command: "create" | "set-password",
  name: string,
  { passwordStdin = false }: { readonly passwordStdin?: boolean },
): Promise<void> {
  if (passwordStdin && process.stdin.isTTY)
    printMessage("type the password, then Enter and Ctrl-D");
  const password = passwordStdin
    ? decodeSecret(await Bun.stdin.bytes(), "standard input")
    : generateSecret();
  await withClient(target, async ({ admin }) => {
    const { users } = admin;
    const exists = (await users.list()).some((user) => user.name === name);
    if (exists && command === "create")
      throw new CommandError(
        CommandExit.rejected,
        `user "${name}" already exists`,
        `pyralog user set-password ${name}`,
      );
    if (!exists && command === "set-password")
      throw new CommandError(
        CommandExit.notFound,
        `user "${name}" does not exist`,
        `pyralog user create ${name}`,
      );
    await users.setPassword(name, password);
    if (command === "create") await warnIfOpen(admin);
  });
  printMessage(`${command === "create" ? "created" : "changed the password of"} user "${name}"`);
  if (passwordStdin) return;
  // The shell has created the file of a redirection with the default permissions.
  const output = fstatSync(process.stdout.fd);
  if (output.isFile() && output.size === 0 && output.uid === process.getuid?.())
    fchmodSync(process.stdout.fd, 0o600);
  if (format === "json" || format === "yaml") await show(format, { name, password }, [], []);
  else await writeOutput(`${password}\n`);
}

/** A user suggests a protection that an open cluster does not have. */
async function warnIfOpen(admin: Client["admin"]): Promise<void> {
  // The password must be printed even if the health report is forbidden, or the server is Kafka.
  const [report] = await Promise.allSettled([admin.health(healthTimeoutMs)]);
  if (report.status === "rejected") return;
  for (const { code, message, remedy } of report.value.warnings)
    if (code === openToNetwork.code) printMessage(`warning: ${message}; ${remedy}`);
}

export async function remove(
  target: Target,
  name: string,
  { yes = false, force = false }: { readonly yes?: boolean; readonly force?: boolean },
): Promise<void> {
  await withClient(target, async ({ admin }) => {
    await confirm(`Delete user "${name}" and disconnect its clients?`, yes);
    await admin.users.delete(name, { force });
  });
  printMessage(`deleted user "${name}"; its ACLs and quotas remain`);
}
