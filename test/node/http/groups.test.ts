// The consumer group routes, with real Kafka consumers as members.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { ConsumerProtocolAssignment } from "../../../proto/records/consumer_protocol.ts";
import { partitionIndex } from "../../../src/base/ids.ts";
import { encodeVersioned } from "../../../src/wire/codec.ts";
import { kcat, kcatCommand } from "../../harness/tools/kcat.ts";
import { until } from "../../harness/until.ts";
import { Session } from "../../compat/differential/session.ts";
import { get, type HttpServer, send, slugOf, startHttp } from "./http.ts";

let node: HttpServer;
let base: string;

beforeAll(async () => {
  node = await startHttp();
  base = node.base();
  await send(`${base}/v1/topics`, "POST", { name: "t", partitions: 2 });
});

afterAll(() => node.server.dispose());

test("http: an unknown group or topic is 404, even before any group exists", async () => {
  for (const path of ["", "/lag"]) {
    const reply = await get(`${base}/v1/groups/absent${path}`);
    expect([reply.status, slugOf(reply)]).toEqual([404, "unknown-group"]);
  }
  const offsets = [{ topic: "absent", partition: 0, offset: 1 }];
  const reply = await send(`${base}/v1/groups/g/offsets`, "PUT", { offsets });
  expect([reply.status, slugOf(reply)]).toEqual([404, "unknown-topic"]);
});

test("http: a slash in a name differs from its escape", async () => {
  const names = ["a/b", "a%2Fb", "a%2fb/ü", "/"];
  const urlOf = (name: string) => `${base}/v1/groups/${encodeURIComponent(name)}`;
  const offsets = [{ topic: "t", partition: 0, offset: 0 }];
  for (const name of names) await send(`${urlOf(name)}/offsets`, "PUT", { offsets });
  // With a trailing slash, Elysia routes the request instead of Bun.
  for (const end of ["", "/lag/"])
    for (const name of names)
      expect((await get(urlOf(name) + end)).body).toMatchObject({ group: name });
  expect((await get(`${base}/v1/groups/a%2fb`)).body).toMatchObject({ group: "a/b" });
  expect((await get(`${base}/v1/groups/a%2F%ff`)).status).toBe(404);
  for (const name of names) await send(urlOf(name), "DELETE", undefined);
});

test("[system] http: a Kafka consumer's group can be listed, described, reset and deleted", async () => {
  await kcat(node.server.address, ["-P", "-t", "t", "-p", "1"], "a\nb\nc\n");
  const args = ["-u", "-G", "readers", "-X", "auto.offset.reset=earliest", "t"];
  const consumer = Bun.spawn(kcatCommand(node.server.address, args), {
    stdout: "pipe",
    stderr: "ignore",
  });
  try {
    // On shutdown kcat commits what it has printed.
    let read = "";
    for await (const chunk of consumer.stdout) {
      read += Buffer.from(chunk).toString();
      if (read.endsWith("c\n")) break;
    }
    await until("the group is stable", async () => {
      const { status, body } = await get(`${base}/v1/groups/readers`);
      return status === 200 && body.state === "Stable";
    });
    const { body } = await get(`${base}/v1/groups/readers`);
    expect(body.members).toHaveLength(1);
    expect(body.members[0].assigned).toEqual([
      { topic: "t", partition: 0 },
      { topic: "t", partition: 1 },
    ]);
    const busy = await send(`${base}/v1/groups/readers`, "DELETE");
    expect([busy.status, slugOf(busy)]).toEqual([409, "group-not-empty"]);
    const offsets = [{ topic: "t", partition: 1, offset: 0 }];
    const rejected = await send(`${base}/v1/groups/readers/offsets`, "PUT", { offsets });
    expect([rejected.status, slugOf(rejected)]).toEqual([409, "group-not-empty"]);
  } finally {
    consumer.kill();
    await consumer.exited;
  }
  await until("the group is empty", async () => {
    return (await get(`${base}/v1/groups/readers`)).body.state === "Empty";
  });
  const lag = await get(`${base}/v1/groups/readers/lag`);
  expect(lag.body.items).toEqual([
    { topic: "t", partition: 1, committed: 3, end: 3, lag: 0, seconds: 0 },
  ]);
  const offsets = [{ topic: "t", partition: 1, offset: 1 }];
  const rewound = await send(`${base}/v1/groups/readers/offsets`, "PUT", { offsets });
  expect([rewound.body.lag, rewound.body.items[0].committed]).toEqual([2, 1]);
  expect((await get(`${base}/v1/groups?prefix=read`)).body.items).toEqual([
    { group: "readers", state: "Empty", type: "classic", protocol: "consumer" },
  ]);
  expect((await send(`${base}/v1/groups/readers`, "DELETE")).status).toBe(204);
  expect((await get(`${base}/v1/groups/readers`)).status).toBe(404);
});

