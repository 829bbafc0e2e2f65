// ACLs, quotas and the audit log on three nodes, managed with the CLI.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { ErrorCode } from "../../src/base/error_code.ts";
import { keyedProducerIdMin } from "../../src/base/ids.ts";
import { MediaType } from "../../src/api/http/media_types.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { Client } from "../../src/client/client.ts";
import { encodeFilter } from "../../src/wire/acls.ts";
import { Session } from "../compat/differential/session.ts";
import { singleRecordBatch } from "../harness/kafka/batch.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { cli } from "../harness/process/cli.ts";
import { rejectionOf } from "../harness/rejection.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { admin, basic, createUser, saslSettings, type User } from "../harness/servers/secured.ts";
import { until } from "../harness/until.ts";
import { jsonType, linesType, send } from "../node/http/http.ts";
import { allow } from "../node/access/probes.ts";

let cluster: Cluster;
let root: Client;

beforeAll(async () => {
  cluster = await Cluster.start(3, {
    node: {
      ...saslSettings,
      "server.http_addr": "127.0.0.1:0",
      "kafka.offsets_topic_num_partitions": 1,
      "kafka.group_consumer_assignment_interval_ms": 0,
    },
  });
  root = new Client({
    bootstrap: [cluster.server(1).address],
    sasl: { mechanism: "SCRAM-SHA-256", ...admin },
  });
}, 120_000);
afterAll(async () => {
  await root.close();
  await cluster.dispose();
});

const baseOf = (id: number) => /HTTP\s+(http:\S+)/.exec(cluster.server(id).log())?.[1] ?? "";
const connect = (user: User, id: number) =>
  new Session({ name: "pyralog", address: cluster.server(id).address, user });
const http = (user: User, method: string, url: string, body?: unknown, headers = {}) =>
  send(url, method, body, { ...jsonType, ...basic(user), ...headers });
const records = (value: string) => ({ records: [{ value }] });
const rpc = "pyralog.v1.PyralogService";

/** A node responds to a change only after it has applied all earlier ones. */
async function awaitMetadata(): Promise<void> {
  for (const id of cluster.servers.keys())
    await http(admin, "PATCH", `${baseOf(id)}/v1/quotas`, {
      entity: { user: "barrier" },
      values: {},
    });
}

async function pyralog(command: string, { username, password } = admin) {
  const env = {
    PYRALOG_USER: username,
    PYRALOG_PASSWORD: password,
    PYRALOG_BOOTSTRAP: cluster.server(1).address,
    PYRALOG_HTTP: baseOf(1),
  };
  const result = await cli(command.split(" "), { env, input: "from-cli\n" });
  await awaitMetadata();
  return result;
}

/** Creates a user and a topic of one name. `base` is a node that must forward the topic's requests. */
async function setUp(name: string) {
  const user = await createUser(cluster.server(1), name);
  await root.admin.createTopic({ name, partitions: 1 });
  await root.admin.acls.create([
    allow(name, ["Read", "Topic"], name),
    allow(name, ["Write", "Topic"], name),
  ]);
  await awaitMetadata();
  const leader = (await root.admin.topic(name)).partitions[0]?.leader ?? 0;
  const base = baseOf((leader % 3) + 1);
  return { user, leader, base, url: `${base}/v1/topics/${name}/records` };
}

function fetchOf(topic: string, fetchOffset = 0) {
  return {
    minBytes: 1,
    topics: [{ topic, partitions: [{ fetchOffset, partitionMaxBytes: 1_000_000 }] }],
  };
}

function awaitAudit(pattern: RegExp): Promise<void> {
  return until(`the audit log has ${pattern}`, () =>
    cluster.servers.values().some((server) => pattern.test(server.log())),
  );
}

