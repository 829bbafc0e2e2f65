// kafkajs writes transactions to a real cluster, and our own interfaces read and administer them.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { Kafka, logLevel, type Producer, type Transaction } from "kafkajs";
import { Attribute } from "../../src/contracts/log/batch_summary.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { Client } from "../../src/client/client.ts";
import { Connection } from "../../src/client/network/connection.ts";
import { PyralogService } from "../../src/api/rpc/pyralog.gen.ts";
import { apis } from "../../src/wire/apis.ts";
import { batchOf, produceRequest } from "../sim/broker/data_requests.ts";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { kcat } from "../harness/tools/kcat.ts";
import { until } from "../harness/until.ts";
import { get, send, slugOf } from "../node/http/http.ts";

const ids = [1, 2, 3, 4];
const producers: Producer[] = [];
let cluster: Cluster;
let client: Client;

beforeAll(async () => {
  cluster = await Cluster.start(ids.length, {
    node: {
      "server.http_addr": "127.0.0.1:0",
      "kafka.transaction_state_log_num_partitions": 4,
      // Without verification, a stray batch can start a hanging transaction.
      "kafka.transaction_partition_verification_enable": false,
    },
  });
  client = new Client({ bootstrap: ids.map((id) => cluster.server(id).address) });
  for (const name of copysetStrategies)
    await client.admin.createTopic({
      name,
      partitions: 1,
      configs: { "pyralog.copyset.strategy": name },
    });
  await (await begin("first", copysetStrategies, "a")).commit();
  await (await begin("first", copysetStrategies, "aborted")).abort();
  await (await begin("first", copysetStrategies, "b")).commit();
  await begin("first", copysetStrategies, "open");
});

afterAll(async () => {
  await Promise.all(producers.map((producer) => producer.disconnect()));
  await client?.close();
  await cluster?.dispose();
});

async function begin(
  transactionalId: string,
  topics: readonly string[],
  value: string,
): Promise<Transaction> {
  const kafka = new Kafka({ brokers: [cluster.server(1).address], logLevel: logLevel.NOTHING });
  const producer = kafka.producer({
    transactionalId,
    idempotent: true,
    transactionTimeout: 900_000,
  });
  producers.push(producer);
  await producer.connect();
  const transaction = await producer.transaction();
  for (const topic of topics) await transaction.send({ topic, messages: [{ value }] });
  return transaction;
}

const url = (id: number, path = ""): string =>
  `${
    [
      ...cluster
        .server(id)
        .log()
        .matchAll(/HTTP\s+(http:\S+)/g),
    ].at(-1)?.[1]
  }${path}`;
const pyralog = (args: string) => cli([...args.split(" "), "-b", cluster.server(1).address]);
const text = (bytes?: Uint8Array | null): string => Buffer.from(bytes ?? []).toString();
const leaderOf = async (topic: string): Promise<number> =>
  (await client.admin.cluster([topic])).topics[0]?.partitions[0]?.leader ?? -1;

async function read(topic: string): Promise<string[]> {
  const batches = await Array.fromAsync(
    client.consumer([{ topic }], { untilEnd: true, isolation: "read_committed" }),
  );
  return batches.flatMap(({ records }) => records.map(({ value }) => text(value)));
}

test.each([...copysetStrategies])(
  "read_committed: the client, HTTP and RPC deliver only committed records (%s)",
  async (topic) => {
    expect(await read(topic)).toEqual(["a", "b"]);
    for (const id of ids) {
      const rpc = createClient(
        PyralogService,
        createConnectTransport({ baseUrl: url(id), httpVersion: "1.1" }),
      );
      const responses = await Array.fromAsync(
        rpc.consume({ topic, untilEnd: true, readCommitted: true }),
      );
      expect(responses.flatMap(({ records }) => records.map(({ value }) => text(value)))).toEqual([
        "a",
        "b",
      ]);
      const page = async (query: string) =>
        (await get(url(id, `/v1/topics/${topic}/records?${query}`))).body;
      expect((await page("isolation=read_committed")).records).toMatchObject([
        { value: "a" },
        { value: "b" },
      ]);
      const open = (await page("isolation=read_uncommitted")).records[3];
      expect(open.value).toBe("open");
      expect((await page("isolation=read_committed&from=latest")).next).toStartWith(
        `0:${open.offset}@`,
      );
      expect(
        (
          await get(
            url(
              id,
              `/v1/topics/${topic}/partitions/0/records/${open.offset}?isolation=read_committed`,
            ),
          )
        ).status,
      ).toBe(404);
    }
  },
);

