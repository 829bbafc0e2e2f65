// Installs the client's tarball into an empty project with npm, runs programs that use it on
// Node and Bun, and type-checks its declarations.

import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { copyFileSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../../package.json" with { type: "json" };
import type { ClientOptions } from "../../../src/client/client.ts";
import { output, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { broker } from "../../harness/servers/apache_kafka.ts";
import { admin } from "../../harness/servers/secured.ts";
import { Server } from "../../harness/servers/server.ts";
import { needTool, root } from "../../harness/tools/tools.ts";
import { type SecuredNode, startSecuredNode } from "../authentication/node.ts";

const folder = scratchDir("client-package");
const installed = join(folder, "node_modules/pyralog-client");
const node = needTool("node", "nodejs");
const timeoutMs = 120_000;
const complete = "1000 committed, 1000 accepted\n";
let secured: SecuredNode;

beforeAll(async () => {
  secured = await startSecuredNode();
  await output([process.execPath, join(root, "release/archive/client_package.ts"), folder]);
  writeFileSync(join(folder, "package.json"), '{ "name": "example", "type": "module" }\n');
  const install = ["npm", "install", "--offline", "--no-audit", `./pyralog-client-${version}.tgz`];
  await output(install, { cwd: folder });
  for (const name of ["round_trip.mjs", "two_copies.mjs"])
    copyFileSync(join(import.meta.dir, name), join(folder, name));
}, timeoutMs);

afterAll(async () => {
  await secured.dispose();
  removeScratchDir(folder);
});

/** By default with TLS and SCRAM, and to a topic that the producer creates. */
function roundTrip(runtime: string, options: object, connection?: ClientOptions): Promise<string> {
  connection ??= {
    bootstrap: [secured.server.address],
    tls: { ca: secured.pki.ca },
    sasl: { mechanism: "SCRAM-SHA-256", ...admin },
  };
  const argument = JSON.stringify({ topic: crypto.randomUUID(), connection, ...options });
  return output([runtime, "round_trip.mjs", argument], { cwd: folder, timeoutMs });
}

/** The broker compresses these, so that the client reads the codecs that it does not write. */
const storedAs = (codec: string) => ({ configs: { "compression.type": codec } });

describe.each([
  ["Node", node],
  ["Bun", process.execPath],
])("client: the package on %s", (_, runtime) => {
  test(
    "the examples run",
    async () => {
      const server = await Server.start();
      const run = (name: string) =>
        output([runtime, join(installed, "examples", name), server.address], { timeoutMs });
      try {
        expect(await run("produce.js")).toMatch(
          /^order 1 is at offset 0 of partition [0-2]\n999 more, 0 of them failed\n$/,
        );
        const read = await run("consume.js");
        expect(read).toEndWith("1000 records\n");
        expect(read).toContain('{"id":1,"item":"tea"}');
        expect(await run("lag.js")).toBe("1 nodes, 1 topics\n");
      } finally {
        await server.dispose();
      }
    },
    timeoutMs,
  );

  test(
    "errors keep their class between import and require, and jobs share no async context",
    async () => {
      const server = await Server.start();
      try {
        const command = [runtime, "two_copies.mjs", server.address];
        expect(JSON.parse(await output(command, { cwd: folder, timeoutMs }))).toEqual({
          isCopy: true,
          misjudged: [],
          stores: ["worker", "worker", "worker"],
        });
      } finally {
        await server.dispose();
      }
    },
    timeoutMs,
  );

  test(
    "records round-trip with TLS, SCRAM and each codec",
    async () => {
      const cases = [
        ...["none", "gzip", "zstd"].map((compression) => ({ compression })),
        ...["lz4", "snappy", "zstd"].map(storedAs),
      ];
      expect(await Promise.all(cases.map((each) => roundTrip(runtime, each)))).toEqual(
        cases.map(() => complete),
      );
    },
    timeoutMs,
  );

  test(
    "a failed connection names its cause, and a wrong setup is not retried",
    async () => {
      const { address } = secured.server;
      const { plaintext } = secured;
      const failureOf = (at: string, tls: NonNullable<ClientOptions["tls"]>, retryMs = 3_600_000) =>
        roundTrip(runtime, {}, { bootstrap: [at], tls, retryMs });
      expect(await failureOf(address, false)).toStartWith("only-tls");
      expect(await failureOf(address, true)).toStartWith("not-trusted");
      expect(await failureOf(plaintext, true)).toStartWith("no-tls");
      expect(await failureOf(address, { ca: secured.pki.ca, serverName: "other" })).toContain(
        "does not match",
      );
      expect(await failureOf(address, { ca: secured.pki.ca })).toContain(
        "may require authentication",
      );
      expect(await failureOf(secured.mutual, { ca: secured.pki.ca })).toContain(
        "client certificate",
      );
      expect(await failureOf(address, { cert: "a", key: "b" })).toStartWith("UsageError: the tls");
      expect(await failureOf("localhost:1", false, 0)).toEndWith("connection refused\n");
    },
    timeoutMs,
  );
});

test("[long] client: the package on Node round-trips records through Apache Kafka", async () => {
  const kafka = await Server.start({}, broker);
  try {
    const connection = { bootstrap: [kafka.address] };
    expect(await roundTrip(node, { compression: "gzip" }, connection)).toBe(complete);
  } finally {
    await kafka.dispose();
  }
}, 300_000);

test(
  "client: the package loads with require",
  async () => {
    const program = `const client = new (require("pyralog-client").Client)({ bootstrap: [process.argv[1]] });
    client.topic("required").send(1).then(({ offset }) => console.log(offset)).finally(() => client.close());`;
    const server = await Server.start();
    try {
      const command = [node, "--input-type=commonjs", "-e", program, server.address];
      expect(await output(command, { cwd: folder })).toBe("0\n");
    } finally {
      await server.dispose();
    }
  },
  timeoutMs,
);

test("client: every exported class and function has an example in its docstring", async () => {
  const files = new Bun.Glob("types/src/**/*.d.ts").scanSync({ cwd: installed, absolute: true });
  const declarations = Array.from(files, (path) => readFileSync(path, "utf8")).join("");
  const values = Object.entries(await import("../../../src/client/client.ts"));
  const names = values.filter(([, value]) => typeof value === "function").map(([name]) => name);
  const returned = ["Admin", "Consumer", "Groups", "Producer", "Queue", "Topic", "Transactions"];
  const hasExample = (name: string) =>
    new RegExp(`@example\\n( \\* .*\\n)+ \\*/\\nexport declare (class|function) ${name}\\b`).test(
      declarations,
    );
  expect([...names, ...returned].filter((name) => !hasExample(name))).toEqual([]);
});

test("client: the CommonJS bundle has no dynamic import, which Jest would reject", () => {
  expect(readFileSync(join(installed, "client.cjs"), "utf8")).not.toContain("import(");
});

test("client: the package has no dependencies, and contains every example", () => {
  const packages = readdirSync(join(folder, "node_modules"));
  expect(packages.filter((name) => !name.startsWith("."))).toEqual(["pyralog-client"]);
  expect(readdirSync(join(installed, "examples"))).toHaveLength(
    readdirSync(join(root, "src/client/examples")).length,
  );
});

test(
  "client: the package's declarations serve both kinds of module, and catch misuse",
  async () => {
    const program = `import { Client } from "pyralog-client";
      await using client = new Client({ bootstrap: ["a"], tls: { ca: "pem" } });
      const { offset } = await client.producer().send({ topic: "t", value: "v" });
      await client.queue<number[]>("q").work(({ value, signal }) => signal.aborted || value[offset]?.toFixed());
      new Client({ bootstrap: 9092 });`;
    writeFileSync(join(folder, "main.ts"), program);
    writeFileSync(join(folder, "common.cts"), 'export { Client } from "pyralog-client";');
    const compilerOptions = {
      strict: true,
      noEmit: true,
      skipLibCheck: false,
      types: [],
      lib: ["ES2022", "DOM"],
      target: "ES2022",
      module: "node16",
      moduleResolution: "node16",
    };
    const project = JSON.stringify({ compilerOptions, files: ["main.ts", "common.cts"] });
    writeFileSync(join(folder, "tsconfig.json"), project);
    const compiler = join(root, "node_modules/typescript/bin/tsc");
    expect(await output([process.execPath, compiler], { cwd: folder, codes: [0, 1, 2] })).toMatch(
      /^main.ts\(5,\d+\): .*Type 'number' is not assignable.*\n$/,
    );
  },
  timeoutMs,
);
