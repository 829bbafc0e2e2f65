// What a release is made for. Each target has Bun's runtime as an npm package, the storage library
// that build.zig makes for it, and a condition of its own in package.json that chooses the library.

export interface Target {
  /** As in the name of the archive. */
  readonly name: string;
  /** Of Bun's runtime, without its scope. */
  readonly runtime: string;
  /** Step of build.zig, after "lib-"; also the folder below zig-out. */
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
