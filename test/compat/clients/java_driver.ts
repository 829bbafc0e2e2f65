// Runs the Java kafka-clients as a child process.

import { join } from "node:path";
import { kafkaLibs } from "../../harness/tools/kafka_jars.ts";
import { cached, needJava, needTool, run, shortRunJavaFlags } from "../../harness/tools/tools.ts";
import { lineSession } from "./line_driver.ts";
import type { Session } from "./scenario.ts";

/** Compiles a Java file and returns the directory of its classes. Cached by source hash. */
export async function compileJava(source: string, libs: string): Promise<string> {
  const key = Bun.hash(await Bun.file(source).bytes()).toString(36);
  return cached(`java-driver-${key}`, (scratch) => {
    const compiler = needTool("javac", "openjdk-25-jdk-headless");
    run(
      [
        compiler,
        ...shortRunJavaFlags.map((flag) => `-J${flag}`),
        "-cp",
        `${libs}/*`,
        "-d",
        scratch,
        source,
      ],
      scratch,
    );
    return scratch;
  });
}

/** `rack` is the consumers' client.rack, and `partitionBytes` their max.partition.fetch.bytes. */
export async function javaSession(
  address: string,
  rack = "",
  partitionBytes = 1_048_576,
): Promise<Session> {
  const libs = kafkaLibs();
  const quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error";
  const classes = await compileJava(join(import.meta.dir, "ClientDriver.java"), libs);
  const classPath = `${classes}:${libs}/*`;
  const driver = [
    needJava(),
    ...shortRunJavaFlags,
    "-Xmx256M",
    quiet,
    "-cp",
    classPath,
    "ClientDriver",
  ];
  return lineSession([...driver, address, rack, `${partitionBytes}`]);
}
