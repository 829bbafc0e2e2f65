// `bun run rpc` lints proto/pyralog/v1/pyralog.proto, and generates src/api/rpc/*.gen.ts from
// it and from gRPC's standard services. With `--check`, it fails if a committed file is stale.

import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runStep, root, SetupError, logLine } from "../build/progress.ts";
import { runMain } from "../build/toolchain.ts";

/** The folder of each `NAME.proto`, and the path of its package in that folder. */
const sources = [
  ["pyralog", "proto", "pyralog/v1"],
  ["health", "node_modules/grpc-health-check/proto", "health/v1"],
  ["reflection", "node_modules/@grpc/reflection/build/proto", "grpc/reflection/v1"],
] as const;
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
    let staleCount = 0;
    for (const [name, folder, path] of sources) {
      const input = [folder, "--path", join(folder, path)];
      const command = [...buf, "generate", ...input, "--template", template, "-o", scratch];
      await runStep(command, `generating the messages of ${name}.proto`);
      const generated = await Bun.file(join(scratch, path, `${name}_pb.ts`)).text();
      const committed = `src/api/rpc/${name}.gen.ts`;
      const file = Bun.file(join(root, committed));
      if ((await file.exists()) && (await file.text()) === generated) continue;
      staleCount += 1;
      if (options.length === 0) await Bun.write(join(root, committed), generated);
      logLine(
        `rpc: ${committed} ${options.length === 0 ? "written" : "is stale; run: bun run rpc"}`,
      );
    }
    if (staleCount === 0) logLine("rpc: up to date");
    return staleCount === 0 ? 0 : options.length;
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
});
