// The release targets. Each has a Bun runtime on npm, a library step in build.zig, and an import
// condition in package.json that selects that library.

export interface Target {
  /** The suffix of the archive name. */
  readonly name: string;
  /** The npm package of the Bun runtime, without its scope. */
  readonly runtime: string;
  /** The build.zig step without its "lib-" prefix, and the folder under zig-out. */
  readonly library: string;
  /** Zig's name for the target, with the oldest supported system. */
  readonly triple: string;
}

export const targets: readonly Target[] = (
  [
    ["linux-x64", "bun-linux-x64", "linux-x64-gnu", "x86_64-linux-gnu.2.17"],
    ["linux-arm64", "bun-linux-aarch64", "linux-arm64-gnu", "aarch64-linux-gnu.2.17"],
    ["linux-x64-musl", "bun-linux-x64-musl", "linux-x64-musl", "x86_64-linux-musl"],
    ["linux-arm64-musl", "bun-linux-aarch64-musl", "linux-arm64-musl", "aarch64-linux-musl"],
    ["darwin-x64", "bun-darwin-x64", "darwin-x64", "x86_64-macos.13.0"],
    ["darwin-arm64", "bun-darwin-aarch64", "darwin-arm64", "aarch64-macos.13.0"],
    ["windows-x64", "bun-windows-x64", "windows-x64", "x86_64-windows-gnu"],
  ] as const
).map(([name, runtime, library, triple]) => ({ name, runtime, library, triple }));

/** The file name of `program` on the target with this name. */
export function programName(target: string, program = "pyralog"): string {
  return target.startsWith("windows") ? `${program}.exe` : program;
}

/** Returns null on a machine that cannot build Pyralog. */
export function hostTarget(): Target | null {
  const isMusl =
    process.platform === "linux" &&
    !JSON.stringify(process.report.getReport()).includes('"glibcVersionRuntime"');
  const name = `${process.platform}-${process.arch}${isMusl ? "-musl" : ""}`;
  return targets.find((target) => target.name === name) ?? null;
}
