// Bundles the console at build time. A Bun macro cannot call the bundler that is running it, so it
// uses a child process.

import { join } from "node:path";
import type { Bundle } from "./bundle.ts";

export function bundleInChild<K extends keyof Bundle>(part: K): Bundle[K] {
  const child = Bun.spawnSync([process.execPath, join(import.meta.dir, "bundle.ts")]);
  if (!child.success) throw new Error(`bundling the console failed:\n${child.stderr.toString()}`);
  return (JSON.parse(child.stdout.toString()) as Bundle)[part]; // proof: bundle.ts prints a Bundle
}
