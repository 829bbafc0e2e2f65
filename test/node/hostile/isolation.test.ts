// Each attack runs alone against a node with 512 MB, until it has filled its pool.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { connect } from "node:net";
import { mirrorSourceConfig } from "../../../src/contracts/operations/mirror.ts";
import { appendBatches, Cluster } from "../../../src/mirror/cluster.ts";
import { convertBatches } from "../../../src/wire/mirrored_batches.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { cli } from "../../harness/process/cli.ts";
import { nodeCommand } from "../../harness/servers/pyralog.ts";
import { peakRssBytes, treeCpuSeconds } from "../../harness/process/proc.ts";
import { basic, login } from "../../harness/servers/secured.ts";
import { jsonType } from "../http/http.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { attacks, launch } from "./attacks.ts";
import {
  call,
  poolsOf,
  provision,
  settingsFor,
  type Target,
  targetOf,
  userOf,
  wellBehaved,
} from "./target.ts";

const plain = ["unfinished Kafka requests", "unfinished HTTP bodies", "unread HTTP pages"];
/** They open thousands of connections, keep a core busy, or repeat an attack on another protocol. */
const long =
  /(Kafka|HTTP|registry) connections of|idle (Kafka|registry|metrics)|decompress|invented|Metadata|large b|expensive schemas|^unfinished|Connect/;

let server: Server;
let target: Target;

beforeAll(async () => {
  server = await Server.start({ node: settingsFor("512MB") });
  target = targetOf(server);
  await provision(target);
}, 120_000);

afterAll(() => server.dispose());

/** What the hostile users and their address hold, by pool. */
async function heldByAttackers(): Promise<Record<string, number>> {
  const entries = (await poolsOf(target)).flatMap(({ name, holders }) =>
    holders.flatMap(({ owner, held }) =>
      /guest|tenant|127.0.0.[23]/.test(owner) ? [[name, held]] : [],
    ),
  );
  return Object.fromEntries(entries);
}

for (const [name, attack] of Object.entries(attacks)) {
  const tier = plain.includes(name) ? "" : long.test(name) ? "[long] " : "[system] ";
  test(`${tier}isolation: ${name} do not harm another user [Linux: 127.0.0.2]`, async () => {
    const poolOf = async () => (await poolsOf(target)).find((each) => each.name === attack.pool);
    const evictions = (await poolOf())?.evictions ?? 0;
    const stop = launch(target, attack);
    try {
      await until("the attack has filled its pool", async () => {
        const pool = await poolOf();
        if (pool === undefined) return Bun.sleep(500).then(() => true);
        return pool.evictions > evictions || pool.used > 0.6 * pool.capacity;
      });
      for (const use of Object.values(wellBehaved)) await use(target);
      expect(peakRssBytes(server.pid)).toBeLessThan(512e6);
    } finally {
      stop();
    }
    await until(
      "the attack's memory is released",
      async () => {
        const { logins, requests, responses, connections = 0 } = await heldByAttackers();
        // This process keeps a few connections of `tenant` alive.
        return (logins ?? requests ?? responses) === undefined && connections < 50_000;
      },
      120_000,
    );
  }, 240_000);
}

test("[system] isolation: one batch wakes hundreds of streams within the limit", async () => {
  const topic = { name: "t-wakes", partitions: 1, config: { "max.message.bytes": "4000000" } };
  await call(target.http, "tenant", "POST /v1/topics", topic);
  const abort = new AbortController();
  const headers = { ...basic(userOf("tenant")), accept: "text/event-stream" };
  const url = `http://127.0.0.1:${target.http}/v1/topics/t-wakes/records`;
  const streams: Response[] = [];
  for (let i = 0; i < 240; i += 1)
    streams.push(await fetch(url, { headers, signal: abort.signal }));
  const binary = { ...basic(userOf("tenant")), "content-type": "application/octet-stream" };
  await fetch(url, { method: "POST", headers: binary, body: new Uint8Array(3_000_000) });
  await until(
    "a stream has records",
    async () => ((await heldByAttackers())["responses"] ?? 0) > 1e6,
  );
  abort.abort();
  expect(peakRssBytes(server.pid)).toBeLessThan(512e6);
}, 120_000);

