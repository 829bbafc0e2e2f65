// A Maven repository: `io.pyralog:pyralog` has the API and the JUnit extension, and a profile in its
// POM adds the jar with the executable of the current platform.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Glob } from "bun";
import { license, version } from "../../package.json" with { type: "json" };
import { mavenLibs } from "../../test/harness/tools/kafka_jars.ts";
import { needTool } from "../../test/harness/tools/tools.ts";
import { runStep } from "../build/progress.ts";
import { type Files, type Platform, source, summary, writeZip } from "./platform.ts";

const junit = ["org.junit.jupiter", "junit-jupiter-api", "5.10.5"] as const;

function coordinates(group: string, artifact: string, release: string): string {
  return `<groupId>${group}</groupId><artifactId>${artifact}</artifactId><version>${release}</version>`;
}

function profileOf({ name }: Platform): string {
  const [os, cpu, libc] = name.split("-");
  const arch = cpu === "arm64" ? "aarch64" : os === "darwin" ? "x86_64" : "amd64";
  const alpine = libc === undefined ? "missing" : "exists";
  const conditions =
    os === "darwin"
      ? `<os><family>mac</family><arch>${arch}</arch></os>`
      : `<os><name>linux</name><arch>${arch}</arch></os><file><${alpine}>/etc/alpine-release</${alpine}></file>`;
  return `
    <profile>
      <id>${name}</id>
      <activation>${conditions}</activation>
      <dependencies><dependency>${coordinates("io.pyralog", `pyralog-${name}`, version)}</dependency></dependencies>
    </profile>`;
}

async function writeArtifact(output: string, name: string, rest: string, files: Files) {
  const base = join(output, "io/pyralog", name, version, `${name}-${version}`);
  await writeZip(`${base}.jar`, { "META-INF/MANIFEST.MF": "Manifest-Version: 1.0\n", ...files });
  await Bun.write(
    `${base}.pom`,
    `<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  ${coordinates("io.pyralog", name, version)}
  <name>${name}</name>
  <description>${summary}</description>
  <licenses><license><name>${license}</name></license></licenses>${rest}
</project>
`,
  );
  for (const path of [`${base}.jar`, `${base}.pom`])
    await Bun.write(`${path}.sha1`, Bun.CryptoHasher.hash("sha1", readFileSync(path), "hex"));
}

async function compile(classes: string): Promise<Files> {
  const javac = needTool("javac", "openjdk-17-jdk-headless");
  const libs = mavenLibs(`junit-${junit[2]}`, [junit]);
  const sources = new Glob("maven/*.java").scanSync({ cwd: import.meta.dir, absolute: true });
  const options = ["--release", "11", "-cp", `${libs}/*`, "-d", classes];
  await runStep([javac, ...options, ...sources], "compiling the JUnit extension");
  const paths = [...new Glob("**/*.class").scanSync(classes)].sort();
  return Object.fromEntries(paths.map((path) => [path, readFileSync(join(classes, path))]));
}

export async function buildMaven(
  platforms: readonly Platform[],
  output: string,
  scratch: string,
): Promise<void> {
  for (const { name, executable, license: text, notice } of platforms)
    await writeArtifact(output, `pyralog-${name}`, "", {
      "META-INF/LICENSE": text,
      "META-INF/NOTICE": notice,
      [`io/pyralog/${name}/pyralog`]: executable,
      [`io/pyralog/${name}/sha256`]: Bun.CryptoHasher.hash("sha256", executable, "hex"),
    });
  const rest = `
  <dependencies><dependency>${coordinates(...junit)}<scope>provided</scope></dependency></dependencies>
  <profiles>${platforms.map(profileOf).join("")}
  </profiles>`;
  await writeArtifact(output, "pyralog", rest, {
    "META-INF/LICENSE": source("../../LICENSE"),
    ...(await compile(join(scratch, "classes"))),
  });
}
