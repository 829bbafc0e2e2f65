// Measures the server's CPU for HTTP reads whose cost depends on the shape of a topic. Each workload that
// is large in one respect has a small one beside it, as its floor.

import { elementAt } from "../../src/base/arrays.ts";
import { Client } from "../../src/client/client.ts";
import { keyPartitionerConfig } from "../../src/contracts/operations/keys.ts";
import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUp } from "../harness/rounds.ts";
import { startNodes } from "./http.ts";

interface Workload {
  readonly partitions: number;
  readonly count: number;
  readonly compression?: "gzip";
  /** Before compression. Default: the client's 1 MB. */
  readonly batchBytes?: number;
  readonly isKeyed?: true;
  /** Returns the number of records that it got. `url` is the topic's. */
  read(url: string, count: number): Promise<number>;
}

interface Page {
  readonly records: readonly unknown[];
  readonly next: string;
  readonly atEnd: boolean;
}

const keyCount = 10_000;
const keysPerRun = 4;

function eventOf(i: number) {
  const id = Bun.hash(String(i)).toString(16);
  const items = [0, 1].map((each) => ({
    sku: `sku-${(i * 31 + each) % 5000}`,
    quantity: each + 1,
  }));
  const value = {
    id,
    cents: (i * 7919) % 100_000,
    status: "paid",
    note: `at the gate ${id}`,
    items,
  };
  return { key: `account-${i % keyCount}`, value: JSON.stringify(value).padEnd(200) };
}

async function readPages(url: string, query: string): Promise<number> {
  for (let from = "earliest", count = 0; ;) {
    const response = await fetch(`${url}/records?from=${from}&${query}`);
    if (!response.ok) throw new Error(await response.text());
    const page = (await response.json()) as Page; // proof: the route's schema
    [from, count] = [page.next, count + page.records.length];
    if (page.atEnd) return count;
  }
}

async function readKey(url: string, count: number): Promise<number> {
  let found = 0;
  // One read is too short for the resolution of the CPU clock.
  for (let i = 0; i < keysPerRun; i += 1)
    found += await readPages(url, `limit=1000&key=account-${i}`);
  if (found !== (keysPerRun * count) / keyCount) throw new Error(`the keys have ${found} records`);
  return found;
}

/** Calls `onEvents` with the number of records so far, until it returns true. */
async function follow(url: string, onEvents: (count: number) => boolean) {
  const abort = new AbortController();
  const { body } = await fetch(url, {
    headers: { accept: "text/event-stream" },
    signal: abort.signal,
  });
  let count = 0;
  for await (const chunk of body ?? []) {
    // Only the list in each value has this character.
    const bytes = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.length);
    for (let at = bytes.indexOf("["); at >= 0; at = bytes.indexOf("[", at + 1)) count += 1;
    if (onEvents(count)) break;
  }
  abort.abort();
  return count;
}

const readEvents = (url: string, count: number) =>
  follow(`${url}/records?from=earliest`, (received) => received >= count);

/** Writes about 500 single records per second. The cost includes those writes. */
async function readLive(url: string): Promise<number> {
  const count = 500;
  const opened = Promise.withResolvers<void>();
  const received = follow(`${url}/records`, (sum) => (opened.resolve(), sum >= count));
  await opened.promise;
  const headers = { "content-type": "application/json" };
  const writes: Promise<unknown>[] = [];
  for (let i = 0; i < count; i += 1) {
    const body = JSON.stringify({ key: `${i}`, value: [i] });
    writes.push(fetch(`${url}/records`, { method: "POST", headers, body }).then((it) => it.text()));
    await Bun.sleep(2);
  }
  await Promise.all(writes);
  return received;
}

const readSmallPages = (url: string) => readPages(url, "limit=100");

const key = { partitions: 12, count: 1_000_000, isKeyed: true, read: readKey } as const;
const events = { count: 30_000, batchBytes: 16_384, read: readEvents };
const pages = { partitions: 1, count: 40_000, compression: "gzip", read: readSmallPages } as const;

export const readWorkloads: Readonly<Record<string, Workload>> = {
  key,
  "key-gzip": { ...key, compression: "gzip" },
  "events-6": { ...events, partitions: 6 },
  "events-500": { ...events, partitions: 500 },
  "live-6": { partitions: 6, count: 0, read: readLive },
  "live-500": { partitions: 500, count: 0, read: readLive },
  "pages-16kb": { ...pages, batchBytes: 16_384 },
  "pages-1mb": pages,
};

async function fill(client: Client, topic: string, workload: Workload): Promise<void> {
  const { partitions, count, compression = "none", batchBytes = 1_000_000, isKeyed } = workload;
  await client.admin.createTopic({ name: topic, partitions });
  // An older release has no such config, and a topic must have it from the start.
  const configs = await client.admin.topicConfigs(topic);
  if (isKeyed && configs.some(({ name }) => name === keyPartitionerConfig)) {
    await client.admin.deleteTopic(topic);
    const keyed = { [keyPartitionerConfig]: "murmur2" };
    await client.admin.createTopic({ name: topic, partitions, configs: keyed });
  }
  const producer = client.producer({ compression, batchBytes, lingerMs: 100 });
  for (let first = 0; first < count; first += 50_000) {
    const length = Math.min(50_000, count - first);
    await Promise.all(
      Array.from({ length }, (_, i) => producer.send({ topic, ...eventOf(first + i) })),
    );
  }
}

export async function benchReads(options: Options): Promise<void> {
  await using started = new AsyncDisposableStack();
  const targets = [];
  for (const name of ["pyralog" as const, ...options.systems])
    targets.push(started.use(await startNodes(name, options, false)));
  for (const [topic, full] of Object.entries(readWorkloads)) {
    if (!options.workloads.includes(topic)) continue;
    const workload = options.quick ? { ...full, count: keyCount } : full;
    const sides: Side[] = [];
    for (const { name, ports, system } of targets) {
      await using client = new Client({ bootstrap: [system.address] });
      await fill(client, topic, workload);
      const url = `http://127.0.0.1:${elementAt(ports, 0).http}/v1/topics/${topic}`;
      const measure = async () => {
        const meter = startCpuMeter(system);
        const records = await workload.read(url, workload.count);
        return { cpu_us_per_record: (1e6 * meter().seconds) / records };
      };
      sides.push({ name, measure });
    }
    await warmUp(sides, options.quick ? 0 : 3);
    await compare(sides, options, topic);
  }
}