test("[system] http: the lag of a group is unknown if a member has committed nothing", async () => {
  await send(`${base}/v1/topics`, "POST", { name: "quiet", partitions: 2 });
  await kcat(node.server.address, ["-P", "-t", "quiet", "-p", "1"], "a\nb\nc\n");
  // Starting at the end, it reads nothing and so commits nothing.
  const args = ["-G", "idle", "-X", "auto.offset.reset=latest", "quiet"];
  const consumer = Bun.spawn(kcatCommand(node.server.address, args), {
    stdout: "ignore",
    stderr: "ignore",
  });
  try {
    await until("the group is stable", async () => {
      const { status, body } = await get(`${base}/v1/groups/idle`);
      return status === 200 && body.state === "Stable";
    });
    expect((await get(`${base}/v1/groups/idle/lag`)).body).toMatchObject({
      group: "idle",
      lag: null,
      items: [
        { topic: "quiet", partition: 0, committed: null, end: 0, lag: 0 },
        { topic: "quiet", partition: 1, committed: null, end: 3, lag: null },
      ],
    });
  } finally {
    consumer.kill("SIGKILL");
    await consumer.exited;
  }
});

test("groups: a poll cannot join for an unreadable topic, and a regex cannot match a hidden one", async () => {
  const secured = await startHttp({
    node: { "security.authorization": "on", "security.allow_everyone_if_no_acl_found": true },
  });
  const session = new Session({ name: "pyralog", address: secured.server.address });
  const post = (path: string, body: object) => send(`${secured.base()}/v1/${path}`, "POST", body);
  try {
    for (const [name, permission] of Object.entries({ visible: "Allow", hidden: "Deny" })) {
      await post("topics", { name, partitions: 1 });
      await post("acls", {
        acls: [
          {
            principal: "User:*",
            operation: "Describe",
            permission,
            resourceType: "Topic",
            resourceName: name,
            host: "*",
            patternType: "Literal",
          },
        ],
      });
    }
    expect((await post("groups/g/poll", { topic: "visible" })).status).toBe(403);
    expect((await get(`${secured.base()}/v1/groups/g`)).status).toBe(404);

    const join = {
      groupId: "g",
      memberId: "m",
      rebalanceTimeoutMs: 1000,
      subscribedTopicRegex: "visible|hidden",
      topicPartitions: [],
    };
    const countTopics = async () =>
      (await session.query("ConsumerGroupHeartbeat", 1, join)).assignment?.topicPartitions.length ??
      0;
    await until("the regex is resolved", async () => (await countTopics()) > 0);
    expect(await countTopics()).toBe(1);
  } finally {
    session.close();
    await secured.server.dispose();
  }
});

test("groups: a waiting poll returns no records once Read on its group is denied", async () => {
  const secured = await startHttp({
    node: { "security.authorization": "on", "security.allow_everyone_if_no_acl_found": true },
    kafka: { "group.initial.rebalance.delay.ms": 0 },
  });
  const post = (path: string, body: object) => send(`${secured.base()}/v1/${path}`, "POST", body);
  try {
    await post("topics", { name: "t", partitions: 1 });
    await post("groups/g/poll", { topic: "t", waitMs: 1000 });
    const poll = post("groups/g/poll", { topic: "t", waitMs: 20_000 });
    const group = { principal: "User:*", resourceType: "Group", resourceName: "g" };
    const acls = [
      { ...group, operation: "Describe", permission: "Allow" },
      { ...group, operation: "Read", permission: "Deny" },
    ];
    await post("acls", { acls });
    await post("topics/t/records", { value: "after the denial" });
    expect((await poll).status).toBe(403);
  } finally {
    await secured.server.dispose();
  }
});

test("http: a lag report covers only the partitions that exist", async () => {
  const small = await startHttp({
    node: { "server.memory_limit": "512MB" },
    kafka: { "group.initial.rebalance.delay.ms": 0 },
  });
  const session = new Session({ name: "pyralog", address: small.server.address });
  const lagOf = async (groupId: string, topic: string, length: number) => {
    // This waits until the group's coordinator has loaded.
    await get(`${small.base()}/v1/groups/${groupId}`);
    const protocols = [{ name: "range", metadata: new Uint8Array(10) }];
    const join = {
      groupId,
      sessionTimeoutMs: 60_000,
      rebalanceTimeoutMs: 60_000,
      protocolType: "consumer",
      protocols,
    };
    const { generationId, memberId } = await session.query("JoinGroup", 3, join);
    const partitions = Array.from({ length }, (_, i) => partitionIndex(i));
    const fields = { assignedPartitions: [{ topic, partitions }], userData: null };
    const assignment = encodeVersioned(ConsumerProtocolAssignment, 0, fields);
    const assignments = [{ memberId, assignment }];
    await session.query("SyncGroup", 1, { groupId, generationId, memberId, assignments });
    return get(`${small.base()}/v1/groups/${groupId}/lag`);
  };
  try {
    await send(`${small.base()}/v1/topics`, "POST", { name: "t", partitions: 2 });
    await until("the coordinator exists", async () => {
      return (await session.query("FindCoordinator", 3, { key: "short" })).errorCode === 0;
    });
    // A report on this many partitions would not fit.
    expect((await lagOf("short", "t", 100_000)).body.items).toHaveLength(2);
    expect((await lagOf("unknown", "u", 100_000)).body.items).toEqual([]);
    const name = "b".repeat(249);
    await send(`${small.base()}/v1/topics`, "POST", { name, partitions: 4000 });
    expect((await lagOf("all", name, 4000)).body.items).toHaveLength(4000);
  } finally {
    session.close();
    await small.server.dispose();
  }
});
