// Three nodes with TLS everywhere: named listeners, users in the metadata, and rotation.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { connect, createServer } from "node:net";
import { Kafka, logLevel } from "kafkajs";
import { Client } from "../../src/client/client.ts";
import { clusterMetadata } from "../harness/kafka/apis.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { freePorts, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { Pki } from "../harness/servers/pki.ts";
import { admin, basic, createUser, login, saslSettings } from "../harness/servers/secured.ts";
import { until } from "../harness/until.ts";
import { send } from "../node/http/http.ts";

const folder = scratchDir("secured-cluster");
const ids = [1, 2, 3];
const ports = freePorts(7);
const bound = ports.slice(0, 3);
const mapped = ports.slice(3, 6);
const outside = mapped.map((port) => `127.0.0.1:${port}`);
const partial = `127.0.0.1:${ports[6]}`;
const sasl = { mechanism: "SCRAM-SHA-512", ...admin } as const;
let pki: Pki;
let cluster: Cluster;

/** Like a container's published ports. */
const mappings = bound.map((port, i) =>
  createServer((client) => {
    const node = connect(port, "127.0.0.1");
    client.on("error", () => node.destroy()).pipe(node);
    node.on("error", () => client.destroy()).pipe(client);
  }).listen(mapped[i], "127.0.0.1"),
);

beforeAll(async () => {
  pki = await Pki.create(folder);
  cluster = await Cluster.start(3, {
    node: { ...pki.settings, "server.http_addr": "127.0.0.1:0" },
    settingsOf: (id) => ({
      "listeners.outside.bind_addr": `127.0.0.1:${bound[id - 1]}`,
      "listeners.outside.advertised_addr": `${outside[id - 1]}`,
      "listeners.outside.tls": false,
      "listeners.outside.authentication": "SCRAM-SHA-256,SCRAM-SHA-512",
      ...(id === 1 && { "listeners.partial.bind_addr": partial }),
    }),
  });
});

afterAll(async () => {
  await cluster.dispose();
  for (const mapping of mappings) mapping.close();
  removeScratchDir(folder);
});

const inside = () => ids.map((id) => cluster.server(id).address);
const insideClient = (ca = pki.ca) => new Client({ bootstrap: inside(), tls: { ca }, sasl });

async function read(client: Client, topic: string, count: number): Promise<string[]> {
  const values: string[] = [];
  for await (const { records } of client.consumer([{ topic, from: "earliest" }])) {
    values.push(
      ...records.map(({ value }) =>
        Buffer.from(value ?? [])
          .toString()
          .trimEnd(),
      ),
    );
    if (values.length >= count) break;
  }
  return values.sort();
}

/** Starts a session on each node, and returns the status of each token on each node. */
async function trySessions(target: Cluster): Promise<number[]> {
  const call = (id: number, method: string, path: string, headers: Record<string, string>) => {
    const base = /HTTP +(\S+)/.exec(target.server(id).log())?.[1];
    return send(`${base}${path}`, method, undefined, headers, { ca: pki.ca });
  };
  const statuses: number[] = [];
  for (const issuer of ids) {
    const { token } = (await call(issuer, "POST", "/v1/sessions", basic(admin))).body;
    for (const id of ids)
      statuses.push(
        (await call(id, "GET", "/v1/whoami", { authorization: `Session ${token}` })).status,
      );
  }
  return statuses;
}
const allAccepted = Array<number>(ids.length ** 2).fill(200);

