// Gives the same good and bad admin inputs to the CLI, HTTP and the client, and expects the same result.

import { expect, test } from "bun:test";
import { Kafka, logLevel } from "kafkajs";
import { storeAcls } from "../../../src/admin/admin.ts";
import { MediaType } from "../../../src/api/http/media_types.ts";
import { type NewAcl, type QuotaEntity, totalLag } from "../../../src/client/client.ts";
import { componentsOf } from "../../../src/contracts/access/quotas.ts";
import { singleRecordBatch } from "../../harness/kafka/batch.ts";
import { openNetwork } from "../../harness/kafka/transactional_producer.ts";
import { useNode } from "./node.ts";
import { rule, type Table } from "./rules.ts";

const node = useNode({
  node: { "security.authorization": "on", "security.super_users": "User:ANONYMOUS" },
  kafka: { "offsets.topic.num.partitions": 1 },
});

/** Resolves to the error's text, or to null. */
type Operation<A extends unknown[]> = (...args: A) => Promise<string | null>;

async function viaHttp(method: string, path: string, body?: object): Promise<string | null> {
  const reply = await node().http(method, path, body);
  if (reply.status < 300) return null;
  expect(reply.status).toBe(422);
  return reply.body.detail;
}

async function viaCli(...args: string[]): Promise<string | null> {
  const { code, err } = await node().cli(args);
  return code === 0 ? null : err;
}

function viaClient(result: Promise<unknown>): Promise<string | null> {
  return result.then(
    () => null,
    (error: Error) => error.message,
  );
}

/** The console sends what the user typed to the HTTP API. console.test.ts drives its forms. */
const others = { grpc: null, console: null };

const addAcl: Table<Operation<[NewAcl]>> = {
  ...others,
  http: (acl) => viaHttp("POST", "/v1/acls", { acls: [acl] }),
  client: (acl) => viaClient(node().client.admin.acls.create([acl])),
  cli: ({ principal, resourceType, resourceName, operation, host = "*" }) =>
    viaCli(
      ...["acl", "add", principal, "--deny", "--operation", operation, "--host", host],
      ...[`--${resourceType.toLowerCase()}`, resourceName],
    ),
};

rule("an ACL has one meaning, or is rejected if it can never match", addAcl, async (add) => {
  const { acls } = node().client.admin;
  const deny = { permission: "Deny", operation: "Read", resourceType: "Topic" } as const;
  const cases: [Partial<NewAcl>, object | string][] = [
    [
      { resourceName: "sec*" },
      { principal: "User:ada", resourceName: "sec", patternType: "Prefixed" },
    ],
    [{ principal: "*" }, { principal: "User:*", resourceName: "*", patternType: "Literal" }],
    [{ principal: "User:urn:x", host: "10.0.0.0/8" }, { principal: "User:urn:x" }],
    [{ resourceName: "shop/money.proto" }, { patternType: "Literal" }],
    [{ resourceName: "secret " }, 'cannot contain " "'],
    [{ resourceName: "*.secret" }, 'cannot contain "*"'],
    [{ resourceType: "Group", resourceName: " app*" }, "a space at one end"],
    [{ host: "localhost" }, "matches no client"],
    [{ principal: "ada " }, "a space at one end"],
    [{ principal: "ad*" }, "is not a pattern"],
    [{ principal: "Group:ops" }, "no login has the principal"],
    [{ principal: "*-svc" }, "is not a pattern"],
    [{ principal: "CN=*.example.com" }, { principal: "User:CN=*.example.com" }],
    [{ principal: "ANONYMOUS" }, "is a super user"],
    [{ host: "0.0.0.0" }, "matches no client"],
    [{ resourceType: "Group", resourceName: "*-prod" }, "is not a pattern"],
    [{ resourceType: "Group", resourceName: "app-*-eu*" }, "is not a pattern"],
    [{ resourceName: "__delayed.prices" }, 'name "prices" instead'],
    [{ resourceName: "__delayed*" }, 'name "*" instead'],
    [{ resourceType: "Group", operation: "Write" }, "no request needs Write on a Group"],
  ];
  for (const [fields, expected] of cases) {
    const acl = { ...deny, principal: "ada", resourceName: "*", ...fields };
    const error = await add(acl);
    if (typeof expected === "string") expect(error).toContain(expected);
    // The same text deletes it again.
    const stored = await acls.delete([acl]);
    expect(stored).toMatchObject(typeof expected === "string" ? [] : [expected]);
    expect(await acls.list()).toEqual([]);
  }
});

