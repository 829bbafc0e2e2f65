// Stores each kind of data in a node, and reads it back as an application would.

import { expect } from "bun:test";
import { ErrorCode, errorNameOf } from "../../../src/base/error_code.ts";
import type { Client } from "../../../src/client/client.ts";
import { JobAction, JobHeader, JobState } from "../../../src/contracts/log/jobs.ts";
import { QueueConfig } from "../../../src/contracts/log/share.ts";
import { keyedTopicConfigs, keyErasureConfig } from "../../../src/contracts/operations/keys.ts";
import { holdsConfig } from "../../../src/contracts/operations/queue_holds.ts";
import { valueOf } from "../../../src/mirror/configs.ts";
import type { ApiName } from "../../../src/wire/apis.ts";
import { type Request, Session } from "../../compat/differential/session.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { KafkaClient } from "../../harness/kafka/client.ts";
import type { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { get, send } from "../../node/http/http.ts";
import { baseOf, call } from "../../node/registry/http.ts";
import type { KindName } from "./table.ts";

export interface Node {
  readonly server: Server;
  readonly client: Client;
}

/** The names of one operation's data: a plain topic with a consumer group, three queues, and two keyed topics. */
export class Site {
  readonly log: string;
  readonly readers: string;
  readonly ledger: string;
  readonly erasable: string;
  /** Each is a topic and its group. The second is ordered by key, and the third is tracked. */
  readonly queues: readonly string[];
  /** The three topics that have waiting records: the queues, unless the operation is one that queues refuse. */
  readonly delayTargets: readonly string[];
  readonly deadLetterTopics: readonly string[];
  readonly topics: readonly string[];
  readonly groups: readonly string[];
  /** Selects all its topics and groups in a mirror. */
  readonly pattern: string;

  constructor(name: string) {
    [this.log, this.readers] = [`${name}-log`, `${name}-readers`];
    this.queues = [`${name}-jobs`, `${name}-ordered`, `${name}-tracked`];
    this.deadLetterTopics = this.queues.map((queue) => `dlq.${queue}`);
    this.ledger = `${name}-ledger`;
    this.erasable = `${name}-erasable`;
    this.topics = [this.log, ...this.queues, this.ledger, this.erasable];
    this.delayTargets = name === "erase" ? [this.log, this.ledger, this.erasable] : this.queues;
    this.groups = [this.readers, ...this.queues];
    this.pattern = `(dlq\\.)?${name}-.*`;
  }
}

interface Kind {
  store(node: Node, site: Site): Promise<unknown>;
  /** It may consume the data. Fails, or returns something else than `expected`, if the data is gone. */
  read(node: Node, site: Site): Promise<unknown>;
  readonly expected: unknown;
  /** What `read` returns after a removal, if it does not fail. */
  readonly gone: readonly unknown[];
}

const hourMs = 3_600_000;
/** The main node's default retention. The jobs are older, so only their holds keep them. */
export const retentionMs = hourMs;
/** It is large enough to go to the results topic at once. */
const result = "r".repeat(2000);
const dueAt = Date.UTC(2100, 0);

async function post({ server }: Node, path: string, body: object) {
  const response = await send(`${baseOf(server)}/v1${path}`, "POST", body);
  if (response.status >= 300) throw new Error(`POST ${path}: ${JSON.stringify(response.body)}`);
  return response.body;
}

async function request<A extends ApiName>({ server }: Node, api: A, fields: Request<A>) {
  const session = new Session({ name: "pyralog", address: server.address });
  return session.query(api, 0, fields).finally(() => session.close());
}

async function recordsIn({ client }: Node, topic: string) {
  const batches = await Array.fromAsync(client.consumer([{ topic }], { untilEnd: true }));
  return batches.flatMap(({ records }) =>
    records.map(({ offset, value }) => ({ offset, value: Buffer.from(value ?? []).toString() })),
  );
}

async function valuesOf(node: Node, topic: string): Promise<string[]> {
  return (await recordsIn(node, topic)).map(({ value }) => value);
}

/** Sends one job for each character. Our own client would reject them as expired. */
async function enqueueOld({ server }: Node, topic: string, values: string): Promise<void> {
  const timestamp = Date.now() - 2 * retentionMs;
  const jobs = Array.from(values, (each) => ({
    key: Buffer.from(each),
    value: Buffer.from(each),
    headers: [[JobHeader.id, Buffer.from(each)] as const],
    timestamp,
  }));
  const producer = await KafkaClient.connect(server.address);
  await producer.produceEach(topic, 1, encodeBatch(jobs)).finally(() => producer.close());
}

async function receive(node: Node, queue: string) {
  const jobs: { value: string; deliveryCount: number; receipt: string }[] = [];
  for (;;) {
    const { records } = await post(node, `/groups/${queue}/receive`, {
      topic: queue,
      maxRecords: 10,
      waitMs: 0,
    });
    if (records.length === 0) return jobs.sort((a, b) => a.value.localeCompare(b.value));
    jobs.push(...records);
  }
}

const forQueues = <T>({ queues }: Site, use: (queue: string) => Promise<T>) =>
  Promise.all(queues.map(use));
const forDelayTargets = <T>({ delayTargets }: Site, use: (topic: string) => Promise<T>) =>
  Promise.all(delayTargets.map(use));
const thrice = <T>(value: T) => [value, value, value];

export function configsOf(site: Site, topic: string, configs: Record<string, string> = {}) {
  if (topic === site.erasable) return keyedTopicConfigs({ ...configs, [keyErasureConfig]: "true" });
  return topic === site.ledger ? keyedTopicConfigs(configs) : configs;
}

/** Just enough for a run of the index. Each key has two records. */
export const ledgerRecordCount = 66_000;

async function awaitIndex({ client }: Node, topic: string): Promise<void> {
  await until(`${topic} has an index`, async () => {
    const [status] = (await client.admin.storage(topic)).keyIndex;
    return status !== undefined && status.bytes > 0;
  });
}

/** Creates the topics. Only the first queue gets its delay topic now, with a record that is canceled. */
export async function createTopics(node: Node, site: Site, configs: Record<string, string> = {}) {
  const { client } = node;
  for (const name of site.topics)
    await client.admin.createTopic({ name, configs: configsOf(site, name, configs) });
  for (const [i, name] of site.queues.entries()) {
    const queue = client.queue(name);
    await queue.declare({ backoffMs: 0, ...(i === 1 && { orderBy: "key" }) });
    const groupConfigs = [{ name: QueueConfig.tracksJobs, value: "true" }];
    if (i === 2) await request(node, "DeclareQueue", { groupId: name, topic: name, groupConfigs });
    if (i > 0) continue;
    await queue.send("canceled", { id: "canceled", deliverAt: dueAt });
    await queue.cancel({ id: "canceled" });
  }
}

export async function register({ server }: Node, subject: string, name: string): Promise<void> {
  const schema = JSON.stringify({ type: "fixed", name, size: 2 });
  expect(await call(server, `POST /subjects/${subject}/versions`, { schema })).toContainKey("id");
}

/** Returns once retention has checked every partition of the node. */
async function awaitRetention({ client }: Node): Promise<void> {
  const topic = `probe-${crypto.randomUUID()}`;
  await client.admin.createTopic({ name: topic, configs: { "retention.ms": "-1" } });
  await client.producer().send({ topic, value: "probe", timestamp: Date.now() - hourMs });
  await client.admin.configureTopic(topic, { "retention.ms": "1" });
  await until("retention has run", async () => {
    const [start] = await client.admin.offsets([{ topic, partition: 0, timestamp: -2 }]);
    return start?.offset === 1;
  });
}

/** They are stored and read in this order. */
export const kinds: Readonly<Record<KindName, Kind>> = {
  records: {
    async store({ client }, { log }) {
      for (const value of ["r0", "r1", "r2", "r3"])
        await client
          .producer()
          .send({ topic: log, key: "same", value, timestamp: Date.now() - 60_000 });
    },
    read: (node, { log }) => valuesOf(node, log),
    expected: ["r0", "r1", "r2", "r3"],
    gone: [[], ["r3"], ["", ""]],
  },

  // A rollback changes the offsets, so this reads the group's next record while there is one.
  offsets: {
    async store({ client: { admin } }, { log: topic, readers }) {
      const [end] = await admin.offsets([{ topic, partition: 0, timestamp: -1 }]);
      await admin.groups.commit(readers, [{ topic, partition: 0, offset: (end?.offset ?? 0) - 2 }]);
    },
    async read(node, { log, readers }) {
      const [committed] = await node.client.admin.groups.offsets(readers);
      if (committed === undefined) return null;
      const records = await recordsIn(node, log);
      return (
        records.find(({ offset }) => offset === committed.offset)?.value ?? `r${committed.offset}`
      );
    },
    expected: "r2",
    gone: [null, "r4"],
  },

  holds: {
    store: async () => {},
    async read(node, site) {
      const holds = await forQueues(site, async (queue) => {
        return valueOf(await node.client.admin.topicConfigs(queue), holdsConfig) === queue;
      });
      // Without a hold that works, the jobs would now be gone.
      await awaitRetention(node);
      return holds;
    },
    expected: thrice(true),
    gone: [thrice(false)],
  },

  // Job a waits for an hour, b and e are finished, c is a dead letter, d has failed once, and f is new. In
  // the tracked queue, e was canceled.
  jobs: {
    store: (node, site) =>
      forQueues(site, async (topic) => {
        await enqueueOld(node, topic, "abcde");
        const [a, b, c, d, e] = (await receive(node, topic)).map(({ receipt }) => receipt);
        await post(node, `/groups/${topic}/release`, { receipts: [a], delayMs: hourMs });
        const isTracked = topic === site.queues[2];
        await post(
          node,
          `/groups/${topic}/accept`,
          isTracked ? { receipts: [b], result } : { receipts: [b, e] },
        );
        if (isTracked) {
          await post(node, `/groups/${topic}/release`, { receipts: [e], delayMs: 0 });
          const cancel = { ids: [Buffer.from("e")], key: null, action: JobAction.cancel };
          await request(node, "AlterJobs", { groupId: topic, topic, ...cancel });
        }
        await post(node, `/groups/${topic}/reject`, { receipts: [c] });
        await post(node, `/groups/${topic}/release`, { receipts: [d], delayMs: 0 });
        await enqueueOld(node, topic, "f");
        await until(
          "the dead letter is finished",
          async () => (await node.client.admin.groups.lag(topic))[0]?.lag === 3,
        );
      }),
    read: (node, site) =>
      forQueues(site, async (queue) => {
        // A worker's request would declare a missing queue.
        await node.client.admin.groups.describe(queue);
        const due = await receive(node, queue);
        await node.client.admin.groups.retry(queue);
        const later = await receive(node, queue);
        return [due, later].map((jobs) =>
          jobs.map((job) => `${job.value}#${job.deliveryCount}`).join(" "),
        );
      }),
    expected: thrice(["d#2 f#1", "a#2"]),
    gone: [thrice(["", ""])],
  },

  outcomes: {
    store: async () => {},
    async read(node, { queues: [, , topic = ""] }) {
      const query = { groupId: topic, topic, ids: [Buffer.from("b"), Buffer.from("e")], key: null };
      let response = await request(node, "DescribeJobs", query);
      await until("the queue has a leader", async () => {
        response = await request(node, "DescribeJobs", query);
        return response.errorCode !== ErrorCode.NOT_LEADER_OR_FOLLOWER;
      });
      // A group that was deleted is not tracked.
      if (response.errorCode === ErrorCode.INVALID_REQUEST) return [];
      if (response.errorCode !== ErrorCode.NONE) throw new Error(errorNameOf(response.errorCode));
      return response.jobs
        .filter(({ state }) => state !== JobState.unknown)
        .map(({ state, result: bytes }) => [
          state,
          bytes && JSON.parse(Buffer.from(bytes).toString()),
        ]);
    },
    expected: [
      [JobState.done, result],
      [JobState.canceled, null],
    ],
    gone: [[]],
  },

  // Where its queue still exists, a dead letter can also be sent back.
  deadLetters: {
    store: async () => {},
    read: (node, site) =>
      forQueues(site, async (queue) => {
        const letters = await valuesOf(node, `dlq.${queue}`);
        const { admin } = node.client;
        const isUsed =
          (await admin.groups.offsets(queue).catch(() => [])).length > 0 ||
          (await admin.groups.lag(queue).catch(() => [])).length > 0;
        if (!isUsed) return letters;
        await post(node, `/groups/${queue}/redrive`, {});
        expect((await valuesOf(node, queue)).at(-1)).toBe("c");
        return letters;
      }),
    expected: thrice(["c"]),
    gone: [thrice([])],
  },

  waiting: {
    store: ({ client }, site) =>
      forDelayTargets(site, (topic) =>
        client.topic(topic).send("later", { id: "later", key: "same", deliverAt: dueAt }),
      ),
    read: ({ client }, site) =>
      forDelayTargets(site, async (topic) => {
        const found = await client.topic(topic).lookUp({ id: "later" });
        return found && [found.value, Number(found.deliverAt)];
      }),
    expected: thrice(["later", dueAt]),
    gone: [thrice(null)],
  },

  schedules: {
    store: ({ client }, site) =>
      forDelayTargets(site, (topic) =>
        client.topic(topic).schedule("daily", { id: "daily", key: "same", everyMs: 24 * hourMs }),
      ),
    read: ({ client }, site) =>
      forDelayTargets(site, async (topic) =>
        (await client.topic(topic).schedules()).map(({ id, everyMs }) => [id, everyMs]),
      ),
    expected: thrice([["daily", 24 * hourMs]]),
    gone: [thrice([])],
  },

  schemas: {
    store: (node, { log }) => register(node, `${log}-value`, log.replaceAll("-", "_")),
    async read({ server }, { log }) {
      const { status, body } = await get(
        `${baseOf(server)}/registry/subjects/${log}-value/versions/latest`,
      );
      return status === 200 ? JSON.parse(body.schema).name === log.replaceAll("-", "_") : null;
    },
    expected: true,
    gone: [null],
  },

  // A complete history, from a topic that has a run, and with a version that a write accepts.
  keys: {
    async store(node, { ledger: topic }) {
      const producer = node.client.producer();
      const timestamp = Date.now() - 60_000;
      for (let n = 0; n < ledgerRecordCount; n += 1) {
        producer.enqueue({
          topic,
          key: `${n % (ledgerRecordCount / 2)}`,
          value: `${n}`,
          timestamp,
        });
        if (n % 1000 === 0) await producer.waitForCapacity();
      }
      await producer.flush();
      await awaitIndex(node, topic);
    },
    async read(node, { ledger }) {
      const topic = node.client.topic(ledger);
      const { records, version, isPartial } = await topic.read({ key: "7", acceptPartial: true });
      if (isPartial) return "partial";
      await awaitIndex(node, ledger);
      await topic.send(0, { key: "7", ifVersion: version });
      return records.map(({ value }) => value);
    },
    expected: [7, 33_007],
    gone: ["partial", [33_007], []],
  },

  // A key that was erased, and then got a new record.
  erasures: {
    async store({ client }, { erasable }) {
      const topic = client.topic(erasable);
      await topic.send("old", { key: "erased" });
      await topic.send("other", { key: "other" });
      await topic.erase({ key: "erased" });
      await topic.send("new", { key: "erased" });
    },
    async read({ client }, { erasable }) {
      const topic = client.topic(erasable);
      const { records, wasErased } = await topic.read({ key: "erased", acceptPartial: true });
      const { state } = await topic.erasure({ key: "erased" });
      return [wasErased, state !== "none", ...records.map(({ value }) => value)];
    },
    expected: [true, true, "new"],
    gone: [[false, false]],
  },
};

export async function storeAll(node: Node, site: Site): Promise<void> {
  for (const kind of Object.values(kinds)) await kind.store(node, site);
}
