// Generates clients from the served document with the command of docs/clients/http_setup.md, and runs them.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { output, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { mavenLibs } from "../../harness/tools/kafka_jars.ts";
import {
  needJava,
  needTool,
  pipInstall,
  root,
  shortRunJavaFlags,
} from "../../harness/tools/tools.ts";
import { startHttp } from "./http.ts";

const version = "7.27.0";
const pythonPackages = ["pydantic==2.14.4", "python-dateutil==2.9.0.post0", "urllib3==2.8.1"];
const javaArtifacts = [
  ["com.google.code.findbugs", "jsr305", "3.0.2"],
  ["com.squareup.okhttp3", "logging-interceptor", "4.12.0"],
  ["com.google.code.gson", "gson", "2.9.1"],
  ["io.gsonfire", "gson-fire", "1.9.0"],
  ["org.openapitools", "jackson-databind-nullable", "0.2.13"],
  ["jakarta.annotation", "jakarta.annotation-api", "1.3.5"],
] as const;

async function generate(language: string, url: string, cwd: string): Promise<void> {
  const libs = mavenLibs(`openapi-generator-${version}`, [
    ["org.openapitools", "openapi-generator-cli", version],
  ]);
  const page = await Bun.file(join(root, "docs/clients/http_setup.md")).text();
  const [, args = ""] = /^openapi-generator-cli (.+)/m.exec(page) ?? [];
  await output(
    [
      ...[
        needJava(),
        ...shortRunJavaFlags,
        "-jar",
        join(libs, `openapi-generator-cli-${version}.jar`),
      ],
      ...args.replace("http://localhost:8080", url).replace("python", language).split(" "),
      "--global-property=apiDocs=false,modelDocs=false,apiTests=false,modelTests=false",
    ],
    { cwd },
  );
}

const examples = {
  python: (url: string, cwd: string) =>
    output(
      [needTool("python3", "python3"), "-B", join(import.meta.dir, "clients/example.py"), url],
      {
        env: { PYTHONPATH: `${cwd}:${pipInstall(pythonPackages)}` },
      },
    ),
  async java(url: string, cwd: string) {
    const classPath = `${mavenLibs(`openapi-client-${version}`, javaArtifacts)}/*:classes`;
    const compiler = [
      needTool("javac", "openjdk-25-jdk-headless"),
      ...shortRunJavaFlags.map((flag) => `-J${flag}`),
    ];
    const source = join(import.meta.dir, "clients/Example.java");
    await output(
      [...compiler, "-cp", classPath, "-sourcepath", "src/main/java", "-d", "classes", source],
      { cwd },
    );
    return output([needJava(), ...shortRunJavaFlags, "-cp", classPath, "Example", url], { cwd });
  },
  go: (url: string, cwd: string) =>
    output(
      [
        needTool("go", "golang-go"),
        "run",
        "-gcflags=github.com/...=-N -l",
        join(import.meta.dir, "clients/example.go"),
        url,
      ],
      { cwd },
    ),
};

async function check(language: keyof typeof examples): Promise<void> {
  await using cleanup = new AsyncDisposableStack();
  const folder = cleanup.adopt(scratchDir("client"), removeScratchDir);
  const { base } = cleanup.adopt(await startHttp(), ({ server }) => server.dispose());
  await generate(language, base(), folder);
  const printed = await examples[language](base(), join(folder, "client"));
  expect(printed).toContain("produced 1\nread tea\npolled 2\nlag 0");
  if (language === "python")
    expect(printed).toContain(
      "declared 4 dlq.jobs\naccepted ada\nwaits True\ncanceled True\nsecond withdrawal 409",
    );
}

test("http: a generated Python client works", () => check("python"), 600_000);
test("http: a generated Java client works", () => check("java"), 600_000);
test("[long] http: a generated Go client works", () => check("go"), 600_000);
