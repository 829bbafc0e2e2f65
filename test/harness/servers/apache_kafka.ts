// Starts Apache Kafka for a test: one KRaft node on loopback that keeps its data directory and port
// across restarts.

import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { freePort } from "../process/child.ts";
import { probeBroker } from "../kafka/client.ts";
import { kafkaLibs } from "../tools/kafka_jars.ts";
import { needJava, run, shortRunJavaFlags } from "../tools/tools.ts";
import type { Launcher, ServerKind, ServerOptions } from "./server.ts";

/** A fixed cluster ID (16 bytes in base64url) saves starting a JVM to generate one. */
const clusterId = "cHlyYWxvZy10ZXN0cy0xMg";

function properties(
  options: ServerOptions,
  dataDir: string,
  port: number,
  controllerPort: number,
): string {
  const { saslPort, authorization } = options;
  const sasl = saslPort === undefined ? "" : `,SASL://127.0.0.1:${saslPort}`;
  const id = options.kafkaNode?.id ?? 1;
  const controller = id === 1 ? `,CONTROLLER://127.0.0.1:${controllerPort}` : "";
  const settings = {
    "process.roles": id === 1 ? "broker,controller" : "broker",
    "node.id": id,
    "controller.quorum.voters": `1@127.0.0.1:${controllerPort}`,
    listeners: `PLAINTEXT://127.0.0.1:${port}${controller}${sasl}`,
    "advertised.listeners": `PLAINTEXT://127.0.0.1:${port}${sasl}`,
    "inter.broker.listener.name": "PLAINTEXT",
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map":
      "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT",
    "log.dirs": dataDir,
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
    ...(sasl !== "" && {
      "sasl.enabled.mechanisms": "SCRAM-SHA-256",
      "listener.name.sasl.scram-sha-256.sasl.jaas.config":
        "org.apache.kafka.common.security.scram.ScramLoginModule required;",
    }),
    ...(authorization && {
      "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
      "super.users": authorization.superUser,
      "allow.everyone.if.no.acl.found": authorization.allowsUnprotected,
    }),
    ...options.kafka,
    ...options.broker,
  };
  return Object.entries(settings)
    .map(([key, value]) => `${key}=${value}\n`)
    .join("");
}

export const broker: ServerKind = {
  name: "kafka",
  async prepare(options: ServerOptions, folder: string, dataDir: string): Promise<Launcher> {
    const libs = kafkaLibs();
    const java = needJava();
    const config = join(folder, "server.properties");
    const { id = 1, controllerPort = freePort() } = options.kafkaNode ?? {};
    const firstPort = freePort();
    const javaCommand = [
      ...shortRunJavaFlags,
      "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
      "-cp",
      `${libs}/*`,
    ];
    return {
      async command(port) {
        writeFileSync(config, properties(options, dataDir, port || firstPort, controllerPort));
        // Format only before the first start, so that restarts keep the data.
        const meta = join(dataDir, "meta.properties");
        // A broker that is not a controller needs only this file, which saves starting a JVM.
        if (id > 1 && !existsSync(meta))
          writeFileSync(meta, `version=1\ncluster.id=${clusterId}\nnode.id=${id}\n`);
        if (!existsSync(meta)) {
          const format = ["kafka.tools.StorageTool", "format", "-t", clusterId, "-c", config];
          run([java, "-Xmx256M", ...javaCommand, ...format], folder);
        }
        const heap = options.kafkaNode === undefined ? "512M" : "256M";
        return [java, `-Xms${heap}`, `-Xmx${heap}`, ...javaCommand, "kafka.Kafka", config];
      },
      async ready(_log, port) {
        const address = `127.0.0.1:${port || firstPort}`;
        return (await probeBroker(address)) ? address : undefined;
      },
      cleanExits: [0, 143],
    };
  },
};