test("listeners: clients on both sides of a port mapping produce and consume", async () => {
  await using near = insideClient();
  await using far = new Client({ bootstrap: outside.slice(0, 1), sasl });
  await near.admin.createTopic({ name: "both", partitions: 3 });
  for (const [value, client, addresses] of [
    ["far", far, outside],
    ["near", near, inside()],
  ] as const) {
    expect(new Set((await client.admin.cluster()).nodes.map(({ address }) => address))).toEqual(
      new Set(addresses),
    );
    const producer = client.producer();
    for (const partition of [0, 1, 2]) await producer.send({ topic: "both", partition, value });
  }
  const expected = ["far", "far", "far", "near", "near", "near"];
  for (const client of [near, far]) expect(await read(client, "both", 6)).toEqual(expected);

  // A group member also depends on the address in FindCoordinator.
  const kafka = new Kafka({
    brokers: outside,
    sasl: { ...admin, mechanism: "scram-sha-256" },
    logLevel: logLevel.NOTHING,
  });
  const consumer = kafka.consumer({ groupId: "far", maxWaitTimeInMs: 200 });
  const values: string[] = [];
  await consumer.subscribe({ topic: "both", fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ message }) => void values.push(String(message.value)),
  });
  await until("the group has read everything", () => values.length === 6);
  await consumer.disconnect();
  expect(values.sort()).toEqual(expected);
});

test("listeners: nodes without the client's listener are not advertised", async () => {
  const connection = await Connection.open(partial, pki.ca);
  await login(connection, admin);
  const { nodes, topics } = await clusterMetadata(connection, ["both"]);
  connection.close();
  expect([...nodes]).toEqual([[1, partial]]);
  expect(new Set(topics[0]?.partitions.map(({ leader }) => leader))).toEqual(new Set([1, -1]));
});

test("authentication: a user works on every node, and HTTPS requests are forwarded", async () => {
  const alice = await createUser({ address: `${outside[1]}` }, "alice");
  for (const id of ids) {
    const base = /HTTP +(\S+)/.exec(cluster.server(id).log())?.[1];
    const get = (path: string, user = admin) =>
      send(`${base}${path}`, "GET", undefined, basic(user), { ca: pki.ca });
    await until("the user has arrived", async () => (await get("/v1/users/alice")).status === 200);
    expect((await get("/v1/whoami", alice)).body.principal).toBe("User:alice");
    expect(JSON.stringify((await get("/v1/topics/both/partitions/0/records/0")).body)).toContain(
      "far",
    );
  }
});

test("[long] peers: the CA, the certificates and the secret rotate while records flow", async () => {
  await using client = insideClient();
  await client.admin.createTopic({
    name: "rotation",
    partitions: 3,
    configs: { "min.insync.replicas": "3" },
  });
  const producer = client.producer();
  const sent: string[] = [];
  const produce = () =>
    Promise.all(
      [0, 1, 2].map((partition) => {
        const value = `${sent.length}`;
        sent.push(value);
        return producer.send({ topic: "rotation", partition, value: value.padEnd(600_000) });
      }),
    );
  const reloads = (id: number) => cluster.server(id).log().split('"reloaded"').length;
  for (const [i, step] of pki.rotationSteps.entries()) {
    await step();
    // A restart forces handshakes between a node that has taken this step and nodes that have not.
    await cluster.server(i + 1).stop();
    await cluster.server(i + 1).start();
    await produce();
    for (const id of ids) {
      const before = reloads(id);
      process.kill(cluster.server(id).pid, "SIGHUP");
      await Promise.all([produce(), until("the node has reloaded", () => reloads(id) > before)]);
    }
    expect(await trySessions(cluster)).toEqual(allAccepted);
  }
  await using trustingOnlyNewCa = insideClient(pki.read("ca.crt"));
  expect(await read(trustingOnlyNewCa, "rotation", sent.length)).toEqual(sent.sort());
  for (const line of ["needsRestart", "rejected-by-peer", ...pki.secrets])
    expect(cluster.hasLogged(line)).toBe(false);
});

test("authentication: a session works on every node of a cluster without a secret", async () => {
  const plain = await Cluster.start(3, {
    node: { ...saslSettings, "server.http_addr": "127.0.0.1:0" },
  });
  try {
    expect(await trySessions(plain)).toEqual(allAccepted);
  } finally {
    await plain.dispose();
  }
});
