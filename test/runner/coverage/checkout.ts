// Makes an instrumented copy of the checkout. Whatever a test builds or starts in the copy records
// coverage: the executable, its Workers and the console's bundle.

import {
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { $, Glob } from "bun";
import { root } from "../../../release/build/progress.ts";
import { declareHits } from "./hits.ts";
import { instrument, type Instrumented } from "./instrument.ts";
import { isStrict } from "./report.ts";
import { deterministicTests } from "./selection.ts";

export interface SourceFile extends Instrumented {
  /** Relative to the repository root. */
  readonly path: string;
  readonly source: string;
  /** Named after a hash of the code, so an edit discards the hits of that file only. */
  readonly hitFile: string;
}

const excluded = /\.(test|d|gen)\.tsx?$|[/_]fixture\.ts$/;

/** Instruments src/ in memory, and creates the hit files that `hitFolder` lacks. */
export function instrumentSources(hitFolder: string): readonly SourceFile[] {
  mkdirSync(hitFolder, { recursive: true });
  const paths = [...new Glob("src/**/*.{ts,tsx}").scanSync(root)].sort();
  return paths.flatMap((path) => {
    if (excluded.test(path)) return [];
    const source = readFileSync(join(root, path), "utf8");
    const { code, probes } = instrument(path, source);
    if (probes.length === 0) return [];
    const hitFile = join(hitFolder, Bun.hash(path + code).toString(16));
    if (!existsSync(hitFile)) writeFileSync(hitFile, new Uint8Array(probes.length));
    // Some tests start a node as another user.
    chmodSync(hitFile, 0o666);
    return [{ path, source, code, probes, hitFile }];
  });
}

/** Fills the empty `folder`. Packages, tools and the native library are shared through links. */
export async function copyCheckout(folder: string, files: readonly SourceFile[]): Promise<void> {
  chmodSync(folder, 0o755);
  const linked = ["node_modules", ".cache", ".zig", "zig-out"];
  const listing = await $`git ls-files -z --cached --others --exclude-standard`.cwd(root).text();
  for (const path of new Set([...linked, ...listing.split("\0").slice(0, -1)])) {
    if (!existsSync(join(root, path))) continue;
    if (linked.includes(path)) symlinkSync(join(root, path), join(folder, path));
    else cpSync(join(root, path), join(folder, path), { preserveTimestamps: true });
  }
  for (const { path, code, hitFile } of files) {
    const declaration = declareHits(hitFile, isStrict(path) ? deterministicTests : null);
    writeFileSync(join(folder, path), declaration + code.replace(/^#!.*/, ""));
  }
}