test("isolation: a connection that is evicted while it is being written does not keep the node busy [Linux: /proc]", async () => {
  const fresh = await Server.start({ node: settingsFor("512MB") });
  const attack = attacks["unread console assets"];
  const ports = targetOf(fresh);
  await (await fetch(`http://127.0.0.1:${ports.http}/console/assets/console.js`)).bytes();
  const stop = launch(ports, { ...attack, start: (socket) => attack.start(socket.pause()) });
  const isIdle = async () => {
    const start = treeCpuSeconds(fresh.pid);
    await Bun.sleep(500);
    return treeCpuSeconds(fresh.pid) - start < 0.05;
  };
  try {
    await Bun.sleep(2000);
    stop();
    await until("the node is idle", isIdle, 10_000);
  } finally {
    await fresh.dispose();
  }
}, 60_000);

test("isolation: a body is not read unless its route is allowed", async () => {
  const headers = { ...basic(userOf("guest")), ...jsonType };
  for (const url of [`${target.http}/v1/acls`, `${target.registry}/subjects/o-value/versions`]) {
    const body = new ReadableStream({
      start: (controller) => controller.enqueue(Buffer.from("{")),
    });
    const response = await fetch(`http://127.0.0.1:${url}`, { method: "POST", body, headers });
    expect(response.status).toBe(403);
  }
});

test("[system] isolation: a search does not wait for another user's slow record", async () => {
  const metric = async (name: string) => {
    const text = await call(target.metrics, "admin", "GET /metrics");
    return Number(new RegExp(`^pyralog_record_worker_${name} (\\d+)`, "m").exec(text)?.[1] ?? 0);
  };
  const scans = 'tasks_total{kind="scan"}';
  const terminations = "terminations_total";
  const value = Array.from({ length: 100_000 }, (_, i) => i);
  await call(target.http, "tenant", "POST /v1/topics", { name: "t-lists", partitions: 1 });
  await call(target.http, "tenant", "POST /v1/topics/t-lists/records", { value });
  const expression = "value.all(a, value.all(b, a + b >= 0))";
  // On a busy machine, the second worker may take longer to start than the slow record may run.
  await until(
    "a search ends while the slow one runs",
    async () => {
      const scansBefore = await metric(scans);
      const before = await metric(terminations);
      const slow = call(target.http, "tenant", "POST /v1/topics/t-lists/search", {
        expression,
      }).catch(String);
      await until("the slow search runs", async () => (await metric(scans)) > scansBefore);
      await call(target.http, "other", "POST /v1/topics/o-reads/search", { text: "y" });
      const after = await metric(terminations);
      expect(await slow).toContain("too-expensive");
      return after === before;
    },
    60_000,
  );
}, 120_000);

test("isolation: a delimiter cannot multiply the size of a response", async () => {
  const line = `GET /v1/topics/t-reads/records?delimiter=${"x".repeat(65)}`;
  expect(await call(target.http, "tenant", line).catch(String)).toMatch(/: 4\d\d .*delimiter/);
});

test.each([
  [30_000, /x \[\.\.\.\] x/],
  [500_000, /x \[\.\.\.\] x|field name in the body is too long/],
])("isolation: an error does not repeat a field name of %d characters", async (count, message) => {
  const name = "x".repeat(count);
  for (const [port, line, type = "application/json"] of [
    [target.http, "POST /v1/schemas/decode"],
    [target.http, "POST /v1/topics/t-writes/records", "application/x-ndjson"],
    [target.http, "POST /topics/t-writes", "application/vnd.kafka.json.v2+json"],
    [target.registry, "PUT /config/t-value"],
  ] as const) {
    const [method = "", path] = line.split(" ");
    const headers = { ...basic(userOf("tenant")), "content-type": type };
    const body = JSON.stringify({ [name]: 1 });
    const text = await (
      await fetch(`http://127.0.0.1:${port}${path}`, { method, headers, body })
    ).text();
    expect(text.length).toBeLessThan(5000);
    expect(text).toMatch(message);
  }
});

