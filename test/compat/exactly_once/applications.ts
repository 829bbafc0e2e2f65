// The applications of the exactly-once scenario. Each reads the topic "input" and writes "output".

import { join } from "node:path";
import { confluentPackage } from "../../harness/tools/confluent.ts";
import {
  type Artifact,
  kafkaLibs,
  kafkaVersion,
  mavenLibs,
  mirrorMakerLibs,
} from "../../harness/tools/kafka_jars.ts";
import { needJava, needTool, root, shortRunJavaFlags } from "../../harness/tools/tools.ts";
import { compileJava } from "../clients/java_driver.ts";

export interface Application {
  /** The scenario appends the bootstrap servers and the name of the instance. */
  command(): Promise<string[]> | string[];
  /** Default: 1. */
  readonly instances?: number;
  /** It emits the running sum for each key instead of the value. */
  readonly emitsSums?: true;
  /** Its state is only in memory, so only nodes are killed. */
  readonly mustStayUp?: true;
}

/** The Kafka connector has no build for 2.4, and flink-connector-base none for 2.3.1. */
const flinkVersion = "2.3.0";

export function libsOf(...artifacts: [Artifact, ...Artifact[]]): string {
  const [[, name, version]] = artifacts;
  return mavenLibs(`${name}-${version}`, [...artifacts, ["org.slf4j", "slf4j-simple", "1.7.36"]]);
}

export function flinkLibs(): string {
  return libsOf(
    ["org.apache.flink", "flink-clients", flinkVersion],
    ["org.apache.flink", "flink-connector-base", flinkVersion],
    ["org.apache.flink", "flink-connector-kafka", "5.1.0-2.3"],
  );
}

export async function java(name: string, libs: string): Promise<string[]> {
  const classes = await compileJava(join(import.meta.dir, `apps/${name}.java`), libs);
  return jvm(`${classes}:${libs}/*`, name);
}

/** Returns the command for a JVM that uses little CPU and logs only warnings. */
export function jvm(classPath: string, mainClass: string): string[] {
  const flags = [
    "-Xmx512M",
    ...shortRunJavaFlags,
    "-Djava.io.tmpdir=.",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
  ];
  return [needJava(), ...flags, "-cp", classPath, mainClass];
}

function node(home: string, name: string): string[] {
  return [needTool("node", "nodejs"), join(import.meta.dir, "apps/copy.ts"), home, name];
}

export const applications = {
  java: { command: () => java("CopyApp", kafkaLibs()) },
  kafkajs: { command: () => node(root, "kafkajs") },
  librdkafka: {
    command() {
      const { home, libraryPath } = confluentPackage();
      return [
        "env",
        `LD_LIBRARY_PATH=${libraryPath}`,
        ...node(home, "@confluentinc/kafka-javascript"),
      ];
    },
  },
  streams: {
    command: () => java("StreamsApp", libsOf(["org.apache.kafka", "kafka-streams", kafkaVersion])),
    instances: 2,
    emitsSums: true,
  },
  connect: { command: () => java("ConnectApp", mirrorMakerLibs()) },
  flink: {
    command: () => java("FlinkApp", flinkLibs()),
    mustStayUp: true,
  },
} satisfies Record<string, Application>;
