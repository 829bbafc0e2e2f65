// A relative path in a configuration file is relative to that file, and so is the default data directory.
// A node therefore finds its files from any working directory. A path from a variable or from `--set` is
// relative to the working directory, like any argument of a command.

import { statSync } from "node:fs";
import { dirname, isAbsolute, join, resolve } from "node:path";
import { configKeys, keyByPath } from "./config_keys.ts";
import { hasData } from "./machine.ts";

const dataDirPath = "server.data_dir";
const directoryPaths = [dataDirPath, "server.extra_data_dirs"];

interface Settings {
  readonly values: Map<string, unknown>;
  readonly origins: ReadonlyMap<string, { readonly source: string }>;
}

/** Rewrites the paths that `file` has set. Rejects a data directory that may not be the intended one. */
export function resolvePaths(
  file: string,
  { values, origins }: Settings,
  reject: (problem: string) => void,
): void {
  const isBesideFile = resolve(dirname(file)) === resolve();
  if (!isBesideFile && !values.has(dataDirPath))
    values.set(dataDirPath, configKeys.server.data_dir.default);
  for (const [path, value] of values) {
    const isDirectory = directoryPaths.includes(path);
    if (!isDirectory && keyByPath.get(path)?.isFile !== true) continue;
    if ((origins.get(path)?.source ?? file) !== file) continue;
    const rebase = (written: string): string => {
      const actual = isBesideFile || isAbsolute(written) ? written : join(dirname(file), written);
      const other = isDirectory ? findOtherData(written, actual) : null;
      if (other !== null) reject(describeConflict(`${path} in ${file}`, actual, other));
      return actual;
    };
    values.set(path, Array.isArray(value) ? value.map(rebase) : rebase(String(value)));
  }
}

/** Returns a directory with data that the node may have used when `written` was relative to the working directory. */
function findOtherData(written: string, actual: string): string | null {
  // Data in both places is ambiguous too: one start in the wrong directory leaves a second cluster.
  if (hasData(actual))
    return hasData(written) && !isSameDirectory(written, actual) ? written : null;
  // A file may have gained "../" so that it names the same directory as before, like those of the archive.
  return [written, written.replace(/^(\.\.[/\\])+/, "")].find(hasData) ?? null;
}

/** Sees through symbolic links and bind mounts. */
function isSameDirectory(first: string, second: string): boolean {
  const a = statSync(first, { bigint: true });
  const b = statSync(second, { bigint: true });
  return a.dev === b.dev && a.ino === b.ino;
}

function describeConflict(name: string, actual: string, other: string): string {
  const conflict = hasData(actual)
    ? `but ${resolve(other)} has data too`
    : `which has no data, but ${resolve(other)} has`;
  return `${name} is relative to that file, and so means ${resolve(actual)}, ${conflict}. Set it to the absolute path of the directory that this node should use`;
}
