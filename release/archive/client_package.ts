// `bun run client-package [FOLDER]` writes pyralog-client-VERSION.tgz, by default to dist. It is the
// client library for Node and Bun: one bundle each for `import` and `require`, the type declarations and the examples.

import { version, license, engines } from "../../package.json" with { type: "json" };
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { runStep, root, logLine } from "../build/progress.ts";
import { installPackages, runMain } from "../build/toolchain.ts";
import { bundleForNode } from "./node_bundle.ts";
import { npmLinks, repositoryUrl } from "./repository.ts";

const name = "pyralog-client";
const source = "src/client/client.ts";
const types = `./types/${source.replace(".ts", ".d.ts")}`;

const readme = `# ${name}

A Kafka client for Node 26 or newer and Bun, with typed topics, work queues and administration.

    npm install ${repositoryUrl === null ? `./${name}-${version}.tgz` : name}

    import { Client } from "${name}";

    const client = new Client({ bootstrap: ["127.0.0.1:9092"] });
    const emails = client.queue("emails");
    await emails.declare({ attempts: 3 });
    await emails.send({ to: "ada@example.com" });

    for (const name of ["SIGINT", "SIGTERM"]) process.once(name, () => client.close());
    await emails.work(async (job) => console.log(job.value.to), { concurrency: 10 });

See \`examples/\` for sample programs. The type declarations document every method.
`;

/** Also fails if the client uses an API of Bun. */
async function emitDeclarations(folder: string): Promise<void> {
  const project = join(folder, "tsconfig.json");
  writeFileSync(
    project,
    JSON.stringify({
      extends: join(root, "tsconfig.json"),
      compilerOptions: {
        noEmit: false,
        declaration: true,
        emitDeclarationOnly: true,
        stripInternal: true,
        types: ["node"],
        rootDir: root,
        outDir: join(folder, "types"),
        typeRoots: [join(root, "node_modules/@types")],
      },
      include: [],
      files: [join(root, source)],
    }),
  );
  const compiler = join(root, "node_modules/typescript/bin/tsc");
  await runStep([process.execPath, compiler, "-p", project], "generating type declarations");
  rmSync(project);
}

/** The examples have no type annotations, so Node can run them as JavaScript. */
function copyExamples(folder: string): void {
  const from = join(root, "src/client/examples");
  mkdirSync(join(folder, "examples"));
  for (const file of readdirSync(from)) {
    const text = readFileSync(join(from, file), "utf8");
    writeFileSync(
      join(folder, "examples", file.replace(/ts$/, "js")),
      text.replace('"../client.ts"', `"${name}"`),
    );
  }
}

await runMain(async () => {
  await installPackages();
  const dist = join(root, "dist");
  const folder = join(dist, `.client-${process.pid}`);
  mkdirSync(folder, { recursive: true });
  try {
    await bundleForNode(join(root, source), join(folder, "client.js"));
    await bundleForNode(join(root, source), join(folder, "client.cjs"), "cjs");
    await emitDeclarations(folder);
    // TypeScript lets an ES module import the types of a CommonJS module, but not the reverse.
    writeFileSync(join(folder, "types/package.json"), '{ "type": "commonjs" }\n');
    copyExamples(folder);
    cpSync(join(root, "LICENSE"), join(folder, "LICENSE"));
    writeFileSync(join(folder, "README.md"), readme);
    writeFileSync(
      join(folder, "package.json"),
      `${JSON.stringify(
        {
          name,
          version,
          description: "A Kafka client for Node and Bun",
          license,
          ...npmLinks,
          type: "module",
          engines: { node: ">=26", bun: `>=${engines.bun}` },
          main: "./client.cjs",
          types,
          exports: { ".": { types, require: "./client.cjs", default: "./client.js" } },
          files: ["client.js", "client.cjs", "types", "examples", "README.md", "LICENSE"],
        },
        null,
        2,
      )}\n`,
    );
    const [destination = "dist"] = process.argv.slice(2);
    const pack = ["pm", "pack", "--quiet", "--destination", resolve(destination)];
    await runStep([process.execPath, `--cwd=${folder}`, ...pack], "packing the client");
    logLine(`${destination}/${name}-${version}.tgz`);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
  return 0;
});