const deleteAclsOf: Table<Operation<[principal: string, force: boolean]>> = {
  ...others,
  http: (principal, force) => viaHttp("DELETE", `/v1/acls?principal=${principal}&force=${force}`),
  client: (principal, force) =>
    viaClient(node().client.admin.acls.delete([{ principal }], { force })),
  cli: (principal, force) =>
    viaCli("acl", "delete", principal, "--yes", ...(force ? ["--force"] : [])),
};

rule("the last ACL that can change ACLs is deleted only by force", deleteAclsOf, async (remove) => {
  const { acls } = node().client.admin;
  const grant = (principal: string, operation: NewAcl["operation"]) =>
    acls.create([{ principal, operation, resourceType: "Cluster", resourceName: "kafka-cluster" }]);
  await grant("*", "All");
  await grant("ops", "Describe");
  expect(await remove("*", false)).toContain("the last ACL that allows Alter on the cluster");
  expect(await acls.list()).toHaveLength(2);
  expect(await remove("*", true)).toBeNull();
  await grant("*", "All");
  await grant("ops", "Alter");
  // Another user can still change ACLs, and the caller evidently needs none.
  expect([await remove("*", false), await remove("ops", false)]).toEqual([null, null]);
  expect(await acls.list()).toEqual([]);
});

test("defaults: doctor names the Denies that Kafka's tools have stored, and that deny nothing", async () => {
  const network = openNetwork([node().address]);
  const deny = { permission: "Deny", operation: "All", host: "*", patternType: "Literal" } as const;
  const ofAda = { ...deny, principal: "User:ada" };
  await network.atController((endpoint) =>
    storeAcls(endpoint, [
      { ...deny, principal: "User:ANONYMOUS", resourceType: "Topic", resourceName: "prices" },
      { ...ofAda, resourceType: "Topic", resourceName: "__delayed.prices" },
      { ...ofAda, resourceType: "TransactionalId", resourceName: "*-prod" },
      { ...ofAda, resourceType: "Topic", resourceName: "prices" },
    ]),
  );
  await network.close();
  const { out } = await node().cli(["doctor"]);
  expect(out.match(/^ACL .*/gm)?.toSorted()).toEqual([
    expect.stringContaining("User:ANONYMOUS is a super user"),
    expect.stringContaining('TransactionalId "*-prod" is not a pattern'),
    expect.stringContaining('no ACL applies to "__delayed.prices"'),
  ]);
  await node().client.admin.acls.delete([{ permission: "Deny" }]);
});

interface Topics {
  list(): Promise<string[]>;
  remove: Operation<[name: string, force: boolean]>;
}

const namesOf = (topics: readonly { readonly name: string }[]) => topics.map(({ name }) => name);
const overHttp: Topics = {
  list: async () => namesOf((await node().http("GET", "/v1/topics")).body.items),
  remove: (name, force) => viaHttp("DELETE", `/v1/topics/${name}?force=${force}`),
};
const topicsOf: Table<Topics> = {
  ...others,
  http: overHttp,
  "http REST Proxy": { ...overHttp, list: async () => (await node().http("GET", "/topics")).body },
  client: {
    list: async () =>
      namesOf((await node().client.admin.cluster()).topics.filter(({ internal }) => !internal)),
    remove: (name, force) => viaClient(node().client.admin.deleteTopic(name, { force })),
  },
  cli: {
    list: async () => namesOf(JSON.parse((await node().cli(["topic", "list", "-o", "json"])).out)),
    remove: (name, force) =>
      viaCli("topic", "delete", name, "--yes", ...(force ? ["--force"] : [])),
  },
};

rule("an internal topic is hidden, and deleted only by force", topicsOf, async (topics) => {
  const { admin } = node().client;
  const topic = await node().newTopic();
  const losses = {
    _schemas: "every schema of the registry",
    __pyralog_promotions: "the list of promoted topics",
    [`__delayed.${topic}`]: `all waiting records and schedules of topic ${topic}`,
  };
  for (const name of Object.keys(losses)) await admin.createTopic({ name });
  const listed = await topics.list();
  expect([listed.includes(topic), listed.filter((name) => name.startsWith("_"))]).toEqual([
    true,
    [],
  ]);
  for (const [name, loss] of Object.entries(losses)) {
    expect(await topics.remove(name, false)).toContain(loss);
    expect((await admin.topic(name)).internal).toBe(true);
    expect(await topics.remove(name, true)).toBeNull();
    expect((await admin.cluster([name])).topics).toEqual([]);
  }
});

