// The console's files, for the node that serves them.

import type { Bundle } from "./bundle.ts";

/** A node that runs from source bundles on first use, off the data thread. */
export async function loadFiles(): Promise<Bundle["files"]> {
  if (Bun.isStandaloneExecutable) return (await import("./embedded.ts")).files;
  const { bundle } = await import("./bundle.ts");
  return (await bundle()).files;
}
