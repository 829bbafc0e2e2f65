// The Java client, Kafka's config tool and librdkafka log in with every mechanism.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { saslMechanisms } from "../../../src/contracts/access/sasl.ts";
import { type SecuredNode, startSecuredNode } from "../../node/authentication/node.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { output } from "../../harness/process/child.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { admin, login } from "../../harness/servers/secured.ts";
import { confluentPackage } from "../../harness/tools/confluent.ts";
import { kafkaLibs } from "../../harness/tools/kafka_jars.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { needJava, needTool, shortRunJavaFlags } from "../../harness/tools/tools.ts";
import { compileJava } from "./java_driver.ts";

const methods = [...saslMechanisms, "mTLS"] as const;
let node: SecuredNode;

beforeAll(async () => {
  node = await startSecuredNode({ "kafka.connections_max_reauth_ms": 2000 });
  await node.pki.issue("admin");
});
afterAll(() => node.dispose());

const addressOf = (method: string) => (method === "mTLS" ? node.mutual : node.server.address);

function javaProperties(method: string, password = admin.password): string {
  const security = "org.apache.kafka.common.security";
  const module = method === "PLAIN" ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
  const lines = [
    `bootstrap.servers=${addressOf(method)}`,
    "ssl.truststore.type=PEM",
    `ssl.truststore.location=${node.pki.path("ca.crt")}`,
  ];
  if (method === "mTLS")
    lines.push(
      "security.protocol=SSL",
      "ssl.keystore.type=PEM",
      `ssl.keystore.location=${node.pki.path("admin.pem")}`,
    );
  else lines.push("security.protocol=SASL_SSL", `sasl.mechanism=${method}`);
  if (method === "OAUTHBEARER")
    lines.push(
      `sasl.jaas.config=${security}.oauthbearer.OAuthBearerLoginModule required clientId="app" clientSecret="any";`,
      `sasl.login.callback.handler.class=${security}.oauthbearer.OAuthBearerLoginCallbackHandler`,
      `sasl.oauthbearer.token.endpoint.url=${node.issuer.url}/token`,
    );
  else
    lines.push(
      `sasl.jaas.config=${security}.${module} required username="admin" password="${password}";`,
    );
  const path = node.pki.path(`${method}-${password}.properties`);
  writeFileSync(path, lines.join("\n"));
  return path;
}

async function java(...args: readonly string[]): Promise<string> {
  const classes = await compileJava(
    join(import.meta.dir, "AuthenticationDriver.java"),
    kafkaLibs(),
  );
  return output([
    ...[needJava(), ...shortRunJavaFlags],
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=off",
    `-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=${node.issuer.url}/token`,
    ...["-cp", `${classes}:${kafkaLibs()}/*`, ...args],
  ]);
}

test("[long] conformance: the Java client authenticates and re-authenticates", async () => {
  const files = [
    ...methods.map((each) => javaProperties(each)),
    javaProperties("SCRAM-SHA-512", "wrong"),
  ];
  const lines = (await java("AuthenticationDriver", ...files)).trim().split("\n");
  expect(lines).toEqual([...methods.map(() => "ok"), "SaslAuthenticationException"]);
});

test("conformance: kafka-configs creates and describes a user", async () => {
  const configs = (...args: readonly string[]) =>
    java(
      "org.apache.kafka.tools.ConfigCommand",
      "--bootstrap-server",
      node.server.address,
      "--command-config",
      javaProperties("PLAIN"),
      "--user",
      "dave",
      ...args,
    );
  await configs("--alter", "--add-config", "SCRAM-SHA-256=[iterations=4096,password=of-dave]");
  await login(await Connection.open(node.plaintext), { username: "dave", password: "of-dave" });
  expect(await configs("--describe")).toContain("SCRAM-SHA-256=iterations=4096");
});

function librdkafkaSettings(method: string, password = admin.password): Record<string, string> {
  const trust = { "ssl.ca.location": node.pki.path("ca.crt") };
  if (method !== "mTLS")
    return {
      ...trust,
      "security.protocol": "sasl_ssl",
      "sasl.mechanism": method,
      "sasl.username": "admin",
      "sasl.password": password,
    };
  return {
    ...trust,
    "security.protocol": "ssl",
    "ssl.certificate.location": node.pki.path("admin.crt"),
    "ssl.key.location": node.pki.path("admin.key"),
  };
}

const produceWithEach = `
const { Kafka } = require("@confluentinc/kafka-javascript").KafkaJS;
(async () => {
  for (const settings of JSON.parse(process.argv[1])) {
    const token = { tokenValue: process.argv[2], lifetime: Date.now() + 600000, principal: "admin" };
    if (settings["sasl.mechanism"] === "OAUTHBEARER") settings.oauthbearer_token_refresh_cb = (_, done) => done(null, token);
    const producer = new Kafka().producer({ ...settings, log_level: 0 });
    await producer.connect();
    await producer.send({ topic: "librdkafka", messages: [{ value: settings["sasl.mechanism"] ?? "mTLS" }] });
    await producer.disconnect();
  }
})();`;

test("conformance: librdkafka produces with every mechanism, and kcat's older version consumes", async () => {
  const { home, libraryPath } = confluentPackage();
  const all = methods.map((each) => ({
    ...librdkafkaSettings(each),
    "bootstrap.servers": addressOf(each),
  }));
  await output([
    ...["env", `NODE_PATH=${home}/node_modules`, `LD_LIBRARY_PATH=${libraryPath}`],
    ...[
      needTool("node", "nodejs"),
      "-e",
      produceWithEach,
      JSON.stringify(all),
      await node.issuer.token(),
    ],
  ]);
  const consume = (method: string, password?: string) => {
    const settings = Object.entries(librdkafkaSettings(method, password)).flatMap((each) => [
      "-X",
      each.join("="),
    ]);
    return kcat(addressOf(method), [
      ...settings,
      "-C",
      "-t",
      "librdkafka",
      "-c",
      `${methods.length}`,
    ]);
  };
  for (const method of methods.filter((each) => each !== "OAUTHBEARER"))
    expect(String(await consume(method))).toBe(`${methods.join("\n")}\n`);
  expect((await rejectionOf(consume("PLAIN", "wrong"))).message).toContain(
    "invalid user name or password",
  );
});