const setPolicy: Table<Operation<[topic: string]>> = {
  ...others,
  http: (topic) =>
    viaHttp("PATCH", `/v1/topics/${topic}`, { config: { "cleanup.policy": "delete" } }),
  client: (topic) =>
    viaClient(node().client.admin.configure({ topic }, { "cleanup.policy": "delete" })),
  cli: (topic) => viaCli("topic", "config", topic, "--set", "cleanup.policy=delete", "--yes"),
};

rule("no retention can be set for the registry's topic", setPolicy, async (set) => {
  await node().http("POST", "/registry/subjects/kept/versions", { schema: '"int"' });
  expect(await set("_schemas")).toContain("use cleanup.policy=compact");
  await node().client.admin.deleteTopic("_schemas", { force: true });
});

test("defaults: a Kafka client cannot delete the registry's topic", async () => {
  const { admin } = node().client;
  await admin.createTopic({ name: "_schemas" });
  const kafka = new Kafka({ brokers: [node().address], logLevel: logLevel.NOTHING }).admin();
  await kafka.connect();
  await expect(kafka.deleteTopics({ topics: ["_schemas"] })).rejects.toMatchObject({
    type: "INVALID_REQUEST",
  });
  await kafka.disconnect();
  await admin.deleteTopic("_schemas", { force: true });
});

test.each([
  ["pyralog.mirror.source", "cluster/topic", "read-only mirror"],
  ["min.insync.replicas", "5", "min.insync.replicas"],
])("defaults: health reports a registry that cannot write (%s)", async (config, value, cause) => {
  const { admin } = node().client;
  await admin.createTopic({ name: "_schemas", configs: { [config]: value } });
  const { body } = await node().http("POST", "/registry/subjects/a/versions", { schema: '"int"' });
  expect(body.message).toContain(cause);
  expect((await node().http("GET", "/v1/cluster/health")).body.reasons).toContainEqual(
    expect.objectContaining({
      code: "registry-unwritable",
      message: expect.stringContaining(cause),
    }),
  );
  await admin.deleteTopic("_schemas", { force: true });
});

test("defaults: HTTP, gRPC and the CLI write to the registry's topic only by force", async () => {
  const { client, rpc } = node();
  await node().http("POST", "/registry/subjects/kept/versions", { schema: '"int"' });
  const path = "/v1/topics/_schemas/records";
  const endOf = async () =>
    (await node().http("GET", "/v1/topics/_schemas/partitions")).body.items[0].endOffset;
  const end = await endOf();
  const line = '{"key":"k","value":null}\n';
  const batchType = { "content-type": MediaType.batch };
  const rejections = await Promise.all([
    viaHttp("POST", path, { key: "k", value: null }),
    node().http("POST", path, line, { "content-type": MediaType.ndjson }),
    node().http(
      "POST",
      `${path}?partition=0`,
      singleRecordBatch(Buffer.from("v"), Date.now()),
      batchType,
    ),
    viaClient(rpc.produce({ topic: "_schemas", records: [{ key: Buffer.from("k") }] })),
    viaCli("produce", "_schemas", "-k", "k", "v"),
    node().cli(["import", "_schemas"], { input: line }),
  ]);
  for (const each of rejections) expect(JSON.stringify(each)).toContain("_schemas is internal");
  expect(await endOf()).toBe(end);
  expect(await viaCli("produce", "_schemas", "-k", "k", "v", "--force")).toBeNull();
  expect((await node().cli(["import", "_schemas", "--force"], { input: line })).code).toBe(0);
  expect(await endOf()).toBe(end + 2);
  await client.admin.deleteTopic("_schemas", { force: true });
});

