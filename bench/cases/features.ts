// Measures the CPU of features beside their floors: records with a schema beside plain JSON, and commands
// beside the HTTP API or kcat. A figure covers the node, and the command if there is one.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { elementAt } from "../../src/base/arrays.ts";
import { Client } from "../../src/client/client.ts";
import { removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import { kcatCommand } from "../../test/harness/tools/kcat.ts";
import { needTool } from "../../test/harness/tools/tools.ts";
import { startCpuMeter } from "../harness/cpu.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Side, warmUp } from "../harness/rounds.ts";
import { prepareSystem, type SystemName } from "../systems/systems.ts";
import { startNodes } from "./http.ts";

interface Node {
  readonly url: string;
  readonly address: string;
  /** The node's own executable, with its address. */
  cli(...args: string[]): string[];
  /** A path in a temporary folder. */
  readonly file: string;
}

/** Returns the CPU seconds of the command that it has run, if any. */
type Action = (node: Node, count: number) => Promise<number | void>;

interface Workload {
  /** Records, topics or groups. */
  readonly count: number;
  readonly fill: Action;
  /** Runs before each measurement of `feature`. */
  readonly prepare?: Action;
  readonly feature: Action;
  readonly floor: Action;
}

async function call(url: string, body?: string | object): Promise<string> {
  const text = typeof body === "object" ? JSON.stringify(body) : body;
  const post = {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: text ?? "",
  };
  const response = await fetch(url, text === undefined ? {} : post);
  if (!response.ok || response.status === 207) throw new Error(await response.text());
  return response.text();
}

async function run(command: string[]): Promise<number> {
  const child = Bun.spawn(command, { stdout: "ignore", stderr: "pipe" });
  const [stderr, code] = await Promise.all([new Response(child.stderr).text(), child.exited]);
  if (code !== 0) throw new Error(`${command.join(" ")}: ${stderr}`);
  return Number(child.resourceUsage()?.cpuTime.total) / 1e6;
}

function orderOf(n: number) {
  const items = [1, 2].map((qty) => ({ sku: `sku-${(n * qty) % 5000}`, qty }));
  const note = `leave at the porch ${Bun.hash(`${n}`).toString(16)}`;
  return { id: n, customer: `customer-${n % 99_991}`, total: (n % 99_999) / 100, note, items };
}

const pageSize = 1000;
const pagesOf = (count: number) => Array.from({ length: count / pageSize }, (_, i) => i * pageSize);

const avroRecord = (name: string, types: object) => ({
  type: "record",
  name,
  fields: Object.entries(types).map(([field, type]) => ({ name: field, type })),
});
const schemas = {
  avro: JSON.stringify(
    avroRecord("Order", {
      id: "long",
      customer: "string",
      total: "double",
      note: "string",
      items: { type: "array", items: avroRecord("Item", { sku: "string", qty: "int" }) },
    }),
  ),
  protobuf: `syntax = "proto3";
    message Order { int64 id = 1; string customer = 2; double total = 3; string note = 4; repeated Item items = 5; }
    message Item { string sku = 1; int32 qty = 2; }`,
};

/** Each takes the topic, which is named after its format. */
const schemaActions = {
  write:
    (topic: string): Action =>
    async ({ url }, count) => {
      const query = topic === "json" ? "" : `?valueSubject=${topic}`;
      for (const first of pagesOf(count)) {
        const records = Array.from({ length: pageSize }, (_, i) => ({ value: orderOf(first + i) }));
        await call(`${url}/v1/topics/${topic}/records${query}`, { records });
      }
    },
  read:
    (topic: string): Action =>
    async ({ url }, count) => {
      const query = `limit=${pageSize}${topic === "json" ? "" : "&valueFormat=schema"}`;
      for (const first of pagesOf(count))
        await call(`${url}/v1/topics/${topic}/records?from=0:${first}&${query}`);
    },
  search:
    (topic: string): Action =>
    async ({ url }, count) => {
      const body = await call(`${url}/v1/topics/${topic}/search`, { text: "gift wrap" });
      if (JSON.parse(body).scanned !== count) throw new Error(`the search ended early: ${body}`);
    },
};

const schemaWorkloads = Object.entries(schemas).flatMap(([format, schema]) =>
  Object.entries(schemaActions).map(([name, actionOf]): [string, Workload] => {
    const fill: Action = async (node, count) => {
      const schemaType = format.toUpperCase();
      await call(`${node.url}/registry/subjects/${format}/versions`, { schemaType, schema });
      for (const topic of [format, "json"]) await schemaActions.write(topic)(node, count);
    };
    const count = name === "search" ? 100_000 : 30_000;
    return [
      `${format}-${name}`,
      { count, fill, feature: actionOf(format), floor: actionOf("json") },
    ];
  }),
);

async function inParallel(count: number, action: (i: number) => Promise<unknown>): Promise<void> {
  for (let first = 0; first < count; first += 100)
    await Promise.all(Array.from({ length: 100 }, (_, i) => action(first + i)));
}

const fillTopics: Action = async ({ address }, count) => {
  await using client = new Client({ bootstrap: [address] });
  await inParallel(count, (i) => client.admin.createTopic({ name: `topic-${i}`, partitions: 6 }));
};

/** Each group has a topic of its own, with unread records. */
const fillGroups: Action = async (node, count) => {
  await fillTopics(node, count);
  await using client = new Client({ bootstrap: [node.address] });
  const producer = client.producer();
  await inParallel(count, async (i) => {
    const ids = Array.from({ length: 6 }, (_, partition) => ({ topic: `topic-${i}`, partition }));
    await producer.send({ ...elementAt(ids, 0), value: "unread" });
    await client.admin.groups.commit(
      `group-${i}`,
      ids.map((id) => ({ ...id, offset: 0 })),
    );
  });
};

const listing =
  (path: string): Action =>
  async ({ url }) => {
    for (let cursor: string | null = ""; cursor !== null;)
      cursor = JSON.parse(
        await call(`${url}/v1/${path}${cursor && `&cursor=${cursor}`}`),
      ).nextCursor;
  };
const groupListing = listing("groups?lag=true&limit=1000");

const upload: Action = ({ url, file }) =>
  run([
    ...[needTool("curl", "curl"), "-fsS", "-X", "POST", "-T", file],
    ...["-H", "content-type: application/x-ndjson", `${url}/v1/topics/orders/records`],
  ]);

const fillOrders: Action = async (node, count) => {
  await call(`${node.url}/v1/topics`, { name: "orders", partitions: 6 });
  const lineOf = (_: unknown, n: number) => JSON.stringify({ key: `k${n}`, value: orderOf(n) });
  writeFileSync(node.file, Array.from({ length: count }, lineOf).join("\n"));
  await upload(node, count);
};

let queueCount = 0;

/** Adds jobs to a new queue, and ends each with `outcome`. */
const runJobs =
  (outcome: "accept" | "reject"): Action =>
  async ({ url }, count) => {
    queueCount += 1;
    const name = `jobs-${queueCount}`;
    for (const first of pagesOf(count)) {
      const jobOf = (_: unknown, i: number) => ({
        key: `k${first + i}`,
        value: orderOf(first + i),
      });
      await call(`${url}/v1/topics/${name}/records`, {
        records: Array.from({ length: pageSize }, jobOf),
      });
    }
    const request = { topic: name, maxRecords: 100, waitMs: 1000 };
    for (let left = count; left > 0;) {
      const { records } = JSON.parse(await call(`${url}/v1/groups/${name}/receive`, request));
      const receipts = records.map(({ receipt }: { receipt: string }) => receipt);
      if (receipts.length > 0) await call(`${url}/v1/groups/${name}/${outcome}`, { receipts });
      left -= receipts.length;
    }
  };

export const featureWorkloads: Readonly<Record<string, Workload>> = {
  ...Object.fromEntries(schemaWorkloads),
  "topic-list": {
    count: 5000,
    fill: fillTopics,
    floor: listing("topics?stats=true&limit=1000"),
    feature: (node) => run(node.cli("topic", "list")),
  },
  "group-list": {
    count: 2000,
    fill: fillGroups,
    floor: groupListing,
    feature: (node) => run(node.cli("group", "list")),
  },
  // What the console requests to sort groups by their status.
  "group-sort": {
    count: 1000,
    fill: fillGroups,
    floor: groupListing,
    feature: listing("groups?diagnose=true&limit=200"),
  },
  consume: {
    count: 1_000_000,
    fill: fillOrders,
    feature: (node) => run(node.cli("consume", "orders")),
    floor: ({ address }) =>
      run(kcatCommand(address, ["-Cqe", "-t", "orders", "-f", "%T  %p@%o  %k  %s\\n"])),
  },
  redrive: {
    count: 10_000,
    fill: async () => {},
    prepare: runJobs("reject"),
    floor: runJobs("accept"),
    async feature({ url }, count) {
      for (let left = count; left > 0;) {
        const path = `${url}/v1/groups/jobs-${queueCount}/redrive`;
        left -= JSON.parse(await call(path, { maxRecords: 10_000 })).sent;
      }
    },
  },
  import: {
    count: 1_000_000,
    fill: fillOrders,
    floor: upload,
    feature: (node) => run(node.cli("import", "orders", node.file)),
  },
};

async function startSides(
  name: SystemName,
  options: Options,
  { count, fill, prepare, feature, floor }: Workload,
  started: AsyncDisposableStack,
): Promise<Side[]> {
  const { ports, system } = started.use(await startNodes(name, options, false));
  const folder = started.adopt(scratchDir("features"), removeScratchDir);
  const launch = prepareSystem(name, options);
  removeScratchDir(launch.folder);
  const executable = launch.command.slice(0, launch.command.indexOf("--set"));
  const node: Node = {
    url: `http://127.0.0.1:${elementAt(ports, 0).http}`,
    address: system.address,
    cli: (...args) => [...executable, ...args, "-b", system.address],
    file: join(folder, "orders.ndjson"),
  };
  await fill(node, count);
  const sideOf = (side: string, action: Action): Side => ({
    name: side,
    async measure() {
      if (action === feature) await prepare?.(node, count);
      const meter = startCpuMeter(system);
      const commandSeconds = (await action(node, count)) ?? 0;
      return { cpu_us_each: (1e6 * (meter().seconds + commandSeconds)) / count };
    },
  });
  return [sideOf(name, feature), ...(name === "pyralog" ? [sideOf("floor", floor)] : [])];
}

export async function benchFeatures(options: Options): Promise<void> {
  for (const [name, full] of Object.entries(featureWorkloads)) {
    if (!options.workloads.includes(name)) continue;
    const workload = { ...full, count: options.count ?? (options.quick ? pageSize : full.count) };
    await using started = new AsyncDisposableStack();
    const sides: Side[] = [];
    // The previous release cannot diagnose a listing, and keeps no dead letters by default.
    const others = ["group-sort", "redrive"].includes(name) ? [] : options.systems;
    for (const system of ["pyralog" as const, ...others])
      sides.push(...(await startSides(system, options, workload, started)));
    await warmUp(sides, options.quick ? 0 : 1);
    await compare(sides, options, name);
  }
}
