// One tenant uses every feature of a node at once, with the most expensive requests that it may send.
//
//   bun bench/endurance/one_tenant.ts [--seconds 60] [--limit 512MB] [--partitions 880] [--no-bucket]
//     [--small-batches]
//
// It writes to three compacted, tiered topics of --partitions each, and keeps share groups, offsets and
// schemas growing. Without --small-batches, it also writes, compacts, reads and searches the largest
// batches that the node accepts. Prints a JSON summary, and exits with 0 if the node stays below
// server.memory_limit.

import { randomBytes } from "node:crypto";
import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";
import { largestBatchOf, planMemory } from "../../src/limits/memory_plan.ts";
import { MediaType } from "../../src/server/listeners/http/media_types.ts";
import { planBatchWorkers } from "../../src/server/validation/task_scheduler.ts";
import { bytesOf } from "../../src/text/units.ts";
import { encodeBatch } from "../../test/harness/kafka/batch.ts";
import { exitOnSignals, removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import { peakRssBytes } from "../../test/harness/process/proc.ts";
import { basic } from "../../test/harness/servers/secured.ts";
import { Server } from "../../test/harness/servers/server.ts";
import { call, provision, settingsFor, targetOf, userOf } from "../../test/hostile/target.ts";

const { values: options } = parseArgs({
  options: {
    seconds: { type: "string", default: "60" },
    limit: { type: "string", default: "512MB" },
    partitions: { type: "string", default: "880" },
    "no-bucket": { type: "boolean", default: false },
    "small-batches": { type: "boolean", default: false },
  },
});
const partitions = Number(options.partitions);
const hasBucket = !options["no-bucket"];
const memory = planMemory(bytesOf(options.limit) ?? 0);
/** The part of a batch that is not its one value. */
const headerBytes = 1024;
/** Of all groups. At 512 MB, their state does not fit, so they keep evicting each other. */
const sharePartitions = 17_600;
const binary = "application/octet-stream";

/** Sends the nth request of one kind. */
type Load = (n: number) => readonly [line: string, body?: unknown, headers?: object];

const perPartition = <T>(make: (partition: number) => T): T[] =>
  Array.from({ length: partitions }, (_, partition) => make(partition));

function smallLoads(): Record<string, Load> {
  const records = perPartition((partition) => ({ key: "k", value: 1, partition }));
  const offsets = perPartition((partition) => ({ topic: "t0", partition, offset: 0 }));
  const groupCount = Math.ceil(sharePartitions / partitions);
  const schemaOf = (n: number) => JSON.stringify({ type: "int", doc: `${n}`.padEnd(300_000, "x") });
  return {
    produce: (n) => [
      `POST /v1/topics/t${n % 3}/records`,
      { records },
      { "idempotency-key": `${n}` },
    ],
    commit: (n) => [`PUT /v1/groups/t-group${n}/offsets`, { offsets }],
    receive: (n) => [`POST /v1/groups/t-queue${n % groupCount}/receive`, { topic: "t1" }],
    register: (n) => [`POST /registry/subjects/t${n}/versions`, { schema: schemaOf(n) }],
  };
}

function largeLoads(): Record<string, Load> {
  const raw = randomBytes(largestBatchOf(memory) - headerBytes);
  const { newBytesMax } = planBatchWorkers(memory, availableParallelism());
  const value = Buffer.alloc(newBytesMax - headerBytes);
  const record = { key: Buffer.from("k"), value, timestamp: Date.now() };
  const compressed = encodeBatch([record], { codec: "zstd" });
  const property = { type: "string", minLength: 1 };
  const properties = Object.fromEntries(
    Array.from({ length: 12_000 }, (_, i) => [`p${i}`, property]),
  );
  const path = "/v1/topics/t-large";
  return {
    raw: (n) => [`POST ${path}/records?key=r${n % 4}`, raw, { "content-type": binary }],
    zstd: () => [
      `POST ${path}/records?partition=0`,
      compressed,
      { "content-type": MediaType.batch },
    ],
    read: () => [`GET ${path}/records?limit=1`, undefined, { accept: binary }],
    search: () => [`POST ${path}/search`, { text: "zzzzz" }],
    lookup: () => [`GET ${path}/offsets?from=time:2020-01-01T00:00:00Z`],
    check: (n) => [
      "POST /registry/compatibility/subjects/t-checked/versions",
      { schemaType: "JSON", schema: JSON.stringify({ title: `${n}`, properties }) },
    ],
  };
}

/** Returns the status, or 0 if the request got no response. */
async function send(port: number, [line, body, headers]: ReturnType<Load>): Promise<number> {
  const [method = "", path] = line.split(" ");
  try {
    const response = await fetch(`http://127.0.0.1:${port}${path}`, {
      method,
      headers: { "content-type": "application/json", ...basic(userOf("tenant")), ...headers },
      body: body instanceof Uint8Array ? new Uint8Array(body) : (JSON.stringify(body) ?? null),
      signal: AbortSignal.timeout(30_000),
    });
    await response.arrayBuffer();
    return response.status;
  } catch {
    return 0;
  }
}

exitOnSignals();
const bucket = scratchDir("one-tenant");
const server = await Server.start({
  node: {
    ...settingsFor(options.limit),
    "storage.segment_max_size": 256 * 1024 * 1024,
    ...(hasBucket && { "storage.remote.url": `file://${bucket}` }),
    "kafka.log_cleaner_backoff_ms": 1000,
  },
});
try {
  const target = targetOf(server);
  const { http } = target;
  await provision(target);
  const config = {
    "cleanup.policy": "compact",
    "remote.storage.enable": hasBucket,
    "segment.ms": 1,
    "max.compaction.lag.ms": 1,
    "max.message.bytes": largestBatchOf(memory),
  };
  for (const name of ["t0", "t1", "t2"])
    await call(http, "tenant", "POST /v1/topics", { name, partitions, config });
  await call(http, "tenant", "POST /v1/topics", { name: "t-large", config });
  const statuses: Record<string, number> = {};
  const end = performance.now() + 1000 * Number(options.seconds);
  const loads = Object.entries({ ...smallLoads(), ...(!options["small-batches"] && largeLoads()) });
  await Promise.all(
    loads.map(async ([name, load]) => {
      for (let n = 0; performance.now() < end; n += 1) {
        const status = await send(http, load(n));
        statuses[`${name} ${status}`] = (statuses[`${name} ${status}`] ?? 0) + 1;
        await Bun.sleep(status >= 200 && status < 400 ? 20 : 300);
      }
    }),
  );
  const peakBytes = peakRssBytes(server.pid);
  console.log(
    JSON.stringify({
      peakMiB: Math.round(peakBytes / 2 ** 20),
      limitMiB: Math.round(memory.limit / 2 ** 20),
      statuses,
    }),
  );
  process.exitCode = peakBytes < memory.limit ? 0 : 1;
} finally {
  await server.dispose();
  removeScratchDir(bucket);
}