const rate = { producer_byte_rate: 1e9 };
const setQuota: Table<Operation<[QuotaEntity]>> = {
  ...others,
  http: (entity) => viaHttp("PATCH", "/v1/quotas", { entity, values: rate }),
  client: (entity) => viaClient(node().client.admin.quotas.alter(entity, rate)),
  cli: (entity) =>
    viaCli(
      ...["quota", "set", "--produce", "1GB"],
      ...componentsOf(entity).map(({ entityType, entityName }) => `${entityType}=${entityName}`),
    ),
};

rule("a quota has one meaning, or is rejected if it can never match", setQuota, async (set) => {
  const { quotas } = node().client.admin;
  const cases: [QuotaEntity, QuotaEntity | string][] = [
    [{ user: "*" }, { user: null }],
    [
      { user: "User:ada", clientId: "<default>" },
      { user: "ada", clientId: null },
    ],
    [{ user: "ada " }, "a space at one end"],
    [{ clientId: "app-*" }, "is not a pattern"],
    [{ ip: "localhost" }, "is not an IP address"],
  ];
  for (const [entity, expected] of cases) {
    const error = await set(entity);
    if (typeof expected === "string") expect(error).toContain(expected);
    else {
      expect(await quotas.list()).toEqual([{ entity: expected, values: rate }]);
      await quotas.alter(entity, { producer_byte_rate: null });
    }
    expect(await quotas.list()).toEqual([]);
  }
});

const password = "a-long-password";
const warningOfQuota: Table<(user: string) => Promise<string>> = {
  ...others,
  http: async (user) =>
    (await node().http("PATCH", "/v1/quotas", { entity: { user }, values: rate })).body.warnings[0],
  client: async (user) => (await node().client.admin.quotas.alter({ user }, rate)).warnings.join(),
  cli: async (user) => (await node().cli(["quota", "set", `user=${user}`, "--produce", "1GB"])).err,
};

rule("a quota of an unknown user is stored with a warning", warningOfQuota, async (set) => {
  const { users, quotas } = node().client.admin;
  await users.setPassword("alice", password);
  expect(await set("alcie")).toContain('did you mean "alice"');
  expect(await quotas.list()).toEqual([{ entity: { user: "alcie" }, values: rate }]);
  await quotas.alter({ user: "alcie" }, { producer_byte_rate: null });
  await users.delete("alice");
});

const createUser: Table<Operation<[string]>> = {
  ...others,
  http: (name) => viaHttp("PUT", `/v1/users/${encodeURIComponent(name)}`, { password }),
  client: (name) => viaClient(node().client.admin.users.setPassword(name, password)),
  cli: (name) => viaCli("user", "create", name),
};

rule("a user that could not log in is not created", createUser, async (create) => {
  const { users, acls } = node().client.admin;
  expect(await create("User:carol")).toContain('use "carol"');
  expect(await create("a:b")).toContain("a colon ends the name");
  expect(await create("bob ")).toContain("a space at one end");
  expect(await create("bob@example.com")).toBeNull();
  expect(await users.list()).toMatchObject([{ name: "bob@example.com" }]);
  const acl = { operation: "Read", resourceType: "Topic", resourceName: "t" } as const;
  expect((await acls.create([{ ...acl, principal: "bob@example.org" }])).warnings).toEqual([
    expect.stringContaining('did you mean "bob@example.com"'),
  ]);
  await acls.delete([acl]);
  await users.delete("bob@example.com");
});

/** Partition 0 has four records, of which two are an hour old. Partition 1 has two new ones. */
async function newTopic(): Promise<string> {
  const topic = await node().newTopic({ partitions: 2 });
  const old = { partition: 0, value: 0, timestamp: new Date(Date.now() - 3_600_000).toISOString() };
  const records = [old, old, ...[0, 0, 1, 1].map((partition) => ({ partition, value: 1 }))];
  expect(await viaHttp("POST", `/v1/topics/${topic}/records`, { records })).toBeNull();
  return topic;
}

const reset: Table<Operation<[group: string, to: string]>> = {
  ...others,
  http: (group, to) => viaHttp("POST", `/v1/groups/${group}/reset`, { to }),
  client: (group, to) => viaClient(node().client.admin.groups.reset(group, { to })),
  cli: (group, to) => viaCli("group", "reset", group, "--all-topics", `--to=${to}`),
};

async function offsetsOf(group: string): Promise<number[]> {
  const offsets = await node().client.admin.groups.offsets(group);
  return offsets.toSorted((a, b) => a.partition - b.partition).map(({ offset }) => offset);
}

