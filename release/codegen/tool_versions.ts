// Bun's version is written in package.json, and Zig's in release/zig.txt. This copies them into the files
// that must spell them out, such as the commands of the guides.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Glob } from "bun";
import { engines } from "../../package.json" with { type: "json" };
import { root } from "../build/progress.ts";
import { zigVersion } from "../build/toolchain.ts";

const patterns = [
  "{README,CONTRIBUTING}.md",
  "docs/**/*.md",
  ".github/workflows/*.yml",
  "build.zig.zon",
];
const mention = /(\bbun@|minimum_zig_version = ")\d+\.\d+\.\d+/g;
const read = (path: string): string => readFileSync(join(root, path), "utf8");

function withVersions(text: string): string {
  return text.replace(mention, (_, name) => name + (name === "bun@" ? engines.bun : zigVersion));
}

/** The function that returns a file's text with the current versions, by the file's path. */
export const filesWithToolVersions: ReadonlyMap<string, () => string> = new Map(
  patterns
    .flatMap((pattern) => [...new Glob(pattern).scanSync({ cwd: root, dot: true })])
    .filter((path) => read(path).search(mention) >= 0)
    .map((path) => [path, () => withVersions(read(path))]),
);
