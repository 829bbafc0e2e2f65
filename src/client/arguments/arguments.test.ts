import { expect, test } from "bun:test";
import { Client, UsageError } from "../client.ts";

const wrong = (value: unknown) => value as never;
const bootstrap = ["127.0.0.1:1"];
const client = new Client({ bootstrap, retryMs: 0 });
const connect = (options: object) => new Client({ bootstrap, ...options });
const { admin } = client;
const login = { mechanism: "SCRAM-SHA-256", username: "ada", password: "hunter2" };

async function messageOf(call: () => unknown): Promise<string> {
  const error = await (async () => call())().catch((thrown: unknown) => thrown);
  expect(error).toBeInstanceOf(UsageError);
  return (error as UsageError).message;
}

test.each<[string, () => unknown]>([
  ["no option ssl; this client calls it tls", () => connect({ ssl: true })],
  ["calls it bootstrap", () => new Client(wrong({ brokers: bootstrap }))],
  ["calls it bootstrap", () => new Client(wrong({ "bootstrap.servers": "a" }))],
  ["calls it requestTimeoutMs", () => connect({ requestTimeout: 5 })],
  ["did you mean clientId?", () => connect({ cleintId: "a" })],
  ["calls it serverName", () => connect({ tls: { servername: "a" } })],
  ["calls it token", () => connect({ sasl: { mechanism: "OAUTHBEARER", oauthBearerProvider: 1 } })],
  ["cannot write in transactions", () => client.producer(wrong({ transactionalId: "a" }))],
  ["calls it lingerMs", () => client.producer(wrong({ "linger.ms": 1 }))],
  ["its own call", () => client.producer().send(wrong({ topic: "t", messages: [] }))],
  ["did you mean key?", () => client.producer().send(wrong({ topic: "t", value: "", kye: "" }))],
  ["calls it isolation", () => client.consumer([{ topic: "t" }], wrong({ isolationLevel: 1 }))],
  ["no option key", () => client.consumer([wrong({ topic: "t", key: "a" })])],
  [
    "first argument of topic.consume",
    () => client.consumer([{ topic: "t" }], wrong({ groupId: "g" })),
  ],
  ["calls it group", () => client.queue("q", wrong({ groupId: "g" }))],
  ["calls it from", () => client.topic("t").consume("g", () => {}, wrong({ fromBeginning: 1 }))],
  ["calls it partitions", () => admin.createTopic(wrong({ name: "t", numPartitions: 3 }))],
  ["calls it replicas", () => client.topic("t").declare(wrong({ replicationFactor: 3 }))],
  ["did you mean principal?", () => admin.acls.delete([wrong({ principle: "User:ada" })])],
  ["calls it permission", () => admin.acls.list(wrong({ permissionType: "Deny" }))],
  ["no option client", () => admin.quotas.alter(wrong({ user: "a", client: "b" }), {})],
  ["no option name", () => admin.configure(wrong({ name: "t" }), { "retention.ms": 1 })],
  ["mean partition?", () => admin.groups.deleteOffsets("g", wrong({ topic: "t", partitions: 1 }))],
])("client: an unknown option is rejected with a hint (%s)", async (expected, call) => {
  expect(await messageOf(call)).toContain(expected);
});

test.each<[string, () => unknown]>([
  ["bootstrap is missing", () => new Client(wrong({}))],
  ["bootstrap must be an array", () => connect({ bootstrap: "127.0.0.1:9092" })],
  ["bootstrap must be an array", () => connect({ bootstrap: [] })],
  ["not a valid address", () => connect({ bootstrap: ["kafka://a:1"] })],
  ["requestTimeoutMs must be", () => connect({ requestTimeoutMs: Infinity })],
  ["connectTimeoutMs must be", () => connect({ connectTimeoutMs: 0 })],
  ["tls must be", () => connect({ tls: "false" })],
  ["key is missing", () => connect({ tls: { cert: "pem" } })],
  ["mechanism must be", () => connect({ sasl: { ...login, mechanism: "plain" } })],
  ["password is missing", () => connect({ sasl: { ...login, password: undefined } })],
  ["lingerMs must be", () => client.producer({ lingerMs: Infinity })],
  ["less than deliveryTimeoutMs", () => client.producer({ lingerMs: 9, deliveryTimeoutMs: 9 })],
  ["bufferBytes must be", () => client.producer({ bufferBytes: 0 })],
  ["from must be", () => client.consumer([{ topic: "t", from: { offset: 1.5 } }])],
  ["from must be", () => client.consumer([{ topic: "t", from: { offset: 1, last: 1 } }])],
  ["fetchBytes must be", () => client.consumer([{ topic: "t" }], { fetchBytes: Infinity })],
  ["partitions must be", () => admin.createTopic({ name: "t", partitions: 1.5 })],
  ["operation must be", () => admin.acls.delete([wrong({ operation: "READ" })])],
  ["either a topic", () => admin.configure(wrong({ topic: undefined }), {})],
])("client: a value that cannot work is rejected (%s)", async (expected, call) => {
  expect(await messageOf(call)).toContain(expected);
});

test("client: the error for a wrong credential does not repeat it", async () => {
  for (const options of [
    { sasl: "ada:hunter2" },
    { sasl: [login] },
    { sasl: { ...login, password: ["hunter2"] } },
    { sasl: { mechanism: "OAUTHBEARER", token: "hunter2" } },
    { tls: { cert: "pem", key: { pem: "hunter2" } } },
  ])
    expect(await messageOf(() => connect(options))).not.toContain("hunter2");
});
