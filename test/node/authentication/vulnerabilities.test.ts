// Published vulnerabilities of similar systems and of our dependencies, tried against Pyralog. Those
// that belong to a feature are next to its tests: search for "CVE-".

import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { devDependencies, engines } from "../../../package.json" with { type: "json" };
import { Client, type TlsOptions } from "../../../src/client/client.ts";
import { runExchange } from "../../../src/client/network/sasl.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { createAuthority, issueCertificate } from "../../harness/servers/pki.ts";
import { root } from "../../harness/tools/tools.ts";
import { type HttpServer, startHttp } from "../http/http.ts";

let node: HttpServer;
let client: Client;

beforeAll(async () => {
  node = await startHttp();
  client = new Client({ bootstrap: [node.server.address] });
  for (const name of ["a", "b"]) await client.admin.createTopic({ name });
});
afterAll(async () => {
  await client.close();
  await node.server.dispose();
});

test("security: proofs and keys are compared only in constant time (CVE-2021-38153)", () => {
  for (const file of ["access/auth/scram.ts", "peers/handshake.ts"]) {
    const source = readFileSync(join(root, "src/server", file), "utf8");
    expect(source).toContain("timingSafeEqual(");
    expect(source).not.toMatch(
      /\.equals\(|\.compare\(|deepEquals|(Key|proof|mac|password|digest\(.*\)) [!=]==/,
    );
  }
});

test("security: a config cannot read files or name classes (CVE-2024-31141, CVE-2023-25194, CVE-2025-27818, CVE-2025-27819)", async () => {
  const reference = ["$", "{env:PATH}"].join("");
  const create = (configs: Record<string, string>) =>
    rejectionOf(client.admin.createTopic({ name: "x", configs }));
  expect((await create({ "cleanup.policy": reference })).message).toContain(reference);
  for (const name of ["sasl.jaas.config", "config.providers.env.class"])
    expect(
      await create({ [name]: "com.sun.security.auth.module.JndiLoginModule required;" }),
    ).toMatchObject({ codeName: "INVALID_CONFIG" });
});

test("security: a batch that expires in flight never gets another topic's records (CVE-2026-35554)", async () => {
  await using expiring = new Client({ bootstrap: [node.server.address], requestTimeoutMs: 1000 });
  const send = (producer: ReturnType<Client["producer"]>, topic: string) =>
    Promise.allSettled(
      Array.from({ length: 8 }, () => producer.send({ topic, value: topic.repeat(900_000) })),
    );
  const producer = expiring.producer({ deliveryTimeoutMs: 1000 });
  for (const topic of ["a", "b"]) await send(producer, topic);
  process.kill(node.server.pid, "SIGSTOP");
  const expired = await send(producer, "a");
  const later = send(producer, "b");
  process.kill(node.server.pid, "SIGCONT");
  await later;
  expect(expired.map(({ status }) => status)).not.toContain("fulfilled");
  for await (const { topic, records } of client.consumer([{ topic: "a" }, { topic: "b" }], {
    untilEnd: true,
  }))
    for (const { value } of records)
      expect(Buffer.alloc(900_000, topic).equals(value ?? Buffer.of())).toBe(true);
});

test("security: a body or cookie cannot pollute prototypes (CVE-2025-66456, CVE-2026-31865)", async () => {
  const headers = { "content-type": "application/json", cookie: '__proto__={"partitions":7}' };
  const post = (body: string) =>
    fetch(`${node.base()}/v1/topics`, { method: "POST", headers, body });
  expect((await post('{"name":"p","__proto__":{"partitions":7}}')).status).toBe(422);
  expect((await post('{"name":"p"}')).status).toBe(201);
  expect((await client.admin.topic("p")).partitions).toHaveLength(1);
});

test("security: a MessagePack value that refers to itself is rejected (CVE-2023-52079)", async () => {
  // Extension 0x69 gives a map an ID, and extension 0x70 makes its key point to that ID.
  const body = Buffer.from("d6690000000181d67000000001d67000000001", "hex");
  const headers = { "content-type": "application/msgpack" };
  const { status } = await fetch(`${node.base()}/v1/topics/a/records`, {
    method: "POST",
    headers,
    body,
  });
  expect([400, 422]).toContain(status);
});

test("security: dependencies have their fixes (CVE-2025-66457, CVE-2026-24910)", () => {
  expect(Bun.semver.satisfies(devDependencies.elysia, ">=1.4.30")).toBe(true);
  expect(Bun.semver.satisfies(engines.bun, ">=1.4.5")).toBe(true);
});

async function connectTo(server: Bun.TCPSocketListener, tls: false | TlsOptions): Promise<string> {
  await using victim = new Client({ bootstrap: [`127.0.0.1:${server.port}`], tls, retryMs: 0 });
  return (await rejectionOf(victim.admin.cluster())).message;
}

test("security: the client rejects a 2 GiB frame (CVE-2026-10142) and another host's certificate", async () => {
  let requests = 0;
  const data = (socket: Bun.Socket): void => {
    requests += 1;
    socket.write(Buffer.from("7fffffff", "hex"));
  };
  const listen = { hostname: "127.0.0.1", port: 0, socket: { data } };
  using plaintext = Bun.listen(listen);
  expect(await connectTo(plaintext, false)).toContain("does not speak the Kafka protocol");
  const authority = await createAuthority();
  using impostor = Bun.listen({
    ...listen,
    tls: await issueCertificate(authority, "CN=x", ["example.com"]),
  });
  await connectTo(impostor, { ca: authority.cert });
  expect(requests).toBe(1);
});

test.each([
  ["NONCE,s=AA==,i=2000000000", "iterations"],
  ["NONCE,s=AA==,i=1", "iterations"],
  ["r=other,s=AA==,i=4096", "nonce"],
  ["NONCE,s=AA==,i=4096", "signature"],
])(
  "security: the client distrusts a SCRAM server that sends %s (CVE-2026-10143)",
  async (first, error) => {
    const server = async (message: string) =>
      message.startsWith("c=") ? "v=AA==" : first.replace("NONCE", `${message.split(",")[3]}x`);
    const exchange = runExchange(
      { mechanism: "SCRAM-SHA-256", username: "u", password: "p" },
      server,
    );
    expect((await rejectionOf(exchange)).message).toContain(error);
  },
);
