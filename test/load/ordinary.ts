// The largest ordinary loads of one user, each on a new node with SCRAM and ACLs. A load fails on any
// error or closed connection, or if the node's resident memory exceeds its limit.
//
//   bun test/load/ordinary.ts [--limit-mib 1536] [--tls] [LOAD...]

import { deepStrictEqual, ok, strictEqual } from "node:assert";
import { readFileSync } from "node:fs";
import { parseArgs } from "node:util";
import * as apis from "../harness/kafka/apis.ts";
import { readBatches, singleRecordBatch } from "../harness/kafka/batch.ts";
import { BodyWriter, Connection, ConnectionLost } from "../harness/kafka/connection.ts";
import { offsetCommit, standaloneCommitter } from "../harness/kafka/groups.ts";
import { exitOnSignals, scratchDir } from "../harness/process/child.ts";
import { peakRssBytes } from "../harness/process/proc.ts";
import { admin, basic, login, saslSettings } from "../harness/servers/secured.ts";
import { Server } from "../harness/servers/server.ts";
import { createCertificate } from "../harness/tools/certificates.ts";
import { until } from "../harness/until.ts";

const user = { username: "fleet", password: "password-of-fleet" };
const megabyte = 1_000_000;

interface Node {
  /** Returns a connection that is logged in as `user`. */
  open(): Promise<Connection>;
  http(path: string, body: unknown): Promise<void>;
}

function times<T>(length: number, run: (index: number) => Promise<T>): Promise<T[]> {
  return Promise.all(Array.from({ length }, (_, index) => run(index)));
}

async function openMany(node: Node, count: number): Promise<Connection[]> {
  const connections: Connection[] = [];
  while (connections.length < count)
    connections.push(
      ...(await times(Math.min(100, count - connections.length), () => node.open())),
    );
  return connections;
}

/** Sends `count` requests on 50 connections. `send` returns their error codes. */
async function spread(
  node: Node,
  count: number,
  send: (connection: Connection, index: number) => Promise<Iterable<number>>,
): Promise<void> {
  let next = 0;
  await times(50, async () => {
    const connection = await node.open();
    for (let index = next++; index < count; index = next++)
      for (const error of await send(connection, index)) strictEqual(error, 0, `request ${index}`);
  });
}

/** Waits until the coordinators of all 50 partitions have loaded, which every client does. */
async function awaitCoordinators(
  connection: Connection,
  type: 0 | 1,
  probe: (index: number) => Promise<Iterable<number>>,
): Promise<void> {
  await connection.request(10, 1, new BodyWriter().string("any").int8(type));
  for (let index = 0; index < 500; index += 1)
    await until("the coordinator loads", async () =>
      [...(await probe(index))].every((e) => e === 0),
    );
}

async function createTopic(node: Node, partitions: number, configs = {}): Promise<Connection> {
  const connection = await node.open();
  strictEqual((await apis.createTopic(connection, "t", { partitions, configs })).error, 0);
  return connection;
}

function batchOf(bytes: number): Buffer {
  return singleRecordBatch(Buffer.alloc(bytes, "x"), Date.now());
}

