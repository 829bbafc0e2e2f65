// The same ledger in Pyralog, NATS JetStream and PostgreSQL. Record N of a ledger has 100 bytes and the key
// `keyOf(N)`. Up to a thousand accounts have 100 records each, which are spread evenly. Every other key has one.

import { SQL } from "bun";
import { elementAt } from "../../src/base/arrays.ts";
import { Client } from "../../src/client/client.ts";
import { formatVersion, parseVersion } from "../../src/contracts/operations/keys.ts";
import { digestOfKey } from "../../src/wire/record_keys.ts";
import { until } from "../../test/harness/until.ts";
import type { System } from "../systems/system.ts";
import { type JetStreamReply, NatsClient } from "./nats_client.ts";

export const historyLength = 100;
const value = JSON.stringify("x".repeat(98));
/** One producer would wait for syncs, so several store each window of records, in any order. */
const producerCount = 16;
const windowRecords = 16_000;

export class Layout {
  readonly name: string;
  readonly count: number;
  readonly accountCount: number;
  /** Every record with a number that is a multiple of this belongs to an account. */
  readonly stride: number;

  constructor(name: string, count: number) {
    [this.name, this.count] = [name, count];
    this.accountCount = Math.min(1000, Math.floor(count / (10 * historyLength)));
    this.stride = Math.floor(count / (this.accountCount * historyLength));
  }

  keyOf(n: number): string {
    const nth = n / this.stride;
    const isAccount = Number.isInteger(nth) && nth < this.accountCount * historyLength;
    return isAccount ? `a${nth % this.accountCount}` : `k${n}`;
  }

  randomAccount(): string {
    return `a${Math.floor(Math.random() * this.accountCount)}`;
  }

  /** The number of a record whose key has no other. */
  randomSingle(): number {
    const n = Math.floor(Math.random() * this.count);
    return n % this.stride === 0 ? this.randomSingle() : n;
  }
}

export interface Ledger {
  /** These return the number of records. */
  readHistory(key: string): Promise<number>;
  readNewest(key: string): Promise<number>;
  /** A version of its key from when record `n` was new. */
  versionOf(n: number): string;
  /** Throws on a conflict, and returns the next version. */
  write(key: string, version: string): Promise<string>;
  /** Null if the index is in memory. */
  readonly indexBytes: number | null;
}

type Fill = (system: System, layout: Layout, cleanup: AsyncDisposableStack) => Promise<Ledger>;

/** One partition, in batches of 16 KiB, which is the default of Kafka's producers. */
const fillPyralog: Fill = async ({ address }, layout, cleanup) => {
  const client = cleanup.use(new Client({ bootstrap: [address] }));
  const topic = client.topic(layout.name);
  await topic.declare({ partitions: 1, orderBy: "key" });
  const producers = Array.from({ length: producerCount }, () =>
    cleanup.use(new Client({ bootstrap: [address] })).producer({ batchBytes: 16 * 1024 }),
  );
  const windowEndOf = (n: number) =>
    Math.min(layout.count, n - (n % windowRecords) + windowRecords);
  for (let n = 0; n < layout.count; n += 1) {
    const record = { topic: layout.name, key: layout.keyOf(n), value };
    elementAt(producers, n % producerCount).enqueue(record);
    if (n + 1 === windowEndOf(n)) await Promise.all(producers.map((each) => each.flush()));
  }
  const statusOf = async () => (await client.admin.storage(layout.name)).keyIndex[0];
  const isSettled = async (): Promise<boolean> => {
    const before = await statusOf();
    await Bun.sleep(2000);
    return before?.unindexedOffsets === 0 && Bun.deepEquals(before, await statusOf());
  };
  await until("the index is complete", isSettled, 600_000);
  const digestOf = (key: string) => digestOfKey(Buffer.from(key));
  const log = parseVersion((await topic.read({ key: "none" })).version, digestOf("none"));
  if (typeof log === "string") throw new Error(log);
  return {
    readHistory: async (key) => (await topic.read({ key })).records.length,
    readNewest: async (key) => (await topic.read({ key, last: 1 })).records.length,
    versionOf: (n) =>
      formatVersion({ ...log, position: windowEndOf(n), keyDigest: digestOf(`k${n}`) }),
    write: async (key, ifVersion) =>
      (await topic.send(value.slice(1, -1), { key, ifVersion })).version ?? "",
    indexBytes: (await statusOf())?.bytes ?? null,
  };
};

