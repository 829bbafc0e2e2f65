// What the three package builders share.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { type Zippable, zipSync } from "fflate";

/** The contents of one release archive. */
export interface Platform {
  /** Such as `linux-x64-musl`. */
  readonly name: string;
  readonly executable: Uint8Array;
  readonly license: Uint8Array;
  readonly notice: Uint8Array;
}

/** Contents by path. */
export type Files = Readonly<Record<string, Uint8Array | string>>;

export const summary = "A Kafka-compatible broker in one executable, with a cluster for tests";
/** The timestamp of every packed file, which keeps builds reproducible. */
export const fileDate = new Date(2000, 0, 1);

export function source(path: string): Uint8Array {
  return readFileSync(join(import.meta.dir, path));
}

export function isExecutable(path: string): boolean {
  return /(^|\/)(pyralog(\.exe)?|cli\.js)$/.test(path);
}

/** Writes a wheel or a jar. */
export async function writeZip(path: string, files: Files): Promise<void> {
  const unix = 3;
  const entries: Zippable = {};
  for (const [name, contents] of Object.entries(files)) {
    const mode = isExecutable(name) ? 0o100755 : 0o100644;
    entries[name] = [Buffer.from(contents), { os: unix, attrs: mode << 16, mtime: fileDate }];
  }
  await Bun.write(path, zipSync(entries));
}
