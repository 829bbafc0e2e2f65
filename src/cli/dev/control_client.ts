// The client for the control port of `pyralog dev`. Other commands also use it to discover a dev
// cluster when no address is given.

import { existsSync, readFileSync } from "node:fs";
import { resolve } from "node:path";
import type { ControlResponse, NodeView } from "../../contracts/operations/dev_cluster.ts";
import { CommandError, CommandExit } from "../command_error.ts";
import type { CredentialOptions } from "../credentials.ts";

/** The default data directory of `pyralog dev`. */
export const devDirectory = "./pyralog-dev";
/** A hung `pyralog dev` must not block other commands. */
const discoveryTimeoutMs = 1000;

/** The contents of the control file. Only the cluster's owner can read it, and so learn the URL. */
export interface ControlAddress {
  readonly pid: number;
  /** On loopback, with a random path. */
  readonly url: string;
}

export function controlPath(directory: string): string {
  return resolve(directory, "dev-control.json");
}

export function loginPath(directory: string): string {
  return resolve(directory, "dev-login.json");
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
    const { pid, url } = JSON.parse(readFileSync(controlPath(directory), "utf8")) as ControlAddress; // proof: serveControl writes it
    // A killed process leaves its file behind, and another program may have its port by now.
    if (!isOwnProcess(pid)) return null;
    response = await fetch(`${url}/${path}`, { method: "POST", proxy: false, signal });
  } catch (error) {
    const code = codeOf(error);
    const isGone = code === "ENOENT" || code === "ECONNREFUSED" || code === "ConnectionRefused";
    if (isGone || error instanceof SyntaxError) return null;
    throw directoryError(directory, error);
  }
  if (!response.ok) return null;
  return (await response.json()) as ControlResponse; // proof: it comes from serveControl
}

function isOwnProcess(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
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
  const message = existsSync(controlPath(directory))
    ? `the cluster in ${directory} belongs to another user`
    : `permission denied: ${directory}`;
  return new CommandError(CommandExit.failed, message, `${next} · or fix its permissions`);
}

/** Returns the nodes of the dev cluster in the working directory, or null if there is none. */
export async function findDevCluster(): Promise<readonly NodeView[] | null> {
  if (!existsSync(controlPath(devDirectory))) return null;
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
