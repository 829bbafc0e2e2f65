// The audit log of a node in its own process.

import { expect, test } from "bun:test";
import { connect } from "node:net";
import { Session } from "../../compat/differential/session.ts";
import { cli } from "../../harness/process/cli.ts";
import { basic } from "../../harness/servers/secured.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { call, settingsFor, targetOf, userOf } from "../hostile/target.ts";
import { jsonType, send, startHttp } from "../http/http.ts";

test("audit: changes and offset resets are recorded without authorization", async () => {
  const { server, base } = await startHttp({ node: { "kafka.offsets_topic_num_partitions": 1 } });
  const awaitLine = (pattern: RegExp) =>
    until(`the log has ${pattern}`, () => pattern.test(server.log()));
  try {
    await send(`${base()}/v1/topics`, "POST", { name: "orders", partitions: 1 }, jsonType);
    await awaitLine(/"User:ANONYMOUS".*"CreateTopics".*orders.*"admin-change"/);
    const records = new Array(8).fill({ value: 1 });
    await send(`${base()}/v1/topics/orders/records`, "POST", { records }, jsonType);
    for (const offset of [7, 8]) {
      await send(
        `${base()}/v1/groups/billing/offsets`,
        "PUT",
        { offsets: [{ topic: "orders", partition: 0, offset }] },
        jsonType,
      );
      await awaitLine(new RegExp(`billing.*orders.*committedOffset..:${offset}.*"offsets-reset"`));
    }
    await cli(`group reset billing --topic orders --to earliest -b ${server.address}`.split(" "));
    await awaitLine(/billing.*committedOffset..:0.*"offsets-reset"/);
  } finally {
    await server.dispose();
  }
});

test("audit: a change has its client's address although the connection was reset", async () => {
  const server = await Server.start({ node: settingsFor("512MB") });
  const { http } = targetOf(server);
  const addresses = () =>
    Array.from(
      server.log().matchAll(/"clientAddress":"([^"]*)","api":"DeleteTopics"/g),
      ([, address]) => address,
    );
  try {
    const acl = { principal: "User:*", operation: "All", resourceType: "Topic", resourceName: "*" };
    await call(http, "admin", "POST /v1/acls", { acls: [acl] });
    let count = 0;
    // The reset must arrive while the new user's password is being hashed.
    await until("six topics are deleted", async () => {
      const user = userOf(`u${(count += 1)}`);
      await call(http, "admin", `PUT /v1/users/${user.username}`, { password: user.password });
      await call(http, "admin", "POST /v1/topics", { name: user.username, partitions: 1 });
      const socket = connect(http, "127.0.0.1").on("error", () => {});
      const head = `host: localhost\r\nauthorization: ${basic(user).authorization}\r\n\r\n`;
      const request = `DELETE /v1/topics/${user.username} HTTP/1.1\r\n${head}`;
      await new Promise((resolve) => socket.write(request, resolve));
      await fetch(`http://127.0.0.1:${http}/healthz`);
      socket.resetAndDestroy();
      return addresses().length >= 6;
    });
    expect(new Set(addresses())).toEqual(new Set(["127.0.0.1"]));
  } finally {
    await server.dispose();
  }
}, 30_000);

test("audit: a clean shutdown reports the events that it has suppressed", async () => {
  const server = await Server.start({ node: settingsFor("512MB") });
  try {
    const url = `http://127.0.0.1:${targetOf(server).http}/v1/whoami`;
    const headers = { authorization: "Session invalid" };
    await Promise.all(Array.from({ length: 60 }, () => fetch(url, { headers })));
    await server.stop();
    expect(server.log()).toMatch(/"authentication-failed","count":\d+,"event":"audit-suppressed"/);
  } finally {
    await server.dispose();
  }
});

test("audit: with a setting, each user's reads and writes of a topic are recorded", async () => {
  const server = await Server.start({
    node: { ...settingsFor("512MB"), "security.audit_topic_access": true },
  });
  const { http } = targetOf(server);
  const accesses = () =>
    new Set(
      server
        .log()
        .split("\n")
        .filter((line) => /"topic-(read|write)"/.test(line))
        .map((line) => JSON.parse(line))
        .map(({ event, principal, topic }) => `${principal} ${event} ${topic}`),
    );
  try {
    const acl = { principal: "User:*", operation: "All", resourceType: "Topic", resourceName: "t" };
    await call(http, "admin", "POST /v1/acls", { acls: [acl] });
    for (const name of ["t", "secret"]) await call(http, "admin", "POST /v1/topics", { name });
    for (const name of ["ann", "bob"])
      await call(http, "admin", `PUT /v1/users/${name}`, { password: userOf(name).password });
    await Promise.all(
      ["ann", "admin"].map((name) => call(http, name, "POST /v1/topics/t/records", { value: 1 })),
    );
    await call(http, "bob", "GET /v1/topics/t/records");
    await call(http, "bob", "GET /v1/topics/secret/records").catch(() => {});
    // A subscriber that has caught up gets its records from the node's shared reader.
    await call(http, "admin", "GET /v1/topics/t/records?from=latest&wait=100ms");
    await call(http, "ann", "GET /v1/topics/t/schedules");
    await until("the last access is logged", () => accesses().has("User:ann topic-read t"));
    expect([...accesses()].sort()).toEqual([
      "User:admin topic-read t",
      "User:admin topic-write t",
      "User:ann topic-read t",
      "User:ann topic-write t",
      "User:bob topic-read t",
    ]);
  } finally {
    await server.dispose();
  }
});

test("audit: a delayed send and a replica's fetch are recorded under the topic's name", async () => {
  const { server, base } = await startHttp({ node: { "security.audit_topic_access": true } });
  const session = new Session({ name: "pyralog", address: server.address });
  const topicsOf = (event: string) =>
    server
      .log()
      .split("\n")
      .filter((line) => line.includes(`"${event}"`))
      .map((line) => JSON.parse(line).topic);
  try {
    await send(
      `${base()}/v1/topics/orders/records?delayMs=3600000`,
      "POST",
      { value: 1 },
      jsonType,
    );
    const topics = [{ topic: "orders", partitions: [{ partition: 0, fetchOffset: 0 }] }];
    await session.query("Fetch", 11, { replicaId: 7, topics });
    await until("the fetch is logged", () => topicsOf("topic-read").length > 0);
    expect([topicsOf("topic-write"), topicsOf("topic-read")]).toEqual([["orders"], ["orders"]]);
  } finally {
    session.close();
    await server.dispose();
  }
});