test("access: the CLI grants, lists and revokes, and the audit log records it", async () => {
  await setUp("shop.orders");
  const user = await createUser(cluster.server(1), "shop");
  expect((await pyralog("acl add shop --producer --topic shop.*")).out).toMatch(
    /User:shop +Allow +Write +Topic +shop\. +Prefixed +\*/,
  );
  expect(await pyralog("produce shop.orders", user)).toMatchObject({ code: 0 });
  expect(await pyralog("topic list", user)).toMatchObject({
    code: 0,
    out: expect.stringContaining("shop.orders"),
  });
  expect(await pyralog("topic describe shop.orders", user)).toMatchObject({ code: 0 });
  expect(await pyralog("topic create shop.new -c min.insync.replicas=1", user)).toMatchObject({
    out: expect.stringMatching(/^shop.new +- +- +created/m),
    err: "",
  });
  expect((await pyralog("doctor", user)).out).toMatch(/as advertised +ok .*not checked/s);
  expect((await pyralog("consume shop.orders", user)).err).toMatch(
    /TOPIC_AUTHORIZATION_FAILED.*\n.*pyralog acl add/,
  );
  await pyralog("acl add shop --deny --operation alter-configs --topic *");
  expect((await pyralog("acl delete shop --yes")).err).toContain("deleted 3 ACLs");
  expect(
    JSON.parse((await pyralog("acl list shop --topic shop.orders -o json")).out),
  ).toMatchObject([{ permission: "Deny" }]);
  expect((await pyralog("produce shop.orders", user)).err).toContain("AUTHORIZATION_FAILED");
  await http({ ...user, password: "wrong" }, "GET", `${baseOf(2)}/v1/topics`);
  await awaitAudit(/"audit".*"127.0.0.1".*"authentication-failed"/);
  await awaitAudit(
    /"User:shop","clientAddress":"127.0.0.1","api":"Fetch","operation":"Read".*"shop.orders".*"authorization-denied"/,
  );
  await awaitAudit(
    /"User:admin","clientAddress":"127.0.0.1","api":"DeleteAcls","result":"OK".*User:shop.*"admin-change"/,
  );
  await awaitAudit(/"AlterUserScramCredentials".*saltedPassword\\":\\"\[redacted\]/);
});

test("access: a restricted user lists its schemas, and a schema ID reveals no hidden name", async () => {
  const { user, base } = await setUp("typed");
  const register = (topic: string, schema: string) =>
    http(admin, "POST", `${base}/registry/subjects/${topic}-value/versions`, { schema });
  await register("typed", '"int"');
  const { id } = (await register("merger", '"string"')).body;
  const denied = await http(user, "GET", `${base}/registry/schemas/ids/${id}`);
  expect(denied.status).toBe(403);
  const { out } = await pyralog(`schema list -b ${cluster.server(1).address}`, user);
  expect(out).toContain("typed-value");
  expect(out + JSON.stringify(denied.body)).not.toContain("merger");
});

// NATS advisory 2026-18: one way to subscribe skipped a Deny.
test("access: a Deny ends every kind of open stream before it delivers another record", async () => {
  const { user, leader, base, url } = await setUp("streams");
  await http(user, "POST", url, records("visible"));
  const outputs = { events: "", rpc: "", upload: "" };
  const collect = async (
    name: keyof typeof outputs,
    target: string,
    headers: object,
    body?: BodyInit,
  ) => {
    const response = await fetch(target, {
      headers: { ...basic(user), ...headers },
      ...(body && { method: "POST", body }),
    });
    for await (const chunk of response.body ?? []) outputs[name] += Buffer.from(chunk).toString();
  };
  const message = Buffer.from('{"topic":"streams"}');
  const upload = new TransformStream<string, string>();
  const writer = upload.writable.getWriter();
  const ended = Promise.all([
    collect("events", `${url}?from=earliest`, { accept: "text/event-stream" }),
    collect(
      "rpc",
      `${base}/${rpc}/Consume`,
      { "content-type": "application/connect+json" },
      Buffer.concat([Buffer.of(0, 0, 0, 0, message.length), message]),
    ),
    collect("upload", url, linesType, upload.readable),
  ]);
  await writer.write('{"value":"visible"}\n');
  await until("all streams are open", () =>
    Object.values(outputs).every((text) => /offset/i.test(text)),
  );
  const parked = connect(user, leader).query("Fetch", 12, {
    ...fetchOf("streams", 2),
    maxWaitMs: 15_000,
  });

  await root.admin.acls.create(
    (["Read", "Write"] as const).map((operation) => ({
      ...allow("*", [operation, "Topic"], "streams"),
      permission: "Deny",
    })),
  );
  await awaitMetadata();
  await http(admin, "POST", url, records("secret"));
  await writer.write('{"value":"forged"}\n');
  await writer.close();
  await ended;
  for (const text of Object.values(outputs)) {
    expect(text).toMatch(/forbidden|permission_denied/);
    expect(text).not.toMatch(new RegExp(`secret|${btoa("secret")}`));
  }
  expect((await parked).responses[0]?.partitions).toMatchObject([
    { errorCode: ErrorCode.TOPIC_AUTHORIZATION_FAILED, records: new Uint8Array(0) },
  ]);
  expect(JSON.stringify((await http(admin, "GET", `${url}?from=earliest`)).body)).toMatch(
    /^(?!.*forged).*secret/,
  );
});

