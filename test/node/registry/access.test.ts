// Authentication and ACLs on the registry, through both of its ports.

import { expect, test } from "bun:test";
import { admin, basic, createUser, saslSettings } from "../../harness/servers/secured.ts";
import { Server } from "../../harness/servers/server.ts";
import { jsonType, linesType, send } from "../http/http.ts";
import { until } from "../../harness/until.ts";
import { baseOf, call } from "./http.ts";

test("registry: a subject has the ACLs of its topic, and users need none on _schemas", async () => {
  const server = await Server.start({
    node: { ...saslSettings, "server.registry_addr": "127.0.0.1:0" },
  });
  try {
    const base = baseOf(server);
    const alice = { ...jsonType, ...basic(await createUser(server, "alice")) };
    const acl = {
      principal: "User:alice",
      host: "*",
      operation: "Write",
      permission: "Allow",
      resourceType: "Topic",
      resourceName: "orders",
      patternType: "Literal",
    };
    await send(`${base}/v1/acls`, "POST", { acls: [acl] }, { ...jsonType, ...basic(admin) });
    const secret = await call(
      server,
      "POST /subjects/secret-value/versions",
      { schema: '"long"' },
      basic(admin),
    );
    const schema = '"int"';
    const references = [{ name: "s", subject: "secret-value", version: 1 }];
    const steps: [string, string, unknown, object?][] = [
      ["GET", "/", {}],
      ["POST", "/subjects/orders-value/versions", { id: 2, guid: expect.any(String) }, { schema }],
      ["GET", "/schemas/ids/2", { schema, guid: expect.any(String) }],
      ["GET", "/subjects", ["orders-value"]],
      ["GET", "/schemas?subjectPrefix=secret", []],
      ["GET", "/schemas/ids/1", 40301],
      ["GET", `/schemas/guids/${secret.guid}`, 40301],
      ["GET", "/subjects/secret-value/metadata", 40301],
      ["GET", "/subjects/secret-value/versions/1", 40301],
      ["POST", "/subjects/orders-key/versions", 40301, { schema, references }],
      ["POST", "/subjects/orders-key/versions", 40301, { schema, id: 9 }],
      ["DELETE", "/subjects/orders-value", 40301],
      ["PUT", "/config", 40301, { compatibility: "NONE" }],
    ];
    for (const url of [`${base}/registry`, /Registry\s+(\S+)/.exec(server.log())?.[1]]) {
      expect((await send(`${url}/subjects`, "GET")).body.error_code).toBe(401);
      for (const [method, path, expected, request] of steps) {
        const { body } = await send(`${url}${path}`, method, request, alice);
        expect([path, body.error_code ?? body]).toEqual([path, expected]);
      }
    }
    const decoded = await send(
      `${base}/v1/schemas/decode`,
      "POST",
      { values: ["AAAAAAEC", "AAAAAAIC"] },
      alice,
    );
    expect(decoded.body.values).toEqual([
      { id: 1, error: "schema 1 not found" },
      { id: 2, json: "1" },
    ]);
    expect(
      (
        await send(
          `${base}/v1/schemas/encode`,
          "POST",
          { subject: "secret-value", values: [] },
          alice,
        )
      ).status,
    ).toBe(403);
  } finally {
    await server.dispose();
  }
});

test("registry: a deleted user's queued writes fail, and its idle upload ends", async () => {
  const server = await Server.start({ node: saslSettings });
  try {
    const base = baseOf(server);
    const asAdmin = { ...jsonType, ...basic(admin) };
    const eve = { ...jsonType, ...basic(await createUser(server, "eve")) };
    const acl = {
      principal: "User:eve",
      operation: "All",
      resourceType: "Topic",
      resourceName: "t",
    };
    await send(`${base}/v1/acls`, "POST", { acls: [acl] }, asAdmin);
    await send(`${base}/v1/topics`, "POST", { name: "t" }, asAdmin);
    const upload = await fetch(`${base}/v1/topics/t/records`, {
      method: "POST",
      headers: { ...eve, ...linesType },
      body: new ReadableStream({ start: (to) => to.enqueue(Buffer.from('{"value":1}\n')) }),
    });
    const write = () => send(`${base}/registry/config/t`, "PUT", { compatibility: "NONE" }, eve);
    const first = Array.from({ length: 200 }, write);
    // The queue stays full however long the deletion takes.
    const writes = first.map(async (pending) => {
      let result = await pending;
      while (result.status === 200) result = await write();
      return result;
    });
    await Promise.race(first);
    await send(`${base}/v1/users/eve`, "DELETE", undefined, asAdmin);
    expect((await Promise.all(writes)).map(({ status }) => status)).toContain(401);
    expect(await upload.text()).toContain("unauthenticated");
    // The log is written asynchronously. Its first such line is the user's creation.
    const parts = () => server.log().split("AlterUserScramCredentials");
    await until("the deletion is logged", () => parts().length > 2);
    // Only an append that was in flight may follow the deletion.
    const later = parts().at(-1) ?? "";
    expect(later.split("AlterSchemaConfig").length).toBeLessThanOrEqual(2);
  } finally {
    await server.dispose();
  }
});
