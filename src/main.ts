// Composition root: hands the command line what the server knows, each behind an `import()`, so that
// a command loads nothing that it does not need.

import { version } from "../package.json" with { type: "json" };
import { run } from "./cli/cli.ts";

process.exitCode = await run(process.argv.slice(2), {
  version,
  serve: async (options) => {
    const { start } = await import("./server/start.ts");
    // Explicit: the stopped control Worker may not be terminated, and would keep the loop alive.
    process.exit(await start({ ...options, version }));
  },
  // The first argument behind Bun is our own file; inside the executable it is no path of the disk.
  command: Bun.main.startsWith("/$bunfs/") ? [process.execPath] : [process.execPath, Bun.main],
  configuration: () => import("./server/config/config_report.ts"),
});
