// Runs Apache Kafka for benchmarks, as combined broker and controller KRaft nodes.

import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { freePort, scratchDir } from "../../test/harness/process/child.ts";
import { kafkaLibs, kafkaVersion } from "../../test/harness/tools/kafka_jars.ts";
import { needJava, run } from "../../test/harness/tools/tools.ts";
import { hostOf, type System, type LaunchConfig, type NodeConfig, startServer } from "./system.ts";

const quiet = ["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"];

/** Flags of Kafka's own start script, kafka-run-class.sh. */
const serverFlags = [
  "-server",
  "-XX:+UseG1GC",
  "-XX:MaxGCPauseMillis=20",
  "-XX:InitiatingHeapOccupancyPercent=35",
  "-XX:+ExplicitGCInvokesConcurrent",
  "-XX:MaxInlineLevel=15",
  "-Djava.awt.headless=true",
];

/** A fixed cluster ID (16 bytes in base64url) saves starting a JVM to generate one. */
const clusterId = "cHlyYWxvZy1iZW5jaC0xMg";

export interface KafkaOptions {
  /** Where to create its folder. Defaults to the temporary directory. */
  readonly parent?: string | undefined;
  /** Sync after every batch: the broker default becomes flush.messages=1. Default: page cache. */
  readonly flush?: boolean;
  /** Partitions of an auto-created topic. */
  readonly numPartitions?: number;
  /** Kafka's default is 3000; 0 here because most tests do not want to wait for it. */
  readonly groupInitialRebalanceDelayMs?: number;
  /** JVM heap, -Xms and -Xmx. Kafka's start script uses 1G. */
  readonly heap?: string;
  /** Overrides for server.properties. */
  readonly extra?: Readonly<Record<string, string>>;
  /** Omit for a single node. */
  readonly node?: NodeConfig;
}

function singleNode(): Pick<NodeConfig, "id" | "peerPorts" | "replicationFactor"> {
  return { id: 1, peerPorts: [freePort()], replicationFactor: 1 };
}

/** A majority of the replicas, which matches Pyralog's write quorum. */
function minIsrOf(replicationFactor: number): number {
  return Math.floor(replicationFactor / 2) + 1;
}

function properties(options: KafkaOptions, dataDir: string, port: number): string {
  const { id, peerPorts, replicationFactor } = options.node ?? singleNode();
  const controllerPort = peerPorts[id - 1];
  const voters = peerPorts.map(
    (each, index) => `${index + 1}@${hostOf(options.node, index + 1)}:${each}`,
  );
  const host = hostOf(options.node);
  const minIsr = String(minIsrOf(replicationFactor));
  const settings: Record<string, string> = {
    "process.roles": "broker,controller",
    "node.id": String(id),
    "controller.quorum.voters": voters.join(","),
    listeners: `PLAINTEXT://${host}:${port},CONTROLLER://${host}:${controllerPort}`,
    "advertised.listeners": `PLAINTEXT://${host}:${port}`,
    "inter.broker.listener.name": "PLAINTEXT",
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "log.dirs": dataDir,
    "num.partitions": String(options.numPartitions ?? 1),
    "default.replication.factor": String(replicationFactor),
    "min.insync.replicas": minIsr,
    "offsets.topic.replication.factor": String(replicationFactor),
    "transaction.state.log.replication.factor": String(replicationFactor),
    "transaction.state.log.min.isr": minIsr,
    "share.coordinator.state.topic.replication.factor": String(replicationFactor),
    "share.coordinator.state.topic.min.isr": minIsr,
    "group.initial.rebalance.delay.ms": String(options.groupInitialRebalanceDelayMs ?? 0),
    ...(options.flush ? { "log.flush.interval.messages": "1" } : {}),
    ...options.extra,
  };
  return Object.entries(settings)
    .map(([key, value]) => `${key}=${value}\n`)
    .join("");
}

/** Formats a data directory and returns the command that starts Kafka on it. */
export function prepare(options: KafkaOptions = {}): LaunchConfig {
  const libs = kafkaLibs();
  const java = needJava();
  const folder = scratchDir("kafka", options.parent);
  const dataDir = join(folder, "log");
  mkdirSync(dataDir);
  const port = options.node?.port ?? freePort();
  const config = join(folder, "server.properties");
  writeFileSync(config, properties(options, dataDir, port));
  const classPath = ["-cp", `${libs}/*`];
  const format = ["kafka.tools.StorageTool", "format", "-t", clusterId, "-c", config];
  run([java, "-XX:TieredStopAtLevel=1", "-Xmx256M", ...quiet, ...classPath, ...format], folder);
  const heap = options.heap ?? "1G";
  const memory = [`-Xms${heap}`, `-Xmx${heap}`];
  const flush = options.flush ?? false;
  return {
    name: "kafka",
    version: kafkaVersion,
    config: flush ? "flush.messages=1" : "defaults (page cache)",
    topicConfigs: {
      "min.insync.replicas": String(minIsrOf(options.node?.replicationFactor ?? 1)),
      ...(flush ? { "flush.messages": "1" } : {}),
    },
    replicationFactor: options.node?.replicationFactor ?? 1,
    command: [java, ...memory, ...serverFlags, ...quiet, ...classPath, "kafka.Kafka", config],
    folder,
    dataDir,
    address: `${hostOf(options.node)}:${port}`,
  };
}

export function start(options: KafkaOptions = {}): Promise<System> {
  return startServer(prepare(options), 90_000);
}
