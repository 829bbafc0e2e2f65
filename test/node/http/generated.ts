// `bun run openapi [--examples N] [--seed N]`: validates the OpenAPI document, then uses
// Schemathesis to send generated requests to a node. An undocumented response, a 5xx or an accepted
// invalid request fails.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { exitOnSignals } from "../../harness/process/child.ts";
import { cached, needTool, root, run } from "../../harness/tools/tools.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { send, startHttp } from "./http.ts";

const packages = ["schemathesis==4.32.5", "openapi-spec-validator==0.9.0"];
const checks = [
  ...["not_a_server_error", "status_code_conformance", "content_type_conformance"],
  ...["response_schema_conformance", "negative_data_rejection"],
];

function pythonPath(): string {
  const python = needTool("python3", "python3-pip");
  return cached(packages.join("-").replaceAll("==", "-"), (scratch) => {
    run(
      [python, "-m", "pip", "install", "-q", "--no-compile", "--target", scratch, ...packages],
      root,
    );
    return scratch;
  });
}

async function python(folder: string, args: readonly string[]): Promise<string> {
  const child = Bun.spawn(["python3", "-m", ...args], {
    cwd: folder,
    env: {
      ...process.env,
      PYTHONPATH: pythonPath(),
      PYTHONDONTWRITEBYTECODE: "1",
      SCHEMATHESIS_HOOKS: join(root, "test/node/http/schemathesis_hooks.py"),
    },
    stdout: "pipe",
    stderr: "pipe",
  });
  const [text, stderr, exit] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
    child.exited,
  ]);
  if (exit === 0) return text;
  throw new Error(`${args.join(" ")}: exit code ${exit}\n${text}${stderr}`);
}

/**
 * Returns the tools' output, or throws if a check fails. `examples` is the request count per
 * operation. The phase `coverage`, which tries each boundary of each parameter, takes minutes.
 */
export async function checkDocument(
  examples: number,
  seed: number,
  phases = "examples,coverage,fuzzing",
): Promise<string> {
  const { server, base } = await startHttp();
  try {
    const url = base();
    const folder = server.dataDir;
    await send(`${url}/v1/topics`, "POST", { name: "orders", partitions: 3 });
    await send(`${url}/v1/topics`, "POST", { name: "growing" });
    await send(`${url}/v1/topics/orders/records`, "POST", {
      records: [0, 1, 2].map((partition) => ({ partition, value: 1 })),
    });
    await kcat(server.address, [
      ...["-q", "-c", "1", "-X", "auto.offset.reset=earliest", "-G", "readers", "orders"],
    ]);
    const document = join(folder, "openapi.json");
    writeFileSync(document, await (await fetch(`${url}/openapi.json`)).text());
    const valid = await python(folder, ["openapi_spec_validator", document]);
    const generation = ["-n", `${examples}`, "--seed", `${seed}`, "--checks", checks.join(",")];
    const flags = ["--phases", phases, "--continue-on-failure", ...generation];
    const where = ["run", `${url}/openapi.json`];
    const config = ["--config-file", join(root, "test/node/http/schemathesis.toml")];
    const nonDeleting = await python(folder, [
      ...["schemathesis.cli", ...config, ...where, ...flags, "--exclude-method", "DELETE"],
    ]);
    const deleting = await python(folder, [
      ...["schemathesis.cli", ...where, ...flags, "--include-method", "DELETE"],
    ]);
    return `${valid}${nonDeleting}${deleting}`;
  } finally {
    await server.dispose();
  }
}

if (import.meta.main) {
  exitOnSignals();
  const { values } = parseArgs({
    options: {
      examples: { type: "string", default: "200" },
      seed: { type: "string", default: String(Math.floor(Math.random() * 2 ** 31)) },
    },
  });
  process.stdout.write(await checkDocument(Number(values.examples), Number(values.seed)));
}
