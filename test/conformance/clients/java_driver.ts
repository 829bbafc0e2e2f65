// Runs the Java kafka-clients as a child process.

import { join } from "node:path";
import { kafkaLibs } from "../../harness/tools/kafka_jars.ts";
import { cached, needJava, needTool, run } from "../../harness/tools/tools.ts";
import { lineSession } from "./line_driver.ts";
import type { Session } from "./scenario.ts";

/** Compiles the driver and returns its directory. Cached by source hash. */
async function driverClasses(libs: string): Promise<string> {
  const source = join(import.meta.dir, "ClientDriver.java");
  const key = Bun.hash(await Bun.file(source).bytes()).toString(36);
  return cached(`java-driver-${key}`, (scratch) => {
    const compiler = needTool("javac", "openjdk-17-jdk-headless");
    run([compiler, "-cp", `${libs}/*`, "-d", scratch, source], scratch);
    return scratch;
  });
}

/** `rack` is the consumers' client.rack. */
export async function javaSession(address: string, rack = ""): Promise<Session> {
  const libs = kafkaLibs();
  const quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=error";
  const classPath = `${await driverClasses(libs)}:${libs}/*`;
  const driver = [needJava(17), "-Xmx256M", quiet, "-cp", classPath, "ClientDriver"];
  return lineSession([...driver, address, rack]);
}
