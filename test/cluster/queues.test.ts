// A share group as a work queue on three nodes: over HTTP, with the TypeScript client and with the CLI.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Kafka, logLevel } from "kafkajs";
import { Client, PermanentError, type Received } from "../../src/client/client.ts";
import { shareFetchBytes } from "../../src/server/requests/acquired_records.ts";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";
import { get, send, slugOf } from "../node/http/http.ts";

let cluster: Cluster;
let client: Client;
const timeoutMs = 120_000;

beforeAll(async () => {
  cluster = await Cluster.start(3, {
    node: {
      "server.http_addr": "127.0.0.1:0",
      "kafka.offsets_topic_num_partitions": 1,
      "kafka.log_cleaner_backoff_ms": 100,
      "kafka.group_share_min_record_lock_duration_ms": 1000,
    },
  });
  client = new Client({
    bootstrap: [...cluster.servers.values()].map(({ address }) => address),
    retryMs: timeoutMs,
  });
}, timeoutMs);

afterAll(async () => {
  await client.close();
  await cluster.dispose();
});

const http = (node: number, path: string) =>
  `${/HTTP\s+(http:\S+)/.exec(cluster.server(node).log())?.[1]}/v1${path}`;

/** Creates a topic, a dead-letter topic and a group, all named after the queue. */
async function createQueue(name: string, config: Record<string, string | number> = {}) {
  await client.admin.createTopic({ name, partitions: 3, replicas: 3 });
  const configs = { "errors.deadletterqueue.group.enable": "true" };
  await client.admin.createTopic({ name: `dlq.${name}`, partitions: 1, replicas: 3, configs });
  const defaults = {
    "share.auto.offset.reset": "earliest",
    "errors.deadletterqueue.topic.name": `dlq.${name}`,
    // Kafka's defaults, which the redrive tests need, and which a first use would otherwise replace.
    "errors.deadletterqueue.copy.record.enable": "false",
    "pyralog.share.retry.backoff.ms": 0,
    "share.isolation.level": "read_uncommitted",
  };
  expect(
    (await send(http(1, `/groups/${name}/config`), "PATCH", { config: { ...defaults, ...config } }))
      .status,
  ).toBe(204);
  for (const node of cluster.servers.keys())
    await until("the group's configs", async () =>
      JSON.stringify((await get(http(node, `/groups/${name}/config`))).body).includes(
        `dlq.${name}`,
      ),
    );
  const post = (node: number, verb: string, body: object) =>
    send(http(node, `/groups/${name}/${verb}`), "POST", body);
  return {
    post,
    receive: async (node: number, options = {}) =>
      (await post(node, "receive", { topic: name, ...options })).body.records,
    counts: async () => (await get(http(2, `/groups/${name}/lag`))).body.queue,
    produce: async (count: number, partitions = 3) => {
      const producer = client.producer({ compression: "zstd" });
      const values = Array.from({ length: count }, (_, i) => `job-${i}`);
      await Promise.all(
        values.map((value, i) =>
          producer.send({
            topic: name,
            partition: i % partitions,
            value,
            headers: [["n", `${i}`]],
          }),
        ),
      );
      await producer.close();
      return values;
    },
  };
}

const compactable = { "pyralog.share.allow.compaction": "true" };