test("access: idempotency keys and fetch sessions belong to their principal", async () => {
  const { user, leader, url } = await setUp("owned");
  for (const each of [user, admin, user, admin])
    await http(each, "POST", url, records("same"), { "idempotency-key": "1" });
  const owner = connect(admin, leader);
  const { sessionId, responses } = await owner.query("Fetch", 12, {
    ...fetchOf("owned"),
    sessionEpoch: 0,
  });
  expect<unknown>(responses[0]?.partitions[0]?.highWatermark).toBe(2);
  const other = connect(user, leader);
  expect((await other.query("Fetch", 12, { sessionId, sessionEpoch: 1 })).errorCode).toBe(
    ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
  );
  await other.query("Fetch", 12, { sessionId, sessionEpoch: -1 });
  expect(await owner.query("Fetch", 12, { sessionId, sessionEpoch: 1 })).toMatchObject({
    errorCode: 0,
    sessionId,
  });
});

test("access: a waiting fetch of a deleted user returns no later record, on any path", async () => {
  const { user, leader, url } = await setUp("deleted");
  const owner = connect(user, leader);
  await owner.query("Fetch", 12, fetchOf("deleted"));
  const kafka = rejectionOf(owner.query("Fetch", 12, { ...fetchOf("deleted"), maxWaitMs: 30_000 }));
  const poll = http(user, "GET", `${url}?from=earliest&wait=30s`);
  await http(user, "GET", url);
  await root.admin.users.delete("deleted");
  await awaitMetadata();
  await http(admin, "POST", url, records("later"));
  await kafka;
  expect((await poll).status).toBe(401);
});

test("access: no client can choose the producer ID of an idempotency key", async () => {
  const { user, leader, url } = await setUp("keyed");
  const batch = buildBatch([{ key: null, value: null, timestamp: 1 }], {
    producerId: keyedProducerIdMin,
    producerEpoch: 5,
    baseSequence: 0,
  });
  const { topics } = await connect(user, leader).query("Produce", 9, {
    acks: -1,
    timeoutMs: 30_000,
    topics: [{ name: "keyed", partitions: [{ index: 0, records: batch }] }],
  });
  expect(topics[0]?.partitions[0]?.errorMessage).toContain("reserved");
  const headers = { ...basic(user), "content-type": MediaType.batch };
  const response = await fetch(`${url}?partition=0`, { method: "POST", headers, body: batch });
  expect(await response.text()).toContain("reserved");
});

test("access: permissions on the cluster neither create nor delete _schemas, nor take its name", async () => {
  const user = await createUser(cluster.server(1), "operator");
  await root.admin.acls.create([
    allow("operator", ["Create", "Cluster"], "kafka-cluster"),
    allow("operator", ["Delete", "Cluster"], "kafka-cluster"),
  ]);
  await awaitMetadata();
  await http(admin, "POST", `${baseOf(1)}/registry/subjects/kept/versions`, { schema: '"int"' });
  const session = connect(user, 1);
  const { topics } = await session.query("CreateTopics", 7, {
    topics: ["_schemas", "._transaction_state"].map((name) => ({
      name,
      numPartitions: 2,
      replicationFactor: 1,
    })),
  });
  const { responses } = await session.query("DeleteTopics", 5, { topicNames: ["_schemas"] });
  expect([...topics, ...responses].map(({ errorCode }) => errorCode)).toEqual([
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ErrorCode.INVALID_TOPIC_EXCEPTION,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
  ]);
});

