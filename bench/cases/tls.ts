// Measures saturation with mutual TLS on every connection that carries records or metadata. Each
// system keeps a plaintext listener, which only serves the benchmark's setup.

import { freePort, removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import { Pki } from "../../test/harness/servers/pki.ts";
import type { Options } from "../harness/options.ts";
import { withServers } from "../harness/servers.ts";
import type { NodeConfig } from "../systems/system.ts";
import { saturate } from "./saturation.ts";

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

export async function benchTls(options: Options): Promise<void> {
  const folder = scratchDir("tls");
  const pki = await Pki.create(folder);
  const tlsAddresses = new Map<string, string>();
  const addressOf = (plaintext: string) =>
    tlsAddresses.getOrInsertComputed(plaintext, () => `127.0.0.1:${freePort()}`);
  const secured = {
    ...options,
    memberSettings: ({ port }: NodeConfig) => pyralogSettings(pki, addressOf(`127.0.0.1:${port}`)),
    kafkaMemberSettings: (node: NodeConfig) =>
      kafkaSettings(pki, addressOf(`127.0.0.1:${node.port}`), node),
  };
  const credentials = { ca: pki.ca, cert: pki.read("node.crt"), key: pki.read("node.key") };
  await withServers(secured, (ours, others) =>
    saturate([ours, ...others], options, "16k-batches", { tls: { credentials, addressOf } }),
  ).finally(() => removeScratchDir(folder));
}
