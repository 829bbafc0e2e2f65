// Counts the statements that the core executes: a deterministic stand-in for CPU time, which shows
// loops that send no message.

import { readFileSync } from "node:fs";
import { instrument } from "../../runner/coverage/instrument.ts";

export const statements = { count: 0 };

/** Instruments the modules that match `filter` and are loaded from now on. */
export function countStatements(filter = /\/src\/(core|base|contracts)\/.*\.ts$/): void {
  const header = `import { statements as $statements } from ${JSON.stringify(import.meta.path)};`;
  Bun.plugin({
    name: "count-statements",
    setup(build) {
      build.onLoad({ filter }, ({ path }) => {
        const { code } = instrument(path, readFileSync(path, "utf8"), () => "$statements.count++");
        return { contents: header + code, loader: "ts" };
      });
    },
  });
}
