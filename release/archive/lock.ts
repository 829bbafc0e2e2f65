// Parses bun.lock into each package's version, hash and dependencies.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../build/progress.ts";

export interface LockEntry {
  readonly name: string;
  readonly version: string;
  /** "sha512-..." in base 64, as npm writes it. */
  readonly integrity: string;
  readonly needs: readonly string[];
}

type JsonObject = Readonly<Record<string, unknown>>;

export function isJsonObject(value: unknown): value is JsonObject {
  return typeof value === "object" && value !== null;
}

function lockText(): string {
  return readFileSync(join(root, "bun.lock"), "utf8");
}

function parseEntry(key: string, entry: unknown): LockEntry {
  const parts: readonly unknown[] = Array.isArray(entry) ? entry : [];
  const [id, , metadata, integrity] = parts;
  if (typeof id !== "string" || typeof integrity !== "string" || !isJsonObject(metadata)) {
    throw new Error(`bun.lock: ${key} is not a registry package`);
  }
  const at = id.lastIndexOf("@");
  const needs = isJsonObject(metadata["dependencies"]) ? Object.keys(metadata["dependencies"]) : [];
  return { name: id.slice(0, at), version: id.slice(at + 1), integrity, needs };
}

/** Keyed by path under node_modules: "a", or "a/b" for a copy of b that only a uses. */
export function readLock(): ReadonlyMap<string, LockEntry> {
  // The file is JSON with trailing commas, which JSON5 accepts.
  const lock: unknown = Bun.JSON5.parse(lockText());
  const packages = isJsonObject(lock) ? lock["packages"] : undefined;
  if (!isJsonObject(packages)) throw new Error("bun.lock lists no packages");
  return new Map(Object.entries(packages).map(([key, entry]) => [key, parseEntry(key, entry)]));
}

/** Returns one package's line, for building a lock file with only that package. */
export function lineOf(key: string): string {
  const line = lockText()
    .split("\n")
    .find((each) => each.trimStart().startsWith(`"${key}": [`));
  if (line === undefined) throw new Error(`bun.lock has no entry for ${key}`);
  return line.trim().replace(/,$/, "");
}
