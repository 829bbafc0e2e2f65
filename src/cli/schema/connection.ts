// Requests to the schema registry of the selected cluster.

import { callApi, type ClusterTarget, findHttpAddress } from "../cluster.ts";
import { CommandError, CommandExit, usageError } from "../command_error.ts";

export type Call = <T>(method: string, path: string, body?: object) => Promise<T>;

export async function connectRegistry(target: ClusterTarget, prefix = "/registry"): Promise<Call> {
  const address = await findHttpAddress(target);
  return (method, path, json) => callApi(target, address, prefix + path, { method, json });
}

/** Escapes each segment and skips undefined ones. Throws for one that `fetch` would remove. */
export function pathOf(...segments: readonly (string | number | undefined)[]): string {
  const dots = segments.find((each) => each === "." || each === "..");
  if (dots !== undefined) throw usageError(`a URL cannot contain the name "${dots}"`);
  return segments
    .map((each) => (each === undefined ? "" : `/${encodeURIComponent(each)}`))
    .join("");
}

export async function ignoreNotFound<T>(request: Promise<T>): Promise<T | null> {
  try {
    return await request;
  } catch (error) {
    if (error instanceof CommandError && error.code === CommandExit.notFound) return null;
    throw error;
  }
}

/**
 * Returns a function that reads `/schemas/ids/ID` plus a suffix, and gives null if the registry lacks the ID. If the
 * cluster has no registry that this user can reach, the function gives undefined, and `onFailure` is called once.
 */
export function schemaLookup(target: ClusterTarget, onFailure: (reason: string) => void) {
  let registry: Promise<Call | null> | undefined;
  return async <T>(id: number, suffix = ""): Promise<T | null | undefined> => {
    const call = await (registry ??= connectRegistry(target).catch((error: unknown) => {
      if (!(error instanceof CommandError)) throw error;
      onFailure(error.message);
      return null;
    }));
    if (call === null) return undefined;
    return ignoreNotFound(call<T>("GET", pathOf("schemas", "ids", id) + suffix));
  };
}

/** Like `schemaLookup`, for the GUID of an ID. */
export function guidLookup(target: ClusterTarget, onFailure: (reason: string) => void) {
  const read = schemaLookup(target, onFailure);
  return async (id: number): Promise<string | null | undefined> => {
    const found = await read<{ guid: string }>(id);
    return found === null ? null : found?.guid;
  };
}

/** Parses SUBJECT or SUBJECT:VERSION. */
export function parseSubjectVersion(text: string): { subject: string; version?: number } {
  const match = /:(\d+)$/.exec(text);
  return match === null
    ? { subject: text }
    : { subject: text.slice(0, match.index), version: Number(match[1]) };
}