test("isolation: a large response is streamed and charged, whatever its route returns", async () => {
  const schema = JSON.stringify({ type: "string", doc: "x".repeat(50_000) });
  const { id } = await call(target.registry, "tenant", "POST /subjects/t-doc/versions", { schema });
  const acl = { principal: "User:x", operation: "Read", resourceType: "Topic" };
  const acls = Array.from({ length: 300 }, (_, i) => ({ ...acl, resourceName: `x${i}` }));
  for (const [path, status, body] of [
    [`/registry/schemas/ids/${id}/schema`, 200],
    ["/v1/acls", 201, JSON.stringify({ acls })],
  ] as const) {
    const headers = { ...basic(userOf("admin")), ...jsonType };
    const init = body === undefined ? { headers } : { headers, method: "POST", body };
    const response = await fetch(`http://127.0.0.1:${target.http}${path}`, init);
    expect([response.status, response.headers.get("content-length")]).toEqual([status, null]);
    expect((await response.text()).length).toBeGreaterThan(32 * 1024);
  }
});

test("isolation: a route is charged for the results that it holds", async () => {
  await call(target.http, "admin", "POST /v1/topics", { name: "t-wide", partitions: 200 });
  const poll = call(target.http, "tenant", "GET /v1/topics/t-wide/records?from=latest&wait=30s");
  await until("the offsets are charged", async () => {
    const { requests = 0 } = await heldByAttackers();
    return requests > 15_000;
  });
  await call(target.http, "tenant", "POST /v1/topics/t-wide/records", { value: 1 });
  await poll;
  await call(target.http, "admin", "DELETE /v1/topics/t-wide");
});

test("isolation: neither a group ID nor empty records multiply the size of a response", async () => {
  const offsets = [{ topic: "t-empty", partition: 0, offset: 0 }];
  await call(target.http, "tenant", `PUT /v1/groups/${"t".repeat(5000)}/offsets`, { offsets });
  expect(await call(target.metrics, "admin", "GET /metrics")).toMatch(/group="t{238}~\w{16}"/);
  const records = new Array(10_001).fill({});
  const headers = { "content-type": "application/vnd.kafka.json.v2+json" };
  const produced = call(target.http, "tenant", "POST /topics/t-writes", { records }, headers);
  expect(await produced.catch(String)).toMatch(/: 422 .*10000/);
});

