// Downloads Apache Kafka and other Java libraries from Maven Central.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { cached, needJava, needTool, run, shortRunJavaFlags } from "./tools.ts";

export const kafkaVersion = "4.4.0";

/** kafka-tools provides the command line tools. The logging backend matches Kafka's slf4j 1.7. */
const kafkaArtifacts = [
  ["org.apache.kafka", "kafka_2.13", kafkaVersion],
  ["org.apache.kafka", "kafka-tools", kafkaVersion],
  ["org.slf4j", "slf4j-simple", "1.7.36"],
] as const;

/** Folder with the jars of the broker, its tools and the Java client. Fetched once. */
export function kafkaLibs(): string {
  return mavenLibs(`kafka-${kafkaVersion}`, kafkaArtifacts);
}

/** Folder with the jars of Kafka Connect and MirrorMaker 2. */
export function mirrorMakerLibs(): string {
  return mavenLibs(`connect-mirror-${kafkaVersion}`, [
    ["org.apache.kafka", "connect-mirror", kafkaVersion],
    ["org.apache.kafka", "connect-runtime", kafkaVersion],
    ["org.slf4j", "slf4j-simple", "1.7.36"],
  ]);
}

export type Artifact = readonly [
  group: string,
  artifact: string,
  version: string,
  classifier?: string,
];

/** Folder with the jars of the artifacts and their dependencies, cached under `name`. */
export function mavenLibs(name: string, artifacts: readonly Artifact[]): string {
  return cached(`${name}/libs`, (scratch) => {
    needJava();
    const maven = needTool("mvn", "maven");
    console.error(`fetching ${name} from Maven Central ...`);
    const dependencies = artifacts.map(
      ([group, artifact, version, classifier = ""]) =>
        `<dependency><groupId>${group}</groupId><artifactId>${artifact}</artifactId>` +
        `<version>${version}</version><classifier>${classifier}</classifier></dependency>`,
    );
    writeFileSync(
      join(scratch, "pom.xml"),
      `<project><modelVersion>4.0.0</modelVersion><groupId>peers</groupId>` +
        `<artifactId>kafka</artifactId><version>1</version><packaging>pom</packaging>` +
        `<dependencies>${dependencies.join("")}</dependencies></project>`,
    );
    const libs = join(scratch, "libs");
    const goal = ["dependency:copy-dependencies", `-DoutputDirectory=${libs}`];
    run(["env", `MAVEN_OPTS=${shortRunJavaFlags.join(" ")}`, maven, "-q", "-B", ...goal], scratch);
    return libs;
  });
}