/** One subject for each key, read with direct gets. */
const fillNats: Fill = async (system, layout, cleanup) => {
  const { name, count } = layout;
  const client = cleanup.use(await NatsClient.connect(system.address));
  const config = { subjects: [`${name}.*`], allow_direct: true };
  await client.createStream(name, system.replicationFactor ?? 1, config);
  const write = async (key: string, headers?: Record<string, string>): Promise<string> => {
    const text = await client.request(`${name}.${key}`, value, headers);
    const { seq }: JetStreamReply = JSON.parse(text || "{}");
    if (!seq) throw new Error(`NATS did not store a message: ${text || "no leader"}`);
    return `${seq}`;
  };
  for (let first = 0; first < count; first += 4000) {
    const length = Math.min(4000, count - first);
    await Promise.all(Array.from({ length }, (_, i) => write(layout.keyOf(first + i))));
  }
  const get = `$JS.API.DIRECT.GET.${name}`;
  return {
    async readHistory(key) {
      const query = { seq: 1, next_by_subj: `${name}.${key}`, batch: historyLength };
      return (await client.requestMany(get, JSON.stringify(query))).length;
    },
    readNewest: async (key) => Number((await client.request(`${get}.${name}.${key}`, "")) !== ""),
    versionOf: (n) => `${n + 1}`,
    write: (key, version) => write(key, { "Nats-Expected-Last-Subject-Sequence": version }),
    indexBytes: null,
  };
};

/** A unique index on the key and its version finds the rows, and rejects a second write with one version. */
const fillPostgres: Fill = async ({ address }, layout, cleanup) => {
  const { name, count, stride, accountCount } = layout;
  const sql = new SQL(`postgres://postgres@${address}/postgres`, { max: 16 });
  cleanup.defer(() => sql.close());
  const isAccount = `n % ${stride} = 0 AND n / ${stride} < ${accountCount * historyLength}`;
  const key = `CASE WHEN ${isAccount} THEN 'a' || n / ${stride} % ${accountCount} ELSE 'k' || n END`;
  await sql.unsafe(`CREATE TABLE ${name} AS SELECT ${key} AS key, n AS version, '${value}' AS value
    FROM generate_series(0, ${count - 1}) AS n`);
  await sql.unsafe(`CREATE UNIQUE INDEX ON ${name} (key, version)`);
  await sql.unsafe(`VACUUM ANALYZE ${name}`);
  await sql`CHECKPOINT`;
  const [{ bytes }] = await sql`SELECT pg_indexes_size(${name}::regclass) AS bytes`;
  const table = sql(name);
  return {
    readHistory: async (key) =>
      (await sql`SELECT value FROM ${table} WHERE key = ${key} ORDER BY version`).length,
    readNewest: async (key) =>
      (await sql`SELECT value FROM ${table} WHERE key = ${key} ORDER BY version DESC LIMIT 1`)
        .length,
    versionOf: (n) => `${n}`,
    async write(key, version) {
      const next = Number(version) + 1;
      await sql`INSERT INTO ${table} VALUES (${key}, ${next}, ${value})`;
      return `${next}`;
    },
    indexBytes: Number(bytes),
  };
};

export const fillLedger: Fill = (system, ...rest) => {
  if (system.name === "postgres") return fillPostgres(system, ...rest);
  return system.name.startsWith("nats") ? fillNats(system, ...rest) : fillPyralog(system, ...rest);
};
