// `npm run --prefix CLONE install-client` packs the client library, and installs it into the project in
// which npm was started. The package stays in that project's vendor folder, so `npm ci` finds it again.

import { renameSync } from "node:fs";
import { join, relative } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { logLine, root, runStep, SetupError } from "../build/progress.ts";
import { runMain } from "../build/toolchain.ts";

await runMain(async () => {
  const project = process.env["PYRALOG_PROJECT"] ?? "";
  if (project === "" || !relative(root, project).startsWith(".."))
    throw new SetupError(
      `run "npm run --prefix ${root} install-client" in the folder of your project, outside the clone`,
    );
  const vendor = join(project, "vendor");
  await runStep(
    [process.execPath, "release/archive/client_package.ts", vendor],
    "packing the client",
  );
  const archive = join(vendor, "pyralog-client.tgz");
  renameSync(join(vendor, `pyralog-client-${version}.tgz`), archive);
  await runStep(["npm", "install", "--no-audit", "--prefix", project, archive], "npm install");
  logLine(`installed pyralog-client ${version} in ${project}`);
  return 0;
});
