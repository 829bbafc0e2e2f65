// The HTTP API of this version beside that of the previous release. FUZZ_SEED selects other bodies.

import { expect, test } from "bun:test";
import { unpack } from "msgpackr";
import { Client } from "../../../src/client/client.ts";
import { cli } from "../../harness/process/cli.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { node } from "../../harness/servers/pyralog.ts";
import { Server } from "../../harness/servers/server.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { previousExecutable, previousRelease } from "../../harness/tools/releases.ts";
import { until } from "../../harness/until.ts";
import { get, send } from "../../node/http/http.ts";
import { SimRandom } from "../../sim/random.ts";
import { RecordBodies } from "./record_bodies.ts";

const seed = Number(process.env["FUZZ_SEED"] ?? 1);
const topicCount = 40;
const bodiesPerTopic = 150;

const urlOf = (server: Server) => /HTTP\s+(http:\S+)/.exec(server.log())?.[1] ?? "";

async function start(executable: readonly string[] | null) {
  const server = await Server.create({ kafka: { "log.retention.ms": -1 } }, node);
  server.executable = executable;
  await server.start();
  return { server, [Symbol.asyncDispose]: () => server.dispose() };
}

/** Removes the times that a node assigns, and the part of a position that identifies its topic. */
function comparable(text: string): string {
  return text
    .replaceAll(/"timestamp":("20[2-9][^"]*"|1[6-9]\d{11})/g, '"timestamp":"now"')
    .replaceAll(/@[\w-]{6}(?=")/g, "");
}

test(`http: accepts, stores and renders random records as ${previousRelease.version} does`, async () => {
  await using previous = await start([previousExecutable()]);
  await using current = await start(null);
  const differences: object[] = [];
  const compare = async (input: string, run: (server: Server) => Promise<string>) => {
    const [before, now] = await Promise.all([run(previous.server), run(current.server)]);
    if (before !== now) {
      const at = Math.max(0, before.split("").findIndex((each, i) => each !== now[i]) - 100);
      differences.push({ input, before: before.slice(at, at + 300), now: now.slice(at, at + 300) });
    }
    return before === now ? now : null;
  };
  let acceptedCount = 0;
  const fuzzTopic = async (index: number): Promise<void> => {
    const random = new SimRandom(seed * topicCount + index);
    const bodies = new RecordBodies(random);
    const topic = `t${index}`;
    const own = `/v1/topics/${topic}/records`;
    const proxy = `/topics/${topic}`;
    for (const { server } of [previous, current])
      await send(`${urlOf(server)}/v1/topics`, "POST", { name: topic, partitions: 1 });
    for (let count = 0; count < bodiesPerTopic; count += 1) {
      const [path, type, body] = random.pick<() => [string, string, Buffer]>([
        () => [own, "application/json", bodies.json()],
        () => [own, "application/json", bodies.json()],
        () => [own, "application/x-ndjson", bodies.ndjson()],
        () => [own, "application/vnd.msgpack", bodies.msgpack()],
        () => [proxy, "application/vnd.kafka.json.v2+json", bodies.restProxy(false)],
        () => [proxy, "application/vnd.kafka.binary.v2+json", bodies.restProxy(true)],
      ])();
      const outcome = await compare(`${type} ${body.toString()}`, async (server) => {
        const request = {
          method: "POST",
          headers: { "content-type": type },
          body: Buffer.from(body),
        };
        const response = await fetch(urlOf(server) + path, request);
        return `${response.status} ${comparable(await response.text())}`;
      });
      // From here on, the offsets may differ too.
      if (outcome === null) return;
      if (outcome.startsWith("200")) acceptedCount += 1;
    }
    await compare(`${topic} as stored`, async ({ address }) => {
      const format = "%o %K:%k %S:%s %h\n";
      const stored = await kcat(address, ["-C", "-t", topic, "-eq", "-f", format]);
      return stored.toString("latin1");
    });
    const page = `${own}?from=earliest&limit=1000`;
    for (const [path, accept] of [
      [page, "application/json"],
      [`${page}&valueFormat=base64`, "application/json"],
      [`${page}&valueFormat=base64`, "application/x-ndjson"],
      [page, "application/vnd.msgpack"],
      [`${page}&keyFormat=base64&valueFormat=text`, "application/json"],
      [`${page}&keyFormat=text&valueFormat=base64`, "application/json"],
      [
        `${proxy}/partitions/0/records?offset=0&max_bytes=9000000&timeout=100`,
        "application/vnd.kafka.binary.v2+json",
      ],
    ] as const)
      await compare(`${path} ${accept}`, async (server) => {
        const response = await fetch(urlOf(server) + path, { headers: { accept } });
        expect(response.status, path).toBe(200);
        const bytes = Buffer.from(await response.arrayBuffer());
        return comparable(
          accept.includes("msgpack") ? JSON.stringify(unpack(bytes)) : bytes.toString(),
        );
      });
  };
  await Promise.all(Array.from({ length: topicCount }, (_, index) => fuzzTopic(index)));
  expect(differences, `seed ${seed}`).toEqual([]);
  const acceptedShare = acceptedCount / (topicCount * bodiesPerTopic);
  expect(acceptedShare).toBeWithin(0.5, 0.9);
}, 600_000);

test(`http: a reader alternates between ${previousRelease.version} and this version, and continues after the upgrade`, async () => {
  const settings = { "server.http_addr": "127.0.0.1:0" };
  const cluster = await Cluster.start(3, { executable: [previousExecutable()], node: settings });
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(() => cluster.dispose());
  const upgrade = async (id: number) => {
    const server = cluster.server(id);
    await server.stop();
    server.executable = null;
    await server.start();
    await until("the node is ready", async () => (await fetch(`${urlOf(server)}/readyz`)).ok);
  };
  const recordsUrl = (id: number) => `${urlOf(cluster.server(id))}/v1/topics/mixed/records`;
  await using client = new Client({ bootstrap: [cluster.server(1).address] });
  await client.admin.createTopic({ name: "mixed", partitions: 3 });
  const values = Array.from({ length: 60 }, (_, i) => i);
  const records = values.map((value) => ({ value, partition: value % 3 }));
  expect((await send(recordsUrl(1), "POST", { records })).status).toBe(200);

  const seen: number[] = [];
  let position = "earliest";
  const readPage = async (id: number) => {
    const { status, body } = await get(`${recordsUrl(id)}?limit=3&from=${position}`);
    expect(status).toBe(200);
    for (const { value } of body.records) seen.push(value);
    position = body.next;
  };
  const readEvent = async (id: number) => {
    const headers = { accept: "text/event-stream", "last-event-id": position };
    const response = await fetch(recordsUrl(id), { headers });
    expect(response.status).toBe(200);
    let text = "";
    for await (const chunk of response.body ?? []) {
      text += Buffer.from(chunk).toString();
      const event = /^event: record\nid: (.*)\ndata: (.*)\n/m.exec(text);
      if (event === null) continue;
      position = event[1] ?? "";
      return void seen.push(JSON.parse(event[2] ?? "").value);
    }
  };
  await upgrade(2);
  for (let turn = 0; turn < 8; turn += 1)
    await (turn % 4 < 2 ? readPage : readEvent)(2 - (turn % 2));
  await readPage(2);

  for (const id of [1, 3]) await upgrade(id);
  const finalize = ["cluster", "upgrade", "finalize", "--yes", "--http", urlOf(cluster.server(1))];
  await until("the upgrade is finalized", async () => (await cli(finalize)).code === 0);
  await until("all records are read", async () => {
    await readPage(1);
    return seen.length >= values.length;
  });
  expect(seen.toSorted((a, b) => a - b)).toEqual(values);
}, 300_000);