test("access: the topics of one request succeed and fail separately, and auto-creation needs Create", async () => {
  const { user, leader } = await setUp("mixed");
  await root.admin.acls.create([
    allow("mixed", ["Describe", "Topic"], "uncreated"),
    allow("mixed", ["Create", "Topic"], "hidden"),
    allow("mixed", ["All", "Topic"], "created"),
  ]);
  await awaitMetadata();
  const session = connect(user, leader);
  const { topics } = await session.query("Metadata", 12, {
    topics: ["uncreated", "hidden", "created"].map((name) => ({ name })),
    allowAutoTopicCreation: true,
  });
  expect(topics.map(({ errorCode }) => errorCode)).toEqual([29, 29, 0]);
  expect((await root.admin.cluster(["uncreated", "hidden"])).topics).toEqual([]);
  await awaitAudit(/"api":"Metadata","operation":"Create".*"uncreated".*"authorization-denied"/);
  await awaitAudit(/"api":"Metadata","operation":"Describe".*"hidden".*"authorization-denied"/);
  const produced = await session.query("Produce", 12, {
    acks: -1,
    timeoutMs: 15_000,
    topics: ["hidden", "mixed", "uncreated"].map((name) => ({
      name,
      partitions: [{ records: singleRecordBatch(Buffer.from(name), Date.now()) }],
    })),
  });
  expect(produced.topics.map(({ partitions }) => partitions[0]?.errorCode)).toEqual([29, 0, 29]);
});

test("access: a regex subscription matches only describable topics, and follows ACL changes", async () => {
  const { user } = await setUp("regex-a");
  await root.admin.createTopic({ name: "regex-b", partitions: 1 });
  await root.admin.acls.create([allow("regex-a", ["Read", "Group"], "g")]);
  await awaitMetadata();
  const session = connect(
    user,
    (await connect(user, 1).query("FindCoordinator", 3, { key: "g" })).nodeId,
  );
  let memberEpoch = 0;
  const awaitTopics = (count: number) =>
    until(`${count} topics are assigned`, async () => {
      const response = await session.query("ConsumerGroupHeartbeat", 1, {
        groupId: "g",
        memberId: "m",
        memberEpoch,
        rebalanceTimeoutMs: 60_000,
        subscribedTopicRegex: "regex-.*",
        topicPartitions: [],
      });
      ({ memberEpoch } = response);
      return response.assignment?.topicPartitions.length === count;
    });
  await awaitTopics(1);
  const acl = allow("regex-a", ["Describe", "Topic"], "regex-b");
  await root.admin.acls.create([acl]);
  await awaitTopics(2);
  await root.admin.acls.delete([acl]);
  await awaitMetadata();
  expect(
    (await session.query("ConsumerGroupDescribe", 1, { groupIds: ["g"] })).groups,
  ).toMatchObject([{ errorCode: 29, members: [] }]);
  await awaitTopics(1);
});

test("quotas: a Kafka client gets a throttle time and is muted, and cannot fetch by reconnecting", async () => {
  const { user, leader } = await setUp("limited");
  await pyralog("quota set user=limited --produce 10 --fetch 10");
  expect((await pyralog("quota list")).out).toMatch(/user=limited +10 B\/s +10 B\/s/);
  const produce = {
    acks: -1,
    timeoutMs: 15_000,
    topics: [
      {
        name: "limited",
        partitions: [{ records: singleRecordBatch(Buffer.alloc(10_000), Date.now()) }],
      },
    ],
  };
  const producer = connect(user, leader);
  expect((await producer.query("Produce", 12, produce)).throttleTimeMs).toBeGreaterThan(900_000);
  void producer.send("Produce", 12, produce);
  const consume = () => connect(user, leader).query("Fetch", 12, fetchOf("limited"));
  expect((await consume()).throttleTimeMs).toBeGreaterThan(900_000);
  expect((await consume()).responses).toEqual([]);
  await pyralog("quota delete user=limited");
  expect(await consume()).toMatchObject({
    throttleTimeMs: 0,
    responses: [{ partitions: [{ highWatermark: 1 }] }],
  });
});

