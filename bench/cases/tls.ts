// Measures a cluster's CPU per produced GB with mutual TLS on every connection that carries records
// or metadata. Both systems keep a plaintext listener, which only creates the topics. The producer
// is kcat, because rdkafka_performance is built without TLS.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { freePorts, removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import { Pki } from "../../test/harness/servers/pki.ts";
import { kcat } from "../../test/harness/tools/kcat.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUp } from "../harness/rounds.ts";
import { type Server, withServers, withTopic } from "../harness/servers.ts";
import { type Workload, workloadOf } from "../harness/workloads.ts";
import type { NodeConfig } from "../systems/system.ts";
import { produceSide, replicationLagMs } from "./produce.ts";

const topic = "tls";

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
  };
}

function tlsSide(
  server: Server,
  address: string,
  workload: Workload,
  pki: Pki,
  file: string,
): Side {
  const { system } = server;
  const settings = [
    "security.protocol=ssl",
    `ssl.ca.location=${pki.path("ca.crt")}`,
    `ssl.certificate.location=${pki.path("node.crt")}`,
    `ssl.key.location=${pki.path("node.key")}`,
    `linger.ms=${workload.lingerMs}`,
    `batch.size=${workload.batchBytes ?? 1_000_000}`,
    "acks=all",
  ].flatMap((setting) => ["-X", setting]);
  return {
    ...produceSide(server, topic, workload),
    async measure() {
      const [startCpu, startMs] = [system.cpuSeconds(), performance.now()];
      await kcat(address, [...settings, "-P", "-t", topic, "-l", file]);
      const seconds = (performance.now() - startMs) / 1000;
      await Bun.sleep(replicationLagMs);
      return {
        records_per_s: workload.count / seconds,
        cpu_s_per_gb:
          (system.cpuSeconds() - startCpu) / ((workload.count * workload.sizeBytes) / 1e9),
      };
    },
  };
}

export async function benchTls(options: Options): Promise<void> {
  const { nodes } = options;
  const count = options.count ?? (options.quick ? 5000 : 200_000);
  const workload = {
    ...workloadOf("large-batches", options),
    partitions: 16,
    sizeBytes: 1024,
    count,
  };
  const folder = scratchDir("tls");
  const pki = await Pki.create(folder);
  const file = join(folder, "records");
  writeFileSync(
    file,
    Buffer.alloc(count * (workload.sizeBytes + 1), `${"x".repeat(workload.sizeBytes)}\n`),
  );
  const ports = freePorts(2 * nodes);
  const addressOf = (name: string, id: number) =>
    `127.0.0.1:${ports[id - 1 + (name === "pyralog" ? 0 : nodes)]}`;
  const secured = {
    ...options,
    memberSettings: ({ id }: NodeConfig) => pyralogSettings(pki, addressOf("pyralog", id)),
    kafkaMemberSettings: (node: NodeConfig) =>
      kafkaSettings(pki, addressOf("kafka", node.id), node),
  };
  await withServers(secured, async (ours, others) => {
    const sides = [ours, ...others].map((each) =>
      tlsSide(each, addressOf(each.name, 1), workload, pki, file),
    );
    await withTopic([ours, ...others], topic, workload.partitions, async () => {
      await warmUp(sides, options.quick ? 1 : 4);
      await compare(sides, options, workload);
    });
  }).finally(() => removeScratchDir(folder));
}
