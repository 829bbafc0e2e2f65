// The release targets. Each has a Bun runtime on npm, a library step in build.zig, and an import
// condition in package.json that selects that library.

export interface Target {
  /** The suffix of the archive name. */
  readonly name: string;
  /** The npm package of the Bun runtime, without its scope. */
  readonly runtime: string;
  /** The build.zig step without its "lib-" prefix, and the folder under zig-out. */
  readonly library: string;
}

export const targets: readonly Target[] = [
  { name: "linux-x64", runtime: "bun-linux-x64", library: "linux-x64-gnu" },
  { name: "linux-arm64", runtime: "bun-linux-aarch64", library: "linux-arm64-gnu" },
  { name: "linux-x64-musl", runtime: "bun-linux-x64-musl", library: "linux-x64-musl" },
  { name: "linux-arm64-musl", runtime: "bun-linux-aarch64-musl", library: "linux-arm64-musl" },
  { name: "darwin-x64", runtime: "bun-darwin-x64", library: "darwin-x64" },
  { name: "darwin-arm64", runtime: "bun-darwin-aarch64", library: "darwin-arm64" },
];
