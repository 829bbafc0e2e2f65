// A Maven repository with `io.pyralog:pyralog`, which has the API and the JUnit extension. Apart from
// signatures, it has what Maven Central requires: sources, Javadoc, checksums and the POM's metadata.
//
// The executables of all platforms would exceed what Central accepts in a month. So the jar has only their
// hashes, and fetches its platform's archive from the release, or from dist/release if there is none.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { Glob } from "bun";
import { license, version } from "../../package.json" with { type: "json" };
import { mavenLibs } from "../../test/harness/tools/kafka_jars.ts";
import { needTool } from "../../test/harness/tools/tools.ts";
import { downloadUrl, repositoryUrl } from "../archive/repository.ts";
import { root, runStep } from "../build/progress.ts";
import { type Files, type Platform, source, summary, writeZip } from "./platform.ts";

const junit = ["org.junit.jupiter", "junit-jupiter-api", "5.10.5"] as const;
/** The version in Spring Boot 3.3. Only Spring itself loads the class that needs these. */
const springVersion = "6.1.14";
const spring = ["spring-test", "spring-context"].map(
  (name) => ["org.springframework", name, springVersion] as const,
);
/** Only Maven Central requires these. */
const links =
  repositoryUrl === null
    ? ""
    : `
  <url>${repositoryUrl}</url>
  <scm><url>${repositoryUrl}</url><connection>scm:git:${repositoryUrl}</connection></scm>
  <developers><developer><name>The Pyralog authors</name><url>${repositoryUrl}</url></developer></developers>`;
const sourceFolder = join(import.meta.dir, "maven");

/** The contents of an artifact's jars, by the suffix of their names. */
type Jars = Readonly<Record<"" | "-sources" | "-javadoc", Files>>;

function coordinates(group: string, artifact: string, release: string): string {
  return `<groupId>${group}</groupId><artifactId>${artifact}</artifactId><version>${release}</version>`;
}

async function writeArtifact(output: string, jars: Jars) {
  const name = "pyralog";
  const base = join(output, "io/pyralog", name, version, `${name}-${version}`);
  for (const [suffix, files] of Object.entries(jars))
    await writeZip(`${base}${suffix}.jar`, {
      "META-INF/MANIFEST.MF": "Manifest-Version: 1.0\n",
      ...files,
    });
  await Bun.write(
    `${base}.pom`,
    `<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  ${coordinates("io.pyralog", name, version)}
  <name>${name}</name>
  <description>${summary}</description>${links}
  <licenses><license><name>${license}</name></license></licenses>
  <dependencies><dependency>${coordinates(...junit)}<scope>provided</scope></dependency></dependencies>
</project>
`,
  );
  for (const path of [`${base}.pom`, ...Object.keys(jars).map((suffix) => `${base}${suffix}.jar`)])
    for (const hash of ["sha1", "md5"] as const)
      await Bun.write(`${path}.${hash}`, Bun.CryptoHasher.hash(hash, readFileSync(path), "hex"));
}

function filesIn(folder: string, prefix = ""): Files {
  const paths = [...new Glob("**").scanSync(folder)].sort();
  return Object.fromEntries(paths.map((path) => [prefix + path, readFileSync(join(folder, path))]));
}

/** Runs javac or javadoc on the sources, and returns what it has written. */
async function runJdk(tool: string, scratch: string, ...flags: string[]): Promise<Files> {
  const program = needTool(tool, "openjdk-25-jdk-headless");
  const libs = mavenLibs(`junit-${junit[2]}-spring-${springVersion}`, [junit, ...spring]);
  const sources = new Glob("*.java").scanSync({ cwd: sourceFolder, absolute: true });
  const folder = join(scratch, tool);
  const options = ["--release", "25", "-cp", `${libs}/*`, "-d", folder, ...flags];
  await runStep([program, ...options, ...sources], `running ${tool} on the JUnit extension`);
  return filesIn(folder);
}

export async function buildMaven(
  platforms: readonly Platform[],
  output: string,
  scratch: string,
): Promise<void> {
  const release = [
    `version=${version}`,
    `url=${downloadUrl ?? pathToFileURL(join(root, "dist/release")).href}`,
    ...platforms.map(
      ({ name, executable }) => `${name}=${Bun.CryptoHasher.hash("sha256", executable, "hex")}`,
    ),
  ];
  await writeArtifact(output, {
    "-sources": filesIn(sourceFolder, "io/pyralog/"),
    "-javadoc": await runJdk("javadoc", scratch, "-notimestamp", "-Xdoclint:none", "--no-fonts"),
    "": {
      "META-INF/spring.factories":
        "org.springframework.test.context.ContextCustomizerFactory=io.pyralog.SpringCustomizerFactory\n",
      "io/pyralog/release.properties": `${release.join("\n")}\n`,
      "META-INF/LICENSE": source("../../LICENSE"),
      ...(await runJdk("javac", scratch)),
    },
  });
}