const loads: Readonly<Record<string, (node: Node) => Promise<void>>> = {
  async "transactional-ids"(node) {
    const init = async (connection: Connection, index: number) => {
      const body = new BodyWriter().string(`job-${index}-${"x".repeat(36)}`).int32(60_000);
      const response = await connection.request(22, 0, body);
      response.int32();
      return [response.int16()];
    };
    const connection = await node.open();
    await awaitCoordinators(connection, 1, (index) => init(connection, index));
    await spread(node, 200_000, init);
  },

  async groups(node) {
    const connection = await createTopic(node, 100);
    const offsets = Array.from({ length: 100 }, (_, partition) => ({
      partition,
      offset: 1,
      metadata: "",
    }));
    const nameOf = (index: number) => `service-${index}-${"x".repeat(36)}`;
    const commit = async (each: Connection, index: number) =>
      (await offsetCommit(each, standaloneCommitter(nameOf(index)), "t", offsets)).values();
    await awaitCoordinators(connection, 0, (index) => commit(connection, index));
    await spread(node, 5000, commit);
  },

  async schemas(node) {
    let next = 0;
    await times(8, async () => {
      for (let index = next++; index < 5000; index = next++) {
        const fields = Array.from({ length: 130 }, (_, i) => ({
          name: `field_number_${i}_of_${index % 1000}`,
          type: "int",
          default: Math.floor(index / 1000),
        }));
        const schema = JSON.stringify({ type: "record", name: "Event", fields });
        ok(schema.length > 7000);
        await node.http(`/registry/subjects/s${index % 1000}-value/versions`, { schema });
      }
    });
  },

  async "tls-connections"(node) {
    const connections = await openMany(node, 4000);
    await Promise.all(connections.map((connection) => apis.apiVersions(connection)));
  },

  async logins(node) {
    const deadline = performance.now() + 60_000;
    const connections = await times(3000, async () => {
      for (; ; await Bun.sleep(50 + 950 * Math.random())) {
        ok(performance.now() < deadline, "not logged in within 60 s");
        try {
          return await node.open();
        } catch (error) {
          if (!(error instanceof ConnectionLost)) throw error;
        }
      }
    });
    ok(performance.now() < deadline, "not logged in within 60 s");
    await Promise.all(connections.map((connection) => apis.apiVersions(connection)));
  },

  /** Another client of the same user keeps sending small requests. */
  async producers(node) {
    const other = await createTopic(node, 10);
    const [batch, offsets] = [batchOf(megabyte), new Set<string>()];
    const bodies = Array.from({ length: 10 }, (_, i) =>
      apis.produceBody("t", i, batch, -1, 60_000),
    );
    const frames = bodies.map((body) => body.done());
    const done = Promise.all(
      (await openMany(node, 300)).map((connection, i) =>
        times(5, async () => {
          // All connections send the same bytes, so that this process stays small.
          const body = Object.assign(new BodyWriter(), { done: () => frames[i % 10] });
          const result = apis.resultFor(await apis.sendProduce(connection, body), i % 10);
          strictEqual(result.error, 0);
          offsets.add(`${i % 10}/${result.baseOffset}`);
        }),
      ),
    );
    let waitMsMax = 0;
    while (!(await Promise.race([done, Bun.sleep(50)]))) {
      const start = performance.now();
      await apis.apiVersions(other);
      waitMsMax = Math.max(waitMsMax, performance.now() - start);
    }
    console.log(`  a small request waited at most ${Math.round(waitMsMax)} ms`);
    const ends = await apis.listOffsets(other, "t", [...bodies.keys()], apis.latest);
    const stored = [...ends.values()].reduce((sum, { offset }) => sum + offset, 0);
    deepStrictEqual({ stored, acknowledged: offsets.size }, { stored: 1500, acknowledged: 1500 });
  },

  async "stalled-consumers"(node) {
    const [partitions, batchesEach] = [10, 1];
    const producer = await createTopic(node, partitions);
    for (let i = 0; i < partitions * batchesEach; i += 1)
      strictEqual((await apis.produce(producer, "t", i % partitions, batchOf(megabyte))).error, 0);
    const consume = async (connection: Connection): Promise<void> => {
      const next = new Map(Array.from({ length: partitions }, (_, partition) => [partition, 0]));
      connection.stall(5000);
      while (next.size > 0) {
        const options = { maxWaitMs: 500, minBytes: 1, partitionMaxBytes: 2 ** 20 };
        for (const [partition, part] of await apis.fetchPartitions(
          connection,
          "t",
          next,
          options,
        )) {
          strictEqual(part.error, 0);
          const offset = (next.get(partition) ?? 0) + Math.floor(part.bytes.length / megabyte);
          if (offset < batchesEach) next.set(partition, offset);
          else next.delete(partition);
        }
      }
    };
    await Promise.all((await openMany(node, 200)).map(consume));
  },

  async "large-record"(node) {
    const connection = await createTopic(node, 1, { "max.message.bytes": `${26 * megabyte}` });
    const batch = batchOf(25 * megabyte);
    strictEqual((await apis.produce(connection, "t", 0, batch)).error, 0);
    const { error, bytes } = await apis.fetchPartition(connection, "t", 0, 0);
    deepStrictEqual([error, readBatches(bytes).length, bytes.length], [0, 1, batch.length]);
  },
};

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { "limit-mib": { type: "string", default: "1536" }, tls: { type: "boolean" } },
});
const limitMiB = Number(values["limit-mib"]);
const certificate = createCertificate(scratchDir("ordinary"), "node");

async function run(name: string, load: (node: Node) => Promise<void>): Promise<void> {
  const usesTls = values.tls === true || name === "tls-connections";
  const ca = usesTls ? readFileSync(certificate.cert, "utf8") : undefined;
  const server = await Server.start({
    node: {
      ...saslSettings,
      ...(usesTls && {
        "security.tls.cert": certificate.cert,
        "security.tls.key": certificate.key,
      }),
      "server.memory_limit": `${limitMiB}MiB`,
      "server.http_addr": "127.0.0.1:0",
    },
  });
  const connections: Connection[] = [];
  try {
    const url = /HTTP +(\S+)/.exec(server.log())?.[1];
    const send = async (method: string, path: string, body: unknown, sender = user) => {
      const response = await fetch(`${url}${path}`, {
        method,
        headers: { ...basic(sender), "content-type": "application/json" },
        body: JSON.stringify(body),
        ...(ca !== undefined && { tls: { ca } }),
      });
      const text = await response.text();
      ok(response.ok, `${path}: ${response.status} ${text}`);
    };
    await send("PUT", `/v1/users/${user.username}`, { password: user.password }, admin);
    const acls = ["Topic", "Group", "TransactionalId"].map((resourceType) => ({
      principal: `User:${user.username}`,
      operation: "All",
      patternType: "Literal",
      resourceType,
      resourceName: "*",
    }));
    await send("POST", "/v1/acls", { acls }, admin);
    const start = performance.now();
    await load({
      async open() {
        const connection = await Connection.open(server.address, ca);
        await login(connection, user);
        connections.push(connection);
        return connection;
      },
      http: (path, body) => send("POST", path, body),
    });
    const peakMiB = Math.ceil(peakRssBytes(server.pid) / 2 ** 20);
    const seconds = Math.round((performance.now() - start) / 1000);
    console.log(`${name}: ${seconds} s, at most ${peakMiB} of ${limitMiB} MiB`);
    ok(peakMiB <= limitMiB, "the node exceeded its memory limit");
    ok(!connections.some(({ isClosed }) => isClosed), "the node closed a connection");
  } catch (error) {
    console.error(server.logTail());
    throw error;
  } finally {
    for (const connection of connections) connection.close();
    await server.dispose();
  }
}

exitOnSignals();
for (const name of positionals.length > 0 ? positionals : Object.keys(loads)) {
  const load = loads[name];
  ok(load, `unknown load "${name}"; choose from ${Object.keys(loads).join(", ")}`);
  await run(name, load);
}
