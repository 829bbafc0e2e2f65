// A secured node with every listener, its users and topics, and the requests of a well-behaved user.
// `guest` has no ACLs, `tenant` owns the names that start with "t", and `other` those with "o".

import { connect as connectHttp2 } from "node:http2";
import { fetchPartition, produce } from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { basic, login, saslSettings, type User } from "../../harness/servers/secured.ts";
import type { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { jsonType, send } from "../http/http.ts";

export type Listener = "kafka" | "http" | "grpc" | "registry" | "metrics";
/** Ports on 127.0.0.1. */
export type Target = Readonly<Record<Listener, number>>;

/** Of every topic, so that each node of a cluster leads one. */
export const partitions = 3;

export function userOf(username: string): User {
  return { username, password: `password-of-${username}` };
}

export function settingsFor(memoryLimit: string) {
  return {
    ...saslSettings,
    "server.memory_limit": memoryLimit,
    "server.http_addr": "127.0.0.1:0",
    "server.grpc_addr": "127.0.0.1:0",
    "server.registry_addr": "127.0.0.1:0",
    "observability.metrics_port": 0,
    "listeners.metrics.authentication": "SCRAM-SHA-256",
    "replication.durability": "os",
    "storage.segment_max_size": 16 * 1024 * 1024,
    "kafka.log_retention_check_interval_ms": 1000,
  };
}

export function targetOf(server: Server): Target {
  const portOf = (label: string) =>
    Number(new RegExp(`${label} +\\S*127.0.0.1:(\\d+)`).exec(server.log())?.[1]);
  const http = portOf("HTTP");
  const grpc = portOf("gRPC");
  const registry = portOf("Registry");
  return { kafka: server.port, http, grpc, registry, metrics: portOf("Metrics") };
}

/** Returns the response's body. Throws unless the request succeeds. */
export async function call(port: number, user: string, line: string, body?: unknown, headers = {}) {
  const [method = "", path] = line.split(" ");
  const allHeaders = { ...jsonType, ...basic(userOf(user)), ...headers };
  const response = await send(`http://127.0.0.1:${port}${path}`, method, body, allHeaders);
  if (response.status < 300) return response.body;
  throw new Error(`${line}: ${response.status} ${JSON.stringify(response.body)}`);
}

function allow({ http }: Target, user: string, resourceType: string, resourceName: string) {
  const acl = { principal: `User:${user}`, operation: "All", patternType: "Prefixed" };
  return call(http, "admin", "POST /v1/acls", { acls: [{ ...acl, resourceType, resourceName }] });
}

export async function provision(target: Target): Promise<void> {
  const { http, registry } = target;
  for (const name of ["guest", "tenant", "other"])
    await call(http, "admin", `PUT /v1/users/${name}`, { password: userOf(name).password });
  for (const name of ["tenant", "other"])
    for (const type of ["Topic", "Group"]) await allow(target, name, type, name.charAt(0));
  for (const name of ["t-reads", "t-empty", "t-writes", "o-reads", "o-writes"]) {
    const config = name.endsWith("writes") ? { "retention.bytes": "16000000" } : {};
    await call(http, "admin", "POST /v1/topics", { name, partitions, config });
  }
  const value = "x".repeat(900_000);
  for (let i = 0; i < 10 * partitions; i += 1) {
    const record = { value, partition: i % partitions };
    await call(http, "tenant", "POST /v1/topics/t-reads/records", record);
    if (i < partitions) await call(http, "other", "POST /v1/topics/o-reads/records", record);
  }
  // Validating a value takes 2^39 steps.
  const definitions: Record<string, object> = { d0: { type: "string" } };
  for (let i = 1; i < 40; i += 1)
    definitions[`d${i}`] = { allOf: new Array(2).fill({ $ref: `#/definitions/d${i - 1}` }) };
  const schema = JSON.stringify({ definitions, $ref: "#/definitions/d39" });
  await call(registry, "tenant", "POST /subjects/t-slow-value/versions", {
    schemaType: "JSON",
    schema,
  });
}

export interface Pool {
  readonly name: string;
  readonly capacity: number;
  readonly used: number;
  readonly evictions: number;
  readonly holders: readonly { readonly owner: string; readonly held: number }[];
}

export async function poolsOf({ http }: Target): Promise<readonly Pool[]> {
  return (await call(http, "admin", "GET /v1/cluster/health")).nodes[0].pools;
}

export async function openKafka({ kafka }: Target): Promise<Connection> {
  const connection = await Connection.open(`127.0.0.1:${kafka}`);
  await login(connection, userOf("other"));
  return connection;
}

export function batchOf(bytes: number): Uint8Array {
  return encodeBatch([{ key: null, value: Buffer.alloc(bytes), timestamp: Date.now() }]);
}

/** Returns a partition of the topic that the connection's node leads. */
export async function ledPartition(connection: Connection, topic: string): Promise<number> {
  let index = 0;
  await until(`the node leads a partition of ${topic}`, async () => {
    index = (index + 1) % partitions;
    return (await fetchPartition(connection, topic, index, 0, { partitionMaxBytes: 1 })).error <= 1;
  });
  return index;
}

function check(isSuccess: boolean, what: string): void {
  if (!isSuccess) throw new Error(what);
}

async function useKafka(target: Target): Promise<void> {
  const connection = await openKafka(target);
  try {
    const index = await ledPartition(connection, "o-writes");
    const { error } = await produce(connection, "o-writes", index, batchOf(900_000));
    check(error === 0, `Produce: error ${error}`);
    const readIndex = await ledPartition(connection, "o-reads");
    // While the user's other reads fill its allowance, a fetch is empty, and a consumer repeats it.
    const hasRecords = async () => {
      const fetched = await fetchPartition(connection, "o-reads", readIndex, 0);
      check(fetched.error === 0, `Fetch: error ${fetched.error}`);
      return fetched.bytes.length > 900_000;
    };
    await until("a fetch returns the record", hasRecords, 10_000);
  } finally {
    connection.close();
  }
}

async function useEvents({ http }: Target): Promise<void> {
  const response = await fetch(`http://127.0.0.1:${http}/v1/topics/o-reads/records?from=earliest`, {
    headers: { ...basic(userOf("other")), accept: "text/event-stream" },
  });
  let bytes = 0;
  for await (const chunk of response.body ?? []) if ((bytes += chunk.length) > 900_000) break;
  check(bytes > 900_000, `status ${response.status} with ${bytes} bytes`);
}

async function useGrpc({ grpc }: Target): Promise<void> {
  const session = connectHttp2(`http://127.0.0.1:${grpc}`);
  const status = await new Promise((resolve) => {
    session.on("error", resolve);
    const path = "/pyralog.v1.PyralogService/GetMetadata";
    const headers = { ":method": "POST", ":path": path, "content-type": "application/grpc" };
    const stream = session.request({ ...headers, ...basic(userOf("other")) });
    stream.on("trailers", (trailers) => resolve(trailers["grpc-status"]));
    stream.on("error", resolve).on("close", resolve).resume().end(Buffer.alloc(5));
  });
  session.destroy();
  check(status === "0", `status ${String(status)}`);
}

let subjects = 0;

/** Each throws if a request fails. None retries. */
export const wellBehaved: Readonly<Record<string, (target: Target) => Promise<unknown>>> = {
  Kafka: useKafka,
  "HTTP produce": ({ http }) =>
    call(http, "other", "POST /v1/topics/o-writes/records", { value: "x".repeat(500_000) }),
  // At 512 MB, both at once take half of the `responses` pool, and the largest owner is evicted.
  "HTTP consume and event stream": async (target) => {
    await call(target.http, "other", "GET /v1/topics/o-reads/records?limit=1");
    await useEvents(target);
  },
  gRPC: useGrpc,
  registry: ({ registry }) =>
    call(registry, "other", `POST /subjects/o${(subjects += 1)}-value/versions`, {
      schema: '"int"',
    }),
  metrics: ({ metrics }) => call(metrics, "admin", "GET /metrics"),
  "ACL change": (target) => allow(target, "other", "Topic", `o${subjects}`),
};
