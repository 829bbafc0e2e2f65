// The third-party clients, oracles and schemas of the registry's system tests, installed into `.cache`.

import { join } from "node:path";
import { npmInstall } from "../harness/tools/confluent.ts";
import { mavenLibs } from "../harness/tools/kafka_jars.ts";
import { cached, needTool, run } from "../harness/tools/tools.ts";

const pythonPackages = [
  "confluent-kafka[schemaregistry,avro,json,protobuf]==2.16.2",
  "jsonsubschema==0.0.8",
];
const javaScriptVersion = "1.10.1";
const openTelemetryVersion = "1.11.0-alpha";

/** The value of PYTHONPATH. */
export function pythonPath(): string {
  return cached(`registry-python-${Bun.hash(pythonPackages.join()).toString(36)}`, (scratch) => {
    const pip = [needTool("python3", "python3-pip"), "-m", "pip", "install", "-q", "--no-compile"];
    run([...pip, "--target", scratch, ...pythonPackages], scratch);
    return scratch;
  });
}

/** The folder from which Node resolves `@confluentinc/schemaregistry`. */
export function javaScriptClient(): string {
  return cached(`confluent-schemaregistry-${javaScriptVersion}`, (scratch) => {
    npmInstall(needTool("npm", "npm"), scratch, {
      "@confluentinc/schemaregistry": javaScriptVersion,
    });
    return scratch;
  });
}

export function javaLibs(): string {
  return mavenLibs(`avro-1.12.2-opentelemetry-${openTelemetryVersion}`, [
    ["org.apache.avro", "avro", "1.12.2"],
    ["io.opentelemetry.proto", "opentelemetry-proto", openTelemetryVersion],
    ["com.google.protobuf", "protobuf-java", "4.31.1"],
  ]);
}

/** A folder with the `.proto` sources of OpenTelemetry and of Google's well-known types. */
export function realProtos(): string {
  return cached(`protos-opentelemetry-${openTelemetryVersion}`, (scratch) => {
    const unzip = [needTool("python3", "python3"), "-m", "zipfile", "-e"];
    for (const jar of new Bun.Glob("*proto*.jar").scanSync(javaLibs()))
      run([...unzip, join(javaLibs(), jar), scratch], scratch);
    return scratch;
  });
}

/** Returns the lines that a program prints. Throws with its error output if it fails. */
export async function runLines(
  command: string[],
  input: readonly string[],
  env: Record<string, string> = {},
): Promise<string[]> {
  const child = Bun.spawn(command, {
    stdin: Buffer.from(input.join("\n")),
    stderr: "pipe",
    env: { ...process.env, ...env },
    timeout: 300_000,
  });
  const [out, errors, code] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
    child.exited,
  ]);
  if (code !== 0) throw new Error(`${command[0]}: exit code ${code}\n${errors.slice(-4000)}`);
  return out.trimEnd().split("\n");
}