test(
  "queues: an HTTP worker receives, releases, renews, rejects and accepts through any node",
  async () => {
    const { post, receive, counts, produce } = await createQueue("curl");
    expect(await receive(1)).toEqual([]);
    const waiting = receive(2, { waitMs: 30_000 });
    await produce(3, 1);
    const [first] = await waiting;
    expect(first).toMatchObject({ offset: 0, value: "job-0", deliveryCount: 1 });
    const [second, third] = await receive(3, { maxRecords: 10 });
    expect((await post(1, "release", { receipts: [first.receipt] })).status).toBe(204);
    const lost = await post(2, "accept", { receipts: [first.receipt, second.receipt] });
    expect([slugOf(lost), lost.body.receipts]).toEqual(["lock-lost", [first.receipt]]);
    expect((await post(3, "accept", { receipts: [second.receipt] })).status).toBe(204);
    expect(
      Date.parse((await post(1, "renew", { receipts: [third.receipt] })).body.expiresAt),
    ).toBeGreaterThan(Date.now());
    expect(await counts()).toEqual({ waiting: 1, inFlight: 1, retried: 1, dead: 0, deleted: 0 });
    const [again] = await receive(1);
    expect(again).toMatchObject({ offset: 0, deliveryCount: 2 });
    await post(2, "reject", { receipts: [again.receipt] });
    await post(2, "accept", { receipts: [third.receipt] });
    await until(
      "the dead letter",
      async () => (await get(http(1, "/groups/curl/lag"))).body.lag === 0,
    );
    expect(await counts()).toEqual({ waiting: 0, inFlight: 0, retried: 0, dead: 1, deleted: 0 });
    expect(slugOf(await post(1, "accept", { receipts: ["forged"] }))).toBe("validation");

    expect((await post(3, "redrive", {})).body).toMatchObject({
      sent: 1,
      missing: 0,
      remaining: 0,
    });
    expect((await post(1, "redrive", {})).body).toMatchObject({
      sent: 0,
      missing: 0,
      remaining: 0,
    });
    const resent = await receive(1);
    expect(resent).toMatchObject([
      { offset: 3, value: "job-0", headers: [{ key: "n", value: "0" }] },
    ]);
    expect((await get(http(1, "/topics/curl/groups"))).body.items).toMatchObject([
      { group: "curl", lag: 1 },
    ]);
    expect((await post(1, "reset", { to: "earliest" })).status).toBe(409);
    await post(1, "accept", { receipts: [resent[0].receipt] });
    await post(1, "reset", { to: "earliest" });
    const sums = async (...names: string[]) => {
      const metrics = await Promise.all([1, 2, 3].map((node) => cluster.metrics(node)));
      return names.map((name) => metrics.reduce((total, each) => total + (each.get(name) ?? 0), 0));
    };
    // No worker has fetched since the reset, so only the coordinator knows this.
    expect(await sums('pyralog_share_group_lag{group="curl",topic="curl"}')).toEqual([4]);
    const [oldest] = await receive(2, { maxRecords: 10 });
    await post(2, "accept", { receipts: [oldest.receipt] });
    expect(
      await sums(
        "pyralog_share_dead_letters_total",
        'pyralog_share_records{group="curl",topic="curl",state="in-flight"}',
        'pyralog_share_finished_offsets{group="curl",topic="curl"}',
      ),
    ).toEqual([1, 3, 1]);
  },
  timeoutMs,
);

test(
  "queues: concurrent HTTP workers get each record once, and an abandoned one again",
  async () => {
    const { post, receive, produce } = await createQueue("many");
    const done: string[] = [];
    const work = async (node: number): Promise<void> => {
      while (done.length < 200) {
        const records: { value: string; receipt: string }[] = await receive(node, {
          maxRecords: 7,
          waitMs: 300,
        });
        if (records.length === 0) continue;
        expect(
          (
            await post((node % 3) + 1, "accept", {
              receipts: records.map(({ receipt }) => receipt),
            })
          ).status,
        ).toBe(204);
        done.push(...records.map(({ value }) => value));
      }
    };
    const [values] = await Promise.all([produce(200), ...[1, 2, 3, 1, 2, 3].map(work)]);
    expect(done.sort()).toEqual(values.sort());

    const short = await createQueue("short", { "share.record.lock.duration.ms": 1000 });
    await short.produce(1);
    await short.receive(1);
    expect(await short.receive(2, { waitMs: 30_000 })).toMatchObject([{ deliveryCount: 2 }]);
  },
  timeoutMs,
);

test(
  "queues: the first receive starts the group in every partition",
  async () => {
    const { receive, produce } = await createQueue("start");
    await produce(3);
    expect(await receive(1)).toHaveLength(1);
    const { items } = (await get(http(1, "/groups/start/lag"))).body;
    expect(items).toMatchObject([{ committed: 0 }, { committed: 0 }, { committed: 0 }]);
  },
  timeoutMs,
);

