// The client for the control socket of `pyralog dev`. Other commands also use it to discover a dev
// cluster when no address is given.

import { existsSync, readFileSync } from "node:fs";
import { join, relative, resolve } from "node:path";
import type { ControlResponse, NodeView } from "../../contracts/operations/dev_cluster.ts";
import { CommandError, CommandExit, usageError } from "../command_error.ts";
import type { CredentialOptions } from "../credentials.ts";

/** The default data directory of `pyralog dev`. */
export const devDirectory = "./pyralog-dev";
/** The operating system limits the length of a Unix socket path. */
const socketBytesMax = 100;
/** A hung `pyralog dev` must not block other commands. */
const discoveryTimeoutMs = 1000;

export function socketPath(directory: string): string {
  const path = join(resolve(directory), "dev.sock");
  const relativePath = relative(process.cwd(), path);
  const shorter = relativePath.length < path.length ? relativePath : path;
  if (Buffer.byteLength(shorter) <= socketBytesMax) return shorter;
  throw usageError(`the path ${shorter} is too long for a socket`, "use a shorter --dir");
}

export function loginPath(directory: string): string {
  return join(directory, "dev-login.json");
}

/** How commands log in to the dev cluster in the directory. */
export function savedLogin(directory: string): CredentialOptions {
  if (!existsSync(loginPath(directory))) return {};
  return JSON.parse(readFileSync(loginPath(directory), "utf8")) as CredentialOptions; // proof: `pyralog dev` writes it
}

/** Returns null if no dev cluster is running in the directory. */
export async function sendControl(
  directory: string,
  path: string,
  signal: AbortSignal | null = null,
): Promise<ControlResponse | null> {
  let response: Response;
  try {
    const unix = socketPath(directory);
    response = await fetch(`http://dev/${path}`, { unix, method: "POST", signal });
  } catch (error) {
    const code = codeOf(error);
    if (code === "ENOENT" || code === "ECONNREFUSED" || code === "FailedToOpenSocket") return null;
    throw directoryError(directory, error);
  }
  return (await response.json()) as ControlResponse; // proof: it comes from serveControl
}

function codeOf(error: unknown): unknown {
  return error instanceof Error && "code" in error ? error.code : null;
}

/**
 * Converts a file system error about the directory into a CommandError. Other errors pass through.
 */
export function directoryError(directory: string, error: unknown): unknown {
  const code = codeOf(error);
  const next = "use another directory: --dir PATH";
  if (code === "ENOTDIR" || code === "EEXIST")
    return new CommandError(CommandExit.failed, `${directory} is not a directory`, next);
  if (code !== "EACCES" && code !== "EPERM" && code !== "EROFS") return error;
  const message = existsSync(socketPath(directory))
    ? `the cluster in ${directory} belongs to another user`
    : `permission denied: ${directory}`;
  return new CommandError(CommandExit.failed, message, `${next} · or fix its permissions`);
}

/** Returns the nodes of the dev cluster in the working directory, or null if there is none. */
export async function findDevCluster(): Promise<readonly NodeView[] | null> {
  if (!existsSync(socketPath(devDirectory))) return null;
  try {
    const reply = await sendControl(
      devDirectory,
      "status",
      AbortSignal.timeout(discoveryTimeoutMs),
    );
    return reply?.nodes ?? null;
  } catch (error) {
    // Ignore a cluster that belongs to another user or does not respond.
    const isOther = error instanceof CommandError;
    if (isOther || (error instanceof Error && error.name === "TimeoutError")) return null;
    throw error;
  }
}
