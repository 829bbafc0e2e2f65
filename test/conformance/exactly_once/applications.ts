// The applications of the exactly-once scenario. Each reads the topic "input" and writes "output".

import { join } from "node:path";
import { kafkaLibs } from "../../harness/tools/kafka_jars.ts";
import { needJava, needTool, root, transpileForNode } from "../../harness/tools/tools.ts";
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

async function java(name: string, libs: string): Promise<string[]> {
  const classes = await compileJava(join(import.meta.dir, `apps/${name}.java`), libs);
  const flags = [
    "-Xmx512M",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-Djava.io.tmpdir=.",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
  ];
  return [needJava(17), ...flags, "-cp", `${classes}:${libs}/*`, name];
}

function node(home: string, name: string): string[] {
  return [
    needTool("node", "nodejs"),
    transpileForNode(join(import.meta.dir, "apps/copy.ts")),
    home,
    name,
  ];
}

export const applications = {
  java: { command: () => java("CopyApp", kafkaLibs()) },
  kafkajs: { command: () => node(root, "kafkajs") },
} satisfies Record<string, Application>;
