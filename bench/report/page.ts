// `bun run bench page` generates the documentation that depends on benchmark results.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../../test/harness/tools/tools.ts";
import { performanceFiles } from "./performance.ts";

export function writePages(): void {
  for (const [path, text] of Object.entries(performanceFiles())) {
    writeFileSync(join(root, "docs", path), text);
    console.error(`wrote docs/${path}`);
  }
}
