// `bun run rpc` lints proto/pyralog/v1/pyralog.proto and generates src/server/listeners/rpc/pyralog.gen.ts.
// With `--check`, it fails if the committed file is stale.

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runStep, root, SetupError, logLine } from "../build/progress.ts";
import { runMain } from "../build/toolchain.ts";

const committed = "src/server/listeners/rpc/pyralog.gen.ts";
const buf = [process.execPath, join(root, "node_modules/@bufbuild/buf/bin/buf")];
/** Runs under Bun, because Node may not be installed. */
const plugin = [
  process.execPath,
  join(root, "node_modules/@bufbuild/protoc-gen-es/bin/protoc-gen-es"),
];

const opt = ["target=ts", "import_extension=ts", "erasable_syntax=true"];

await runMain(async () => {
  const options = process.argv.slice(2);
  if (options.some((option) => option !== "--check")) {
    throw new SetupError("usage: bun run rpc [--check]");
  }
  const scratch = mkdtempSync(join(tmpdir(), "pyralog-rpc-"));
  try {
    await runStep([...buf, "lint", "proto"], "linting the RPC messages");
    const plugins = [{ local: plugin, out: ".", opt }];
    const template = JSON.stringify({ version: "v2", plugins });
    const command = [...buf, "generate", "proto", "--template", template, "-o", scratch];
    await runStep(command, "generating the RPC messages");
    const generated = await Bun.file(join(scratch, "pyralog/v1/pyralog_pb.ts")).text();
    const file = Bun.file(join(root, committed));
    if ((await file.exists()) && (await file.text()) === generated) {
      logLine("rpc: up to date");
      return 0;
    }
    if (options.length === 0) await Bun.write(join(root, committed), generated);
    logLine(`rpc: ${committed} ${options.length === 0 ? "written" : "is stale; run: bun run rpc"}`);
    return options.length;
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
});