test("[system] isolation: a record that no response can hold gets an error, and hides no other", async () => {
  // Only a node with more memory can store such records.
  const node = { ...settingsFor("1GiB") };
  const server = await Server.start({ node });
  await using _ = { [Symbol.asyncDispose]: () => server.dispose() };
  await provision(targetOf(server));
  const sasl = { mechanism: "SCRAM-SHA-256", ...userOf("admin") } as const;
  await using cluster = new Cluster({ bootstrap: [server.address], sasl });
  const configs = { [mirrorSourceConfig]: "a/b" };
  const { topicId } = await cluster.admin.createTopic({ name: "t-huge", partitions: 1, configs });
  const path = "/v1/topics/t-huge/records";
  let end = 0;
  const produce = async (...values: Uint8Array[]) => {
    const plainRecords = values.map((value) => ({ key: null, value, timestamp: Date.now() }));
    const records = Buffer.from(encodeBatch(plainRecords, { codec: "zstd" }));
    records.writeBigInt64BE(BigInt(end));
    for (const batch of convertBatches({ records, abortedTransactions: null }, end).batches) {
      const appended = [{ topic: "t-huge", partition: 0, topicId, batch }];
      expect(await appendBatches(await cluster.network.any(), appended)).toEqual([null]);
    }
    end += values.length;
  };
  await produce(Buffer.from("1"), Buffer.alloc(16e6, "a"), Buffer.from("2"));
  await produce(Buffer.alloc(13e6, `${'"'.repeat(8)}\u0001`));
  await server.stop();
  Object.assign(node, settingsFor("512MB"));
  await server.start();
  const target = targetOf(server);
  const read = (rest: string) => call(target.http, "tenant", `GET ${path}?${rest}`).catch(String);
  expect(await read("from=0:0")).toMatchObject({
    records: [{ value: 1 }],
    next: expect.stringMatching(/^0:1@/),
  });
  expect(await read("from=0:1")).toMatch(/: 422 .*offset 1 .*server.memory_limit.*from=0:2/);
  expect(await read("from=0:2&limit=1")).toMatchObject({ records: [{ value: 2 }] });
  expect(await read("from=0:3&valueFormat=text")).toMatch(/: 422 .*another format/);
}, 120_000);

test("isolation: health names the user that holds a pool", async () => {
  const env = { PYRALOG_USER: "admin", PYRALOG_PASSWORD: userOf("admin").password };
  const { out } = await cli(["health", "--memory", "-b", server.address], { env });
  expect(out).toMatch(/1 +connections .* MiB +\d+ .*User:admin/);
});

test("[system] isolation: deleting a user closes its connections", async () => {
  const user = userOf("stolen");
  await call(target.http, "admin", "PUT /v1/users/stolen", { password: user.password });
  const heldBytes = async (): Promise<number> => {
    const pool = (await poolsOf(target)).find(({ name }) => name === "connections");
    return pool?.holders.find(({ owner }) => owner === "User:stolen")?.held ?? 0;
  };
  const kafka = await Connection.open(server.address);
  await login(kafka, user);
  const kafkaBytes = await heldBytes();
  const http = connect(target.http, "127.0.0.1").on("error", () => {});
  const get = (path: string, headers = "") =>
    http.resume().write(`GET ${path} HTTP/1.1\r\nhost: localhost\r\n${headers}\r\n`);
  get("/v1/whoami", `authorization: ${basic(user).authorization}\r\n`);
  const keepAlive = setInterval(() => http.writable && get("/healthz"), 1000);
  try {
    await until("both connections are charged", async () => (await heldBytes()) > kafkaBytes);
    await call(target.http, "admin", "DELETE /v1/users/stolen");
    await until("both are closed", () => http.destroyed && kafka.isClosed, 90_000);
    expect(await heldBytes()).toBe(0);
  } finally {
    clearInterval(keepAlive);
    http.destroy();
    kafka.close();
  }
}, 180_000);

test("[system] isolation: idle connections leave descriptors for the log and for users", async () => {
  const limited = await Server.create({ node: settingsFor("512MB") });
  limited.executable = ["sh", "-c", 'ulimit -n 1024; exec "$@"', "sh", ...nodeCommand()];
  await limited.start();
  const ports = targetOf(limited);
  await provision(ports);
  // Together they exceed the limit, and each is over the limit for clients without a login.
  const stops = (["Kafka", "HTTP", "gRPC"] as const).map((name) =>
    launch(ports, attacks[`idle ${name} connections`], 0.3),
  );
  try {
    await until("connections are rejected", async () =>
      /unauthenticated connections"\} \d{4}/.test(
        await call(ports.metrics, "admin", "GET /metrics"),
      ),
    );
    // This fills more than a segment.
    for (let i = 0; i < 20; i += 1) await wellBehaved["Kafka"]?.(ports);
  } finally {
    for (const stop of stops) stop();
    await limited.dispose();
  }
}, 120_000);
