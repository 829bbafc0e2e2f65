// The largest ordinary loads of one user, each on a new cluster with SCRAM and ACLs. Every node is a
// replica, and node 1 leads the topics. A load fails on any error or closed connection, or if a node's
// resident memory exceeds its limit. `--throttled` puts the nodes on cloud volumes, and needs root.
//
//   bun test/cluster/load/ordinary.ts [--nodes 1] [--limit 1536MiB] [--tls] [--throttled] [LOAD...]

import { deepStrictEqual, ok, strictEqual } from "node:assert";
import { readFileSync } from "node:fs";
import { parseArgs } from "node:util";
import { elementAt } from "../../../src/base/arrays.ts";
import { Volume } from "../chaos/volume.ts";
import { cloudLimits } from "../../harness/disks/throttled_device.ts";
import * as apis from "../../harness/kafka/apis.ts";
import { readBatches, singleRecordBatch } from "../../harness/kafka/batch.ts";
import { BodyWriter, Connection, ConnectionLost } from "../../harness/kafka/connection.ts";
import { offsetCommit, standaloneCommitter } from "../../harness/kafka/groups.ts";
import { exitOnSignals, scratchDir } from "../../harness/process/child.ts";
import { peakRssBytes } from "../../harness/process/proc.ts";
import { admin, basic, login, saslSettings } from "../../harness/servers/secured.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { createCertificate } from "../../harness/tools/certificates.ts";
import { until } from "../../harness/until.ts";
import { coordinatorOf, rebalance, transact } from "./coordinator_clients.ts";

const user = { username: "fleet", password: "password-of-fleet" };
const megabyte = 1_000_000;