rule("a reset covers partitions without a commit, and stays in range", reset, async (run) => {
  const topic = await newTopic();
  await node().client.admin.groups.commit(topic, [{ topic, partition: 0, offset: 1 }]);
  for (const [to, offsets] of [
    ["-5m", [2, 0]],
    ["offset:1000", [4, 2]],
    ["shift:-3", [1, 0]],
    ["last:1", [3, 1]],
    ["2020-01-31", [0, 0]],
  ] as const)
    expect([to, await run(topic, to), await offsetsOf(topic)]).toEqual([to, null, [...offsets]]);
  for (const to of ["now", "2026-02-30", "0:1,1:1"])
    expect(await run(topic, to)).toContain("last:10");
  expect(await offsetsOf(topic)).toEqual([0, 0]);
});

type Plan = { topic: string; partition: number; offset: number; before: number | null }[];
const applyPlan: Table<Operation<[group: string, offsets: Plan]>> = {
  ...others,
  cli: null,
  http: (group, offsets) =>
    viaHttp("PUT", `/v1/groups/${group}/offsets`, {
      offsets: offsets.map((each) => ({ ...each, before: each.before ?? -1 })),
    }),
  client: (group, to) => viaClient(node().client.admin.groups.reset(group, { to })),
};

rule("a plan applies only to the offsets that it was made for", applyPlan, async (apply) => {
  const topic = await newTopic();
  const planned = { topic, partition: 0, before: null };
  const twice = [1, 2].map((offset) => ({ ...planned, offset }));
  expect(await apply(topic, twice)).toContain("listed with different offsets");
  expect(await apply(topic, [{ ...planned, offset: 1000 }])).toBeNull();
  expect(await apply(topic, [{ ...planned, offset: 0 }])).toContain(
    "has changed since the preview",
  );
  expect(await offsetsOf(topic)).toEqual([4]);
});

const countFrom: Table<(topic: string, from: string) => Promise<number>> = {
  ...others,
  async client(topic, from) {
    const consumer = node().client.consumer([{ topic, partition: 0, from }], { untilEnd: true });
    return (await Array.fromAsync(consumer)).flatMap(({ records }) => records).length;
  },
  async http(topic, from) {
    const path = `/v1/topics/${topic}/records?partition=0&from=${from}`;
    return (await node().http("GET", path)).body.records.length;
  },
  async cli(topic, from) {
    const { out } = await node().cli(["consume", topic, "-p", "0", `--from=${from}`]);
    return out.split("\n").length - 1;
  },
};

rule("a read accepts the same start positions", countFrom, async (count) => {
  const topic = await newTopic();
  for (const [from, expected] of Object.entries({ "last:1": 1, "-5m": 2, 1: 3, "2020-01-31": 4 }))
    expect([from, await count(topic, from)]).toEqual([from, expected]);
});

const lags: Table<(group: string) => Promise<(number | null)[]>> = {
  ...others,
  async http(group) {
    const { body } = await node().http("GET", `/v1/groups/${group}/lag`);
    return [body, ...body.items].map(({ lag }) => lag);
  },
  async client(group) {
    const partitions = await node().client.admin.groups.lag(group);
    return [totalLag(partitions), ...partitions.map(({ lag }) => lag)];
  },
  async cli(group) {
    const report = JSON.parse((await node().cli(["group", "describe", group, "-o", "json"])).out);
    return [report, ...report.partitions].map(({ lag }) => lag);
  },
};

rule("a group's lag does not leave out a partition without a commit", lags, async (lagsOf) => {
  const topic = await newTopic();
  await node().client.admin.groups.commit(topic, [{ topic, partition: 0, offset: 1 }]);
  expect(await lagsOf(topic)).toEqual([null, 3, null]);
});

const setPassword: Table<Operation<[string]>> = {
  ...others,
  http: (password) => viaHttp("PUT", "/v1/users/short", { password }),
  client: (password) => viaClient(node().client.admin.users.setPassword("short", password)),
  cli: async (input) =>
    (await node().cli(["user", "create", "short", "--password-stdin"], { input })).err,
};

rule("a short password is rejected", setPassword, async (set) => {
  for (const short of ["1234567", "😀😀😀😀"]) expect(await set(short)).toContain("at least 8");
});
