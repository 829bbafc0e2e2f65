// Measures a cluster's CPU per produced GB with mutual TLS on every connection that carries records
// or metadata. Both systems keep a plaintext listener, which only creates the topics. The producer
// is kcat, because rdkafka_performance is built without TLS.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { freePorts, removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import { Pki } from "../../test/harness/servers/pki.ts";
import { kcat } from "../../test/harness/tools/kcat.ts";
import type { Options } from "../harness/options.ts";
import { runRounds, type Side } from "../harness/rounds.ts";
import { type Server, withServers } from "../harness/servers.ts";
import { UsageError } from "../harness/usage_error.ts";
import { type Shape, shapeFields, shapeOf } from "../harness/workloads.ts";
import { publish, sideReport } from "../report/report.ts";
import type { NodeConfig } from "../systems/system.ts";
import { produceSide, warmUp } from "./produce.ts";

const runBytesMax = 200e6;

function pyralogSettings(pki: Pki, address: string): readonly string[] {
  return Object.entries({
    "security.tls.cert": pki.path("node.crt"),
    "security.tls.key": pki.path("node.key"),
    "security.tls.client_ca": pki.path("ca.crt"),
    "security.tls.peer_ca": pki.path("ca.crt"),
    "cluster.secret_file": pki.path("secret"),
    "listeners.kafka.tls": false,
    "listeners.secure.bind_addr": address,
  }).map(([name, value]) => `${name}=${value}`);
}

function kafkaSettings(pki: Pki, address: string, { id, port, peerPorts }: NodeConfig) {
  const advertised = `PLAINTEXT://127.0.0.1:${port},SSL://${address}`;
  return {
    listeners: `${advertised},CONTROLLER://127.0.0.1:${peerPorts[id - 1]}`,
    "advertised.listeners": advertised,
    "inter.broker.listener.name": "SSL",
    "listener.security.protocol.map": "CONTROLLER:SSL,SSL:SSL,PLAINTEXT:PLAINTEXT",
    "ssl.client.auth": "required",
    "ssl.keystore.type": "PEM",
    "ssl.keystore.location": pki.path("node.pem"),
    "ssl.truststore.type": "PEM",
    "ssl.truststore.location": pki.path("ca.crt"),
    // Otherwise the last brokers wait for the controller quorum that the first one has broken.
    "controlled.shutdown.enable": "false",
  };
}

function tlsSide(server: Server, address: string, shape: Shape, pki: Pki, file: string): Side {
  const { system } = server;
  const settings = [
    "security.protocol=ssl",
    `ssl.ca.location=${pki.path("ca.crt")}`,
    `ssl.certificate.location=${pki.path("node.crt")}`,
    `ssl.key.location=${pki.path("node.key")}`,
    `linger.ms=${shape.lingerMs}`,
    `batch.size=${shape.batchBytes ?? 1_000_000}`,
    "acks=all",
  ].flatMap((setting) => ["-X", setting]);
  return {
    ...produceSide(server, shape),
    async measure(round) {
      const [startCpu, startMs] = [system.cpuSeconds(), performance.now()];
      await kcat(address, [...settings, "-P", "-t", `produce-${round}`, "-l", file]);
      const seconds = (performance.now() - startMs) / 1000;
      // Pyralog's third replica may still be writing after the last acknowledgment.
      await Bun.sleep(200);
      return {
        records_per_s: shape.count / seconds,
        cpu_s_per_gb: (system.cpuSeconds() - startCpu) / ((shape.count * shape.sizeBytes) / 1e9),
      };
    },
  };
}

export async function benchTls(options: Options, command: string): Promise<void> {
  const { nodes } = options;
  if (nodes === 1) throw new UsageError("tls measures a cluster: use --nodes 3");
  const preset = shapeOf(options);
  const count = options.count ?? Math.min(preset.count, Math.floor(runBytesMax / preset.sizeBytes));
  const shape = { ...preset, count };
  const folder = scratchDir("tls");
  const pki = await Pki.create(folder);
  const file = join(folder, "records");
  writeFileSync(
    file,
    Buffer.alloc(count * (shape.sizeBytes + 1), `${"x".repeat(shape.sizeBytes)}\n`),
  );
  const ports = freePorts(2 * nodes);
  const addressOf = (name: string, id: number) =>
    `127.0.0.1:${ports[id - 1 + (name === "kafka" ? nodes : 0)]}`;
  const secured = {
    ...options,
    memberSettings: ({ id }: NodeConfig) => pyralogSettings(pki, addressOf("pyralog", id)),
    kafkaMemberSettings: (node: NodeConfig) =>
      kafkaSettings(pki, addressOf("kafka", node.id), node),
  };
  await withServers(secured, async (ours, others) => {
    const sides = [ours, ...others].map((each) =>
      tlsSide(each, addressOf(each.name, 1), shape, pki, file),
    );
    await warmUp(sides, count, options.quick);
    const runs = await runRounds(sides, options);
    // The full settings name temporary files.
    const config = [`durability=${options.durability}`, ...options.settings].join(" ");
    publish({
      options,
      folder: ours.system.folder,
      shape: { ...shapeFields(shape, options), tls: true },
      ours: sideReport({ ...ours, system: { ...ours.system, config } }, runs),
      others: others.map((other) => sideReport(other, runs)),
      compared: { records_per_s: "rate", cpu_s_per_gb: "cost" },
      command,
    });
  }).finally(() => removeScratchDir(folder));
}