interface Node {
  readonly ids: readonly number[];
  /** Returns a connection that is logged in as `user`, by default to node 1. */
  open(id?: number): Promise<Connection>;
  /** Stops the last node with SIGSTOP until the load ends. */
  pauseFollower(): void;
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

/** Sends a request for each of `count` keys to its coordinator, 50 at a time. `send` returns error codes. */
async function spread(
  node: Node,
  type: 0 | 1,
  count: number,
  send: (connection: Connection, key: string) => Promise<Iterable<number>>,
): Promise<void> {
  const connect = async () => {
    const connections = await Promise.all(node.ids.map((id) => node.open(id)));
    return async (index: number) => {
      const key = `service-${index}-${"x".repeat(32)}`;
      const id =
        connections.length === 1 && index > 0
          ? 1
          : await coordinatorOf(elementAt(connections, 0), key, type);
      return [...(await send(elementAt(connections, id - 1), key))].filter((error) => error !== 0);
    };
  };
  // Every client waits until the coordinators of all 50 partitions have loaded.
  const probe = await connect();
  for (let index = 0; index < 500; index += 1)
    await until("the coordinator loads", async () => (await probe(index)).length === 0);
  let next = 0;
  await times(50, async () => {
    const errorsOf = await connect();
    for (let index = next++; index < count; index = next++)
      deepStrictEqual(await errorsOf(index), []);
  });
}

async function createTopic(
  node: Node,
  name: string,
  length: number,
  configs = {},
): Promise<Connection> {
  const connection = await node.open();
  const assignment = Array.from({ length }, () => node.ids);
  strictEqual((await apis.createTopic(connection, name, { assignment, configs })).error, 0);
  return connection;
}

function batchOf(bytes: number): Buffer {
  return singleRecordBatch(Buffer.alloc(bytes, "x"), Date.now());
}

/** Another client of the same user keeps sending small requests. */
async function producers(node: Node, onStart = () => {}): Promise<void> {
  const other = await createTopic(node, "t", 10);
  const batch = batchOf(megabyte);
  const offsets = new Set<string>();
  const bodies = Array.from({ length: 10 }, (_, i) => apis.produceBody("t", i, batch, -1, 60_000));
  const frames = bodies.map((body) => body.done());
  const connections = await openMany(node, 300);
  onStart();
  const done = Promise.all(
    connections.map((connection, i) =>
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
}

/** Writes a backlog and connects its consumers. The result runs them. */
async function prepareStalledConsumers(node: Node): Promise<() => Promise<unknown>> {
  const partitions = 10;
  const batchesEach = 1;
  const producer = await createTopic(node, "backlog", partitions);
  for (let i = 0; i < partitions * batchesEach; i += 1)
    strictEqual(
      (await apis.produce(producer, "backlog", i % partitions, batchOf(megabyte))).error,
      0,
    );
  const consume = async (connection: Connection): Promise<void> => {
    const next = new Map(Array.from({ length: partitions }, (_, partition) => [partition, 0]));
    connection.stall(5000);
    while (next.size > 0) {
      const options = { maxWaitMs: 500, minBytes: 1, partitionMaxBytes: 2 ** 20 };
      for (const [partition, part] of await apis.fetchPartitions(
        connection,
        "backlog",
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
  const connections = await openMany(node, 200);
  return () => Promise.all(connections.map(consume));
}

/** The producers and stalled consumers, while a group rebalances and transactions commit. */
async function combined(node: Node, onStart: () => void): Promise<void> {
  await createTopic(node, "orders", 100);
  const clients = [
    await prepareStalledConsumers(node),
    await rebalance(await openMany(node, 10), "orders", 100),
    await transact(await openMany(node, 5), "orders"),
  ];
  const started = Promise.withResolvers<void>();
  const finished = new AbortController();
  await Promise.all([
    producers(node, started.resolve).then(() => finished.abort()),
    started.promise.then(onStart),
    ...clients.map((run) => started.promise.then(() => run(finished.signal))),
  ]);
}

const loads: Readonly<Record<string, (node: Node) => Promise<void>>> = {
  async "transactional-ids"(node) {
    await spread(node, 1, 200_000, async (connection, id) => {
      const body = new BodyWriter().string(id).int32(60_000);
      const response = await connection.request(22, 0, body);
      response.int32();
      return [response.int16()];
    });
  },

  async groups(node) {
    await createTopic(node, "t", 100);
    const offsets = Array.from({ length: 100 }, (_, partition) => ({
      partition,
      offset: 1,
      metadata: "",
    }));
    await spread(node, 0, 5000, async (connection, group) =>
      (await offsetCommit(connection, standaloneCommitter(group), "t", offsets)).values(),
    );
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

  producers,
  async "stalled-consumers"(node) {
    await (await prepareStalledConsumers(node))();
  },
  combined: (node) => combined(node, () => {}),
  "paused-follower": (node) => combined(node, () => node.pauseFollower()),

  async "large-record"(node) {
    const connection = await createTopic(node, "t", 1, { "max.message.bytes": `${26 * megabyte}` });
    const batch = batchOf(25 * megabyte);
    strictEqual((await apis.produce(connection, "t", 0, batch)).error, 0);
    const { error, bytes } = await apis.fetchPartition(connection, "t", 0, 0);
    deepStrictEqual([error, readBatches(bytes).length, bytes.length], [0, 1, batch.length]);
  },
};

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    nodes: { type: "string", default: "1" },
    limit: { type: "string", default: "1536MiB" },
    throttled: { type: "boolean" },
    tls: { type: "boolean" },
  },
});
ok(/^\d+Mi?B$/.test(values.limit), "--limit must be in MB or MiB");
const limitMiB = Math.floor(
  Number.parseInt(values.limit, 10) * (values.limit.endsWith("MiB") ? 1 : megabyte / 2 ** 20),
);
const ids = Array.from({ length: Number(values.nodes) }, (_, index) => index + 1);
const certificate = createCertificate(scratchDir("ordinary"), "node");

async function run(name: string, load: (node: Node) => Promise<void>): Promise<void> {
  const usesTls = values.tls === true || name === "tls-connections";
  const ca = usesTls ? readFileSync(certificate.cert, "utf8") : undefined;
  const volumes = values.throttled
    ? ids.map(() => new Volume("ext4", "8G", undefined, cloudLimits))
    : [];
  const cluster = await Cluster.start(ids.length, {
    ...(values.throttled && {
      dataDirOf: (id: number) => `${elementAt(volumes, id - 1).path}/data`,
    }),
    node: {
      "storage.segment_max_size": 256 * 2 ** 20,
      "replication.replication_factor": Math.min(3, ids.length),
      ...saslSettings,
      ...(usesTls && {
        "security.tls.cert": certificate.cert,
        "security.tls.key": certificate.key,
      }),
      "server.memory_limit": values.limit,
      "server.http_addr": "127.0.0.1:0",
    },
  });
  const server = cluster.server(1);
  const follower = cluster.server(ids.length);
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
      ids,
      pauseFollower: () => process.kill(follower.pid, "SIGSTOP"),
      async open(id = 1) {
        const connection = await Connection.open(cluster.server(id).address, ca);
        await login(connection, user);
        connections.push(connection);
        return connection;
      },
      http: (path, body) => send("POST", path, body),
    });
    const peakMiB = Math.ceil(
      Math.max(...ids.map((id) => peakRssBytes(cluster.server(id).pid))) / 2 ** 20,
    );
    const seconds = Math.round((performance.now() - start) / 1000);
    console.log(`${name}: ${seconds} s, at most ${peakMiB} of ${limitMiB} MiB`);
    ok(peakMiB <= limitMiB, "a node exceeded its memory limit");
    ok(!connections.some(({ isClosed }) => isClosed), "the node closed a connection");
  } catch (error) {
    console.error(server.logTail());
    throw error;
  } finally {
    for (const connection of connections) connection.close();
    if (follower.running) process.kill(follower.pid, "SIGCONT");
    await cluster.dispose();
    for (const volume of volumes) volume.dispose();
  }
}

exitOnSignals();
const names = Object.keys(loads).filter((name) => name !== "paused-follower" || ids.length >= 3);
for (const name of positionals.length > 0 ? positionals : names) {
  const load = loads[name];
  ok(load && names.includes(name), `unknown load "${name}"; choose from ${names.join(", ")}`);
  await run(name, load);
}
