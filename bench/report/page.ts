// `bun run bench page` generates the documentation that depends on benchmark results.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../../test/harness/tools/tools.ts";
import { updateCapacityPage } from "../capacity/page.ts";
import { stripingFiles } from "../striping/page.ts";
import { performanceFiles } from "./performance.ts";

export function writePages(): void {
  const capacity = updateCapacityPage(readFileSync(join(root, "docs/capacity.md"), "utf8"));
  const striping = readFileSync(join(root, "docs/concepts/copyset_strategies.md"), "utf8");
  const files = { ...performanceFiles(), ...stripingFiles(striping), "capacity.md": capacity };
  for (const [path, text] of Object.entries(files)) {
    writeFileSync(join(root, "docs", path), text);
    console.error(`wrote docs/${path}`);
  }
}
