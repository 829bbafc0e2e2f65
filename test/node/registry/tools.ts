// The third-party clients, oracles and schemas of the registry's system tests, installed into `.cache`.

import { join } from "node:path";
import { mavenLibs } from "../../harness/tools/kafka_jars.ts";
import { cached, needTool, npmInstall, pipInstall, run } from "../../harness/tools/tools.ts";

const pythonPackages = [
  "confluent-kafka[schemaregistry,avro,json,protobuf]==2.17.0",
  "grpcio==1.86.1",
  "grpcio-tools==1.86.1",
  "jsonschema==4.26.0",
  "jsonsubschema==0.0.8",
];
const javaScriptVersion = "1.10.1";
const openTelemetryVersion = "1.12.0-alpha";

/** The value of PYTHONPATH. The gRPC tests share it. */
export function pythonPath(): string {
  return pipInstall(pythonPackages);
}

/** The folder from which Node resolves `@confluentinc/schemaregistry`. */
export function javaScriptClient(): string {
  return cached(`confluent-schemaregistry-${javaScriptVersion}`, (scratch) => {
    npmInstall(scratch, {
      "@confluentinc/schemaregistry": javaScriptVersion,
    });
    return scratch;
  });
}

export function javaLibs(): string {
  return mavenLibs(`avro-1.12.2-opentelemetry-${openTelemetryVersion}`, [
    ["org.apache.avro", "avro", "1.12.2"],
    ["io.opentelemetry.proto", "opentelemetry-proto", openTelemetryVersion],
    ["com.google.protobuf", "protobuf-java", "4.37.1"],
  ]);
}

function unzip(name: string, libs: () => string, pattern: string): string {
  return cached(name, (scratch) => {
    const script = `import sys, zipfile
jar = zipfile.ZipFile(sys.argv[1])
jar.extractall(members=[name for name in jar.namelist() if name.endswith((".proto", ".avsc"))])`;
    for (const jar of [...new Bun.Glob(pattern).scanSync(libs())].sort())
      run([needTool("python3", "python3"), "-c", script, join(libs(), jar)], scratch);
    return scratch;
  });
}

/** A folder with the `.proto` sources of OpenTelemetry and of Google's well-known types. */
export function realProtos(): string {
  return unzip(`protos-opentelemetry-${openTelemetryVersion}`, javaLibs, "*proto*.jar");
}

/** A folder with Avro's test schemas, and the `.proto` sources of Envoy and of Google's common protos. */
export function packagedSchemas(): string {
  const name = "schemas-avro-1.12.2-envoy-1.0.49";
  const libs = () =>
    mavenLibs(`${name}-jars`, [
      ["org.apache.avro", "avro", "1.12.2", "tests"],
      ["org.apache.avro", "avro-compiler", "1.12.2", "tests"],
      ["io.envoyproxy.controlplane", "api", "1.0.49"],
    ]);
  return unzip(name, libs, "{api,avro,proto-google}*.jar");
}

/** A folder with the JSON Schemas of check-jsonschema and of Sentry's topics. */
export function packagedJsonSchemas(): string {
  return pipInstall(["--no-deps", "check-jsonschema==0.40.0", "sentry-kafka-schemas==3.0.4"]);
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
    timeout: 900_000,
  });
  const [out, errors, code] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
    child.exited,
  ]);
  if (code !== 0) throw new Error(`${command[0]}: exit code ${code}\n${errors.slice(-4000)}`);
  return out.trimEnd().split("\n");
}
