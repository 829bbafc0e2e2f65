// The lock file as data: which version of a package is meant, by which hash, and what it needs.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../build/progress.ts";

export interface Locked {
  readonly name: string;
  readonly version: string;
  /** "sha512-..." in base 64, as npm writes it. */
  readonly integrity: string;
  readonly needs: readonly string[];
}

type Data = Readonly<Record<string, unknown>>;

export function isData(value: unknown): value is Data {
  return typeof value === "object" && value !== null;
}

function lockText(): string {
  return readFileSync(join(root, "bun.lock"), "utf8");
}

function lockedOf(place: string, entry: unknown): Locked {
  const parts: readonly unknown[] = Array.isArray(entry) ? entry : [];
  const [id, , about, integrity] = parts;
  if (typeof id !== "string" || typeof integrity !== "string" || !isData(about)) {
    throw new Error(`bun.lock: ${place} is no package of a registry`);
  }
  const at = id.lastIndexOf("@");
  const needs = isData(about["dependencies"]) ? Object.keys(about["dependencies"]) : [];
  return { name: id.slice(0, at), version: id.slice(at + 1), integrity, needs };
}

/** By place below node_modules: "a", or "a/b" for the b that only a uses. */
export function readLock(): ReadonlyMap<string, Locked> {
  // JSON with commas at the ends of lists, which JSON5 knows.
  const lock: unknown = Bun.JSON5.parse(lockText());
  const packages = isData(lock) ? lock["packages"] : undefined;
  if (!isData(packages)) throw new Error("bun.lock lists no packages");
  return new Map(Object.entries(packages).map(([place, entry]) => [place, lockedOf(place, entry)]));
}

/** The line of one package, for a lock file that holds it alone. */
export function lineOf(place: string): string {
  const line = lockText()
    .split("\n")
    .find((each) => each.trimStart().startsWith(`"${place}": [`));
  if (line === undefined) throw new Error(`bun.lock does not name ${place}`);
  return line.trim().replace(/,$/, "");
}