test("read_committed: so do server-sent events and pyralog consume, and an export fails", async () => {
  const path = "/v1/topics/per_partition/records?from=earliest&isolation=read_committed";
  const events = await fetch(url(1, path), { headers: { accept: "text/event-stream" } });
  let received = "";
  for await (const chunk of events.body ?? [])
    if ((received += text(chunk)).includes('"value":"b"')) break;
  expect(received.match(/(?<="value":")\w+/g)).toEqual(["a", "b"]);
  expect((await pyralog("consume per_partition --raw --isolation read_committed")).out).toBe(
    "a\nb\n",
  );
  // An export must not end at the open transaction.
  expect(await pyralog("export per_partition --wait 100ms")).toMatchObject({
    code: 1,
    out: "",
    err: expect.stringContaining("an open transaction hides records of per_partition/0"),
  });
});

test("[system] read_committed: kcat stops at the last stable offset", async () => {
  for (const topic of copysetStrategies)
    expect(text(await kcat(cluster.server(1).address, ["-C", "-e", "-q", "-t", topic]))).toBe(
      "a\nb\n",
    );
});

test("txn: an ongoing transaction is listed, described and aborted, over HTTP and the CLI", async () => {
  await client.admin.createTopic({ name: "t", partitions: 1 });
  await begin("by-http", ["t"], "x");
  await begin("by-cli", ["t"], "y");
  await client.producer().send({ topic: "t", value: "later" });
  for (const id of ids) {
    expect((await get(url(id, "/v1/transactions?prefix=by-"))).body.items).toMatchObject([
      { transactionalId: "by-cli" },
      { transactionalId: "by-http" },
    ]);
    expect((await get(url(id, "/v1/transactions/by-http"))).body).toMatchObject({
      state: "Ongoing",
      partitions: [{ topic: "t", partition: 0 }],
    });
    expect((await get(url(id, "/v1/topics/t/partitions/0/producers"))).body.items).toContainEqual(
      expect.objectContaining({ transactionStartOffset: 1 }),
    );
  }
  expect(slugOf(await get(url(1, "/v1/transactions/missing")))).toBe("unknown-transaction");
  expect(
    (await cluster.metrics(await leaderOf("t"))).get("pyralog_open_transactions"),
  ).toBeGreaterThanOrEqual(2);
  expect((await pyralog("txn list")).out).toMatch(/by-cli +Ongoing/);
  expect((await pyralog("txn describe by-cli")).out).toMatch(/Ongoing .* 900 s +t\/0/);
  expect((await pyralog("txn abort by-cli -y")).code).toBe(0);
  expect(await read("t")).toEqual([]);
  expect((await send(url(2, "/v1/transactions/by-http/abort"), "POST")).status).toBe(204);
  expect(slugOf(await send(url(2, "/v1/transactions/by-http/abort"), "POST"))).toBe(
    "transaction-not-ongoing",
  );
  expect(await read("t")).toEqual(["later"]);
});

test("txn: a hanging transaction is found and aborted, and a live one is left alone", async () => {
  await client.admin.createTopic({ name: "stuck", partitions: 1 });
  const live = await begin("live", ["stuck"], "live");
  const options = {
    clientId: "stray",
    connectTimeoutMs: 30_000,
    requestTimeoutMs: 30_000,
    tls: false,
  };
  const connection = await Connection.open(
    cluster.server(await leaderOf("stuck")).address,
    options,
  );
  const batch = batchOf(["stray"], {
    producerId: 999_999,
    producerEpoch: 0,
    baseSequence: 0,
    attributes: Attribute.transactional,
  });
  await connection.request(apis.Produce, 9, {
    ...produceRequest(batch, { name: "stuck", transactionalId: "gone" }),
    timeoutMs: 30_000,
  } as never);
  connection.close();
  await client.producer().send({ topic: "stuck", value: "later" });
  expect(JSON.parse((await pyralog("txn list --hanging -o json")).out)).toMatchObject([
    { topic: "stuck", startOffset: 1, producerId: 999_999 },
  ]);
  expect((await pyralog("txn abort --hanging stuck/0 -y")).err).toContain("stuck/0@1");
  await live.commit();
  await until("the commit marker", async () => (await read("stuck")).length > 0);
  expect(await read("stuck")).toEqual(["live", "later"]);
});

test("read_committed: leaders rebuild their state from disk after every node is killed", async () => {
  await Promise.all(ids.map((id) => cluster.server(id).kill9()));
  await Promise.all(ids.map((id) => cluster.server(id).start()));
  await cluster.whenReady();
  for (const topic of copysetStrategies) expect(await read(topic)).toEqual(["a", "b"]);
  await (await begin("first", copysetStrategies, "c")).commit();
  // A new producer waits for the previous transaction's markers.
  await client.admin.transactions.fence("first");
  for (const topic of copysetStrategies) expect(await read(topic)).toEqual(["a", "b", "c"]);
});