test("quotas: HTTP and RPC get 429, and an open stream pauses and resumes in order", async () => {
  const { user, base, url } = await setUp("web");
  const setRate = (rate: number | null) =>
    http(admin, "PATCH", `${base}/v1/quotas`, {
      entity: { user: "web" },
      values: { producer_byte_rate: rate, consumer_byte_rate: rate },
    });
  const upload = new TransformStream<string, string>();
  const writer = upload.writable.getWriter();
  void writer.write('{"value":"first"}\n');
  const headers = { ...basic(user), ...linesType };
  const acks = await fetch(url, { method: "POST", headers, body: upload.readable });
  let received = "";
  const reading = (async () => {
    for await (const text of acks.body?.pipeThrough(new TextDecoderStream()) ?? [])
      received += text;
  })();
  // A write is charged when it completes, and the first line alone would exceed the quota.
  await until("the first line is stored", () => received.includes('"offset":0'));
  await setRate(10);
  expect((await http(user, "POST", url, records("x".repeat(10_000)))).status).toBe(200);
  expect((await http(user, "GET", `${url}?from=-1`)).status).toBe(200);
  const requests = [
    ["POST", url, records("x")],
    ["GET", url],
    ["POST", `${base}/${rpc}/Produce`, { topic: "web", records: [{}] }],
  ] as const;
  for (const [id, [method, target, body]] of requests.entries()) {
    await writer.write(`{"value":${id}}\n`);
    expect((await http(user, method, target, body)).status).toBe(429);
  }
  expect(Number((await http(user, "GET", url)).headers.get("retry-after"))).toBeGreaterThan(900);
  expect((await http(admin, "POST", url, records("unlimited"))).status).toBe(200);
  await setRate(null);
  await writer.close();
  await reading;
  expect(received.match(/(?<="offset":)\d+/g)).toEqual(["0", "3", "4", "5"]);
});

test("quotas: request time and connection rate are limited", async () => {
  const { user } = await setUp("busy");
  await root.admin.quotas.alter({ user: "busy" }, { request_percentage: 1e-7 });
  await awaitMetadata();
  const session = connect(user, 1);
  for (let i = 0; i < 2; i += 1) await session.query("Metadata", 12, {});
  expect((await session.query("Metadata", 12, {})).throttleTimeMs).toBe(1000);
  expect((await http(user, "GET", `${baseOf(1)}/v1/topics`)).status).toBe(429);

  const setRate = (rate: number | null) =>
    http(admin, "PATCH", `${baseOf(1)}/v1/quotas`, {
      entity: { ip: "*" },
      values: { connection_creation_rate: rate },
    });
  await setRate(1);
  await until("a connection is rejected", async () => {
    (await Connection.open(cluster.server(1).address)).close();
    return (await http(admin, "GET", `${baseOf(1)}/metrics`)).body.includes(
      "connection rate exceeded",
    );
  });
  await setRate(null);
});

test("access: a node that was down enforces a revocation from its first request on", async () => {
  const { user } = await setUp("revoked");
  await cluster.server(3).kill9();
  await root.admin.acls.delete([{ principal: "User:revoked" }]);
  await cluster.server(3).start();
  expect(
    (await connect(user, 3).query("Metadata", 12, { topics: [{ name: "revoked" }] })).topics,
  ).toMatchObject([{ errorCode: 29 }]);
  const list = (id: number) => connect(admin, id).query("DescribeAcls", 3, encodeFilter({}));
  expect(await list(3)).toEqual(await list(1));
});
