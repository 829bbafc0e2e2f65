import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client, type ClientOptions, type LinkOptions } from "../../../src/client/client.ts";
import { freePort } from "../../harness/process/child.ts";
import { admin, createUser } from "../../harness/servers/secured.ts";
import { type SecuredNode, startSecuredNode } from "../authentication/node.ts";

let node: SecuredNode;
beforeAll(async () => {
  node = await startSecuredNode();
}, 60_000);
afterAll(() => node.dispose());

const connect = (options: Partial<ClientOptions> = {}): Client =>
  new Client({
    bootstrap: [node.server.address],
    tls: { ca: node.pki.ca },
    sasl: { mechanism: "SCRAM-SHA-256", ...admin },
    ...options,
  });

test("client: a link comes from the first URL that works, and shows only its key", async () => {
  using silent = Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data() {} } });
  const failing = [freePort(), silent.port].map((port) => `https://127.0.0.1:${port}`);
  await using client = connect({ httpUrls: [...failing, `${node.http}/`], connectTimeoutMs: 2000 });
  const updates = client.topic("updates");
  for (const key of ["ada", "bob"]) await updates.send(1, { key });
  const keysOf = async (options: LinkOptions): Promise<string[]> => {
    const { path, expiresAt } = await updates.link(options);
    expect(expiresAt.getTime()).toBeGreaterThan(Date.now());
    const response = await fetch(node.http + path, { tls: { ca: node.pki.ca } });
    return (await response.json()).records.map(({ key }: { key: string }) => key).sort();
  };
  expect(await keysOf({ key: "ada" })).toEqual(["ada"]);
  expect(await keysOf({ allKeys: true, lifetimeMs: 60_000 })).toEqual(["ada", "bob"]);
}, 60_000);

test("client: a link needs no URL, because the node advertises it", async () => {
  await using client = connect();
  expect(await Array.fromAsync(client.admin.httpUrls())).toEqual([node.http]);
  expect((await client.topic("updates").link({ key: "ada" })).path).toStartWith("/");
});

test("client: a link that cannot be made fails with its cause", async () => {
  const failureOf = async (options: Partial<ClientOptions>, link: object = { key: "ada" }) => {
    await using client = connect(options);
    return await client
      .topic("updates")
      .link(link as LinkOptions)
      .catch(String);
  };
  const mechanism = "SCRAM-SHA-256";
  const guest = await createUser({ address: node.plaintext }, "guest");
  expect(await failureOf({}, { key: undefined })).toMatch(/^UsageError.*exactly one of/);
  expect(await failureOf({ httpUrls: ["http://a"] })).toMatch(/^UsageError.*https/);
  expect(await failureOf({ sasl: { mechanism, ...guest } })).toContain("TOPIC_AUTHORIZATION");
  const wrong = { mechanism, username: "guest", password: "wrong" } as const;
  expect(await failureOf({ sasl: wrong })).toContain("SASL_AUTHENTICATION_FAILED");
  expect(await failureOf({ tls: true, retryMs: 0 })).toMatch(/^UnreachableError.*certificate/);
  expect(() => connect({ httpUrls: ["localhost:8080"] })).toThrow("httpUrls must be");
}, 60_000);
