// The executable's entry point. It gives the CLI access to the server through dynamic imports, so
// each command loads only what it needs.

import { version } from "../package.json" with { type: "json" };
import { run } from "./cli/cli.ts";
import type { LoadApi } from "./server/listeners/api_contract.ts";

// When run from source, Bun needs the script path. A compiled executable does not.
const command = Bun.isStandaloneExecutable ? [process.execPath] : [process.execPath, Bun.main];

const loadConsole = async () => (await import("./console/bundle/files.ts")).loadFiles();
const loadApi: LoadApi = async () => {
  const { createNodeApi, preloadHttp } = await import("./api/api.ts");
  return { createApi: (node) => createNodeApi(node, loadConsole), preloadHttp };
};

process.exitCode = await run(process.argv.slice(2), {
  version,
  serve: async (options) => {
    const { start } = await import("./server/start.ts");
    // Exit explicitly: the control worker cannot be terminated and would keep the event loop alive.
    process.exit(
      await start({
        ...options,
        version,
        commandLine: [...command, ...process.argv.slice(2)],
        loadApi,
      }),
    );
  },
  command,
  recover: async (options) =>
    (await import("./server/disaster_recovery/recover.ts")).recover(options),
  configuration: () => import("./server/config/config_report.ts"),
});