test(
  "queues: a receive counts no delivery for records that do not fit, and passes compacted offsets",
  async () => {
    const { post, receive } = await createQueue("large", compactable);
    const write = async (count: number, record: { key: string; value: string }) => {
      const producer = client.producer({ compression: "zstd", batchBytes: 1 << 24 });
      await Promise.all(
        Array.from({ length: count }, () =>
          producer.send({ topic: "large", partition: 0, ...record }),
        ),
      );
      await producer.close();
    };
    await write(150, { key: "a", value: "x".repeat(20_000) });
    const pages: { deliveryCount: number; receipt: string }[][] = [];
    while (pages.flat().length < 150) {
      pages.push(await receive(1, { maxRecords: 500 }));
      await post(1, "accept", { receipts: pages.at(-1)?.map(({ receipt }) => receipt) });
    }
    expect([pages.length, pages.flat().filter((each) => each.deliveryCount > 1)]).toEqual([2, []]);

    await write(1000, { key: "a", value: "last" });
    await client.admin.configure(
      { topic: "large" },
      { "cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0 },
    );
    const firstOffset = async () =>
      (await get(http(1, "/topics/large/records?from=earliest&limit=1"))).body.records[0].offset;
    await until("the compaction", async () => (await firstOffset()) === 1149, timeoutMs);
    expect(await receive(1)).toMatchObject([{ offset: 1149, deliveryCount: 1 }]);
  },
  timeoutMs,
);

test(
  "queues: a redrive stops at a dead letter of a topic that the group does not consume",
  async () => {
    const { post, receive, produce } = await createQueue("stop");
    await produce(1);
    await post(1, "reject", { receipts: [(await receive(1))[0].receipt] });
    await until(
      "the dead letter",
      async () => (await get(http(1, "/groups/stop/lag"))).body.lag === 0,
    );
    await cli([
      "group",
      "delete-offsets",
      "stop",
      "--topic",
      "stop",
      "--yes",
      "-b",
      cluster.server(1).address,
    ]);
    expect(slugOf(await post(1, "redrive", {}))).toBe("rejected");
    await receive(1);
    expect((await post(1, "redrive", {})).body).toMatchObject({
      sent: 1,
      missing: 0,
      remaining: 0,
    });
  },
  timeoutMs,
);

test(
  "queues: a redrive does not repeat a record of the topic that has replaced the letter's",
  async () => {
    const { post, receive, produce } = await createQueue("again");
    await produce(1);
    await post(1, "reject", { receipts: [(await receive(1))[0].receipt] });
    await until("the dead letter", async () => {
      const { body } = await get(http(1, "/topics/dlq.again/partitions/0/records/0"));
      return body.offset === 0;
    });
    await client.admin.deleteTopic("again");
    await client.admin.createTopic({ name: "again", partitions: 3, replicas: 3 });
    await until("a record in the new topic", async () => {
      const records = [{ partition: 0, value: "unrelated" }];
      return (await send(http(1, "/topics/again/records"), "POST", { records })).status < 300;
    });
    const { body } = await post(1, "redrive", { topics: ["again"] });
    expect(body).toMatchObject({ sent: 0, missing: 1, remaining: 0 });
  },
  timeoutMs,
);

test(
  "queues: a redrive appends only to the topics that it names, and no aborted record",
  async () => {
    const { post, receive, produce } = await createQueue("named", {
      "errors.deadletterqueue.copy.record.enable": "true",
    });
    await client.admin.createTopic({ name: "payments", partitions: 1, replicas: 3 });
    const kafka = new Kafka({ brokers: [cluster.server(1).address], logLevel: logLevel.NOTHING });
    const producer = kafka.producer({ transactionalId: "payments", idempotent: true });
    await producer.connect();
    const reject = async (topic: string) => {
      const [{ receipt }] = await receive(1, { topic, waitMs: 30_000 });
      await post(1, "reject", { receipts: [receipt] });
      await until(
        "the dead letter",
        async () => (await get(http(1, "/groups/named/lag"))).body.lag === 0,
      );
    };
    const redrive = (...topics: string[]) => post(1, "redrive", { topics });
    await produce(1);
    await reject("named");
    const transaction = await producer.transaction();
    await transaction.send({ topic: "payments", messages: [{ value: "aborted" }] });
    await reject("payments");
    expect((await redrive()).body.detail).toContain("the topics named, payments");
    expect((await redrive("named")).body.detail).toContain('is from "payments"');
    expect((await redrive("payments")).body.detail).toContain("open transaction");
    await transaction.abort();
    await producer.disconnect();
    let result: unknown;
    await until("the abort marker", async () => {
      const { status, body } = await redrive("payments");
      result = body;
      return status === 200;
    });
    expect(result).toMatchObject({ sent: 0, missing: 1, remaining: 0 });
  },
  timeoutMs,
);

test(
  "queues: a redrive uses the copy of a deleted record, unless that may have been aborted",
  async () => {
    const { post, receive, produce } = await createQueue("marked", {
      "errors.deadletterqueue.copy.record.enable": "true",
    });
    await produce(1);
    const kafka = new Kafka({ brokers: [cluster.server(1).address], logLevel: logLevel.NOTHING });
    const producer = kafka.producer({ transactionalId: "marked", idempotent: true });
    await producer.connect();
    const transaction = await producer.transaction();
    await transaction.send({ topic: "marked", messages: [{ partition: 0, value: "aborted" }] });
    for (let i = 0; i < 2; i += 1) {
      const [{ receipt }] = await receive(1, { maxRecords: 1, waitMs: 30_000 });
      await post(1, "reject", { receipts: [receipt] });
    }
    await until("the dead letters", async () => {
      const { body } = await get(http(1, "/topics/dlq.marked/partitions/0/records/1"));
      return body.offset === 1;
    });
    await transaction.abort();
    await producer.disconnect();
    await client.admin.deleteRecords("marked", 0, 2);
    expect((await post(1, "redrive", {})).body).toMatchObject({
      sent: 1,
      withoutHeaders: 0,
      missing: 1,
    });
    expect(await receive(1, { waitMs: 30_000 })).toMatchObject([
      { value: "job-0", headers: [{ key: "n", value: "0" }] },
    ]);
  },
  timeoutMs,
);

test(
  "queues: concurrent and repeated redrives append each record once",
  async () => {
    const { post, receive, produce } = await createQueue("once");
    const lag = async () => (await get(http(1, "/groups/once/lag"))).body.lag;
    await produce(5, 1);
    for (let i = 0; i < 5; i += 1)
      await post(1, "reject", { receipts: [(await receive(1, { waitMs: 30_000 }))[0].receipt] });
    await until("the dead letters", async () => (await lag()) === 0);
    const responses = await Promise.all([1, 2, 3].map((node) => post(node, "redrive", {})));
    expect(responses.map(({ status }) => status)).toEqual([200, 200, 200]);
    await client.admin.groups.delete("once.redrive");
    expect((await post(1, "redrive", {})).body).toMatchObject({ sent: 0, superseded: 5 });
    expect(await lag()).toBe(5);
  },
  timeoutMs,
);

test(
  "queues: a redrive to a compacted topic sends only the latest value of a key",
  async () => {
    const { post, receive } = await createQueue("table", compactable);
    const configs = { "cleanup.policy": "compact" };
    await client.admin.createTopic({ name: "prices", partitions: 1, replicas: 3, configs });
    await until("the topic", async () => (await get(http(1, "/topics/prices"))).status === 200);
    const producer = client.producer();
    for (const key of ["changed", "deleted", "same"]) {
      await producer.send({ topic: "prices", key, value: "old" });
      const [{ receipt }] = await receive(1, { topic: "prices", waitMs: 30_000 });
      await post(1, "reject", { receipts: [receipt] });
    }
    await until(
      "the dead letters",
      async () => (await get(http(1, "/groups/table/lag"))).body.lag === 0,
    );
    await producer.send({ topic: "prices", key: "changed", value: "new" });
    await producer.send({ topic: "prices", key: "deleted", value: null });
    await producer.close();
    expect((await post(1, "redrive", {})).body).toMatchObject({ sent: 1, superseded: 2 });
    expect((await get(http(1, "/topics/prices/partitions/0/records/5"))).body.key).toBe("same");
  },
  timeoutMs,
);

test(
  "queues: a large batch is delivered once through any node",
  async () => {
    const { receive } = await createQueue("bulky");
    const producer = client.producer({ compression: "none" });
    const value = "x".repeat(3 * shareFetchBytes);
    for (const node of cluster.servers.keys()) {
      await producer.send({ topic: "bulky", partition: 0, value });
      const [record] = await receive(node, { waitMs: 30_000 });
      expect([record.offset, record.value.length, record.deliveryCount]).toEqual([
        node - 1,
        value.length,
        1,
      ]);
    }
    await producer.close();
  },
  timeoutMs,
);

test(
  "queues: the CLI consumes, describes, redrives and resets a share group",
  async () => {
    const { post, receive, produce } = await createQueue("shell");
    const run = async (args: string) => {
      const result = await cli([...args.split(" "), "-b", cluster.server(1).address]);
      expect(result.code, result.err).toBe(0);
      return result;
    };
    const values = await produce(9);
    const [rejected] = await receive(1);
    await post(1, "reject", { receipts: [rejected.receipt] });
    const consume = async (args = "") =>
      (await run(`consume shell -g shell --share --raw${args}`)).out.split("\n").filter(Boolean);
    const some = await consume(" -n 2");
    expect([some.length, [rejected.value, ...some, ...(await consume())].sort()]).toEqual([
      2,
      values,
    ]);
    const described = await run("group describe shell -o table");
    expect(described.out).toMatch(/WAITING +IN FLIGHT +RETRIED +DEAD/);
    expect(described.err).toContain("has 1 dead letter to send back");
    expect(JSON.parse((await run("group describe shell -o json")).out).queue).toEqual({
      waiting: 0,
      inFlight: 0,
      retried: 0,
      dead: 1,
      deleted: 0,
    });
    expect(
      (await run(`group redrive shell --topic shell --yes --http ${http(1, "").slice(0, -3)}`)).err,
    ).toContain("sent 1 record back");
    expect(await consume()).toEqual([rejected.value]);
    const misnamed = await run(
      "group config shell --set errors.deadletterqueue.topic.name=dlq.typo",
    );
    expect(misnamed.err).toMatch(/warning: .*dlq.typo does not exist/);
    await until("the warning", async () =>
      /warning: .*dlq.typo does not exist/.test((await run("group describe shell -o table")).err),
    );
    await run("group reset shell --all-topics --to earliest");
    expect(await consume()).toHaveLength(10);
    await run("group config shell --set share.auto.offset.reset=latest");
    await run("group delete-offsets shell --topic shell --yes");
    expect(await consume()).toEqual([]);
    await run("group delete shell --yes");
  },
  timeoutMs,
);

test(
  "queues: Bun workers finish every job across the loss of a node",
  async () => {
    const { produce, counts } = await createQueue("bun");
    const values = await produce(600);
    const accepted = new Set<string>();
    const stopping = new AbortController();
    let killed: Promise<void> | null = null;
    const handle = async ({ value }: Received<string | null>) => {
      await Bun.sleep(2);
      if (value === "job-7") throw new Error("again");
      if (value === "job-8") throw new PermanentError("never");
      if (accepted.add(`${value}`).size > 200) killed ??= cluster.server(1).kill9();
    };
    const options = { signal: stopping.signal, onError() {}, onRetry() {} };
    const workers = [1, 2, 3, 4].map(() =>
      client.queue("bun", { format: "text" }).work(handle, options),
    );
    const isDone = async () =>
      Bun.deepEquals(await counts(), { waiting: 0, inFlight: 0, retried: 0, dead: 2, deleted: 0 });
    await Promise.race([
      Promise.all(workers),
      until(
        "an empty queue",
        async () => killed !== null && accepted.size === 598 && isDone(),
        timeoutMs,
      ),
    ]);
    stopping.abort();
    await Promise.all([...workers, Promise.resolve(killed)]);
    expect([...accepted, "job-7", "job-8"].sort()).toEqual(values.sort());
    expect((await client.admin.groups.describe("bun")).members).toEqual([]);
  },
  timeoutMs,
);
