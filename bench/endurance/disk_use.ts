// Checks disk use under steady load, on two single nodes at once:
// - With mixed retention (expiring, permanent, compacted), the files stay within twice the bytes
//   not yet expired or compacted away, plus the active, next and spare segments.
// - With large batches and uniform retention, the same bound holds and each byte is written once.
//
// Retained bytes come from the producer's records and the clock, never from the node. File sizes
// and written bytes come from the kernel.
//
//   bun bench/endurance/disk_use.ts [--seconds 900] [--retention-seconds 60] [--mb-per-s 2]

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { segmentBytesMin } from "../../src/limits/limits.ts";
import { createTopic, fetchPartition, produce } from "../../test/harness/kafka/apis.ts";
import { encodeBatch, readBatches, singleRecordBatch } from "../../test/harness/kafka/batch.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";
import { exitOnSignals } from "../../test/harness/process/child.ts";
import { Server } from "../../test/harness/servers/server.ts";
import { metricsPort, readMetrics } from "../harness/metrics.ts";
import { rounded } from "../harness/stats.ts";
import { diskUse } from "./soak.ts";

interface Load {
  readonly seconds: number;
  readonly retentionMs: number;
  readonly bytesPerSecond: number;
}

const largeBytes = 500_000;
const permanentBytes = 10_000;
const compactedBytes = 100_000;
const keys = 50;
const spares = 2;
const preallocatedBytes = (2 + spares) * segmentBytesMin;
/** Leaves room for frame headers, block padding, indexes and checkpoints. */
const writeAmplificationMax = 1.1;

/** Produces one topic and models its size. A batch counts for `lifetimeMs`. */
class Topic {
  readonly #batches: { readonly atMs: number; readonly bytes: number }[] = [];
  readonly #connection: Connection;
  readonly #name: string;
  readonly #lifetimeMs: number;

  constructor(connection: Connection, name: string, lifetimeMs: number) {
    this.#connection = connection;
    this.#name = name;
    this.#lifetimeMs = lifetimeMs;
  }

  async create(configs: Record<string, string>): Promise<this> {
    const { error } = await createTopic(this.#connection, this.#name, { configs });
    if (error !== 0) throw new Error(`creating ${this.#name} failed with error ${error}`);
    return this;
  }

  async append(batch: Buffer): Promise<void> {
    this.#batches.push({ atMs: Date.now(), bytes: batch.length });
    const { error } = await produce(this.#connection, this.#name, 0, batch);
    if (error !== 0) throw new Error(`producing to ${this.#name} failed with error ${error}`);
  }

  retainedBytes(): number {
    const oldestMs = Date.now() - this.#lifetimeMs;
    return this.#batches.reduce((sum, { atMs, bytes }) => sum + (atMs > oldestMs ? bytes : 0), 0);
  }

  /** Throws unless the newest `count` batches are still readable. */
  async verify(count = this.#batches.length): Promise<void> {
    for (let offset = Math.max(0, this.#batches.length - count); offset < this.#batches.length;) {
      const { bytes } = await fetchPartition(this.#connection, this.#name, 0, offset);
      const batches = readBatches(bytes);
      if (batches.length === 0 || batches.some((batch, at) => batch.baseOffset !== offset + at)) {
        throw new Error(`${this.#name} lost a batch at or after offset ${offset}`);
      }
      offset += batches.length;
    }
  }
}

/** Runs the load. Returns the bytes of large batches and the peak of disk use over its bound. */
async function drive(server: Server, connection: Connection, load: Load, isMixed: boolean) {
  const { retentionMs } = load;
  const rollMs = Math.ceil(retentionMs / 4);
  const expiring = await new Topic(connection, "expiring", retentionMs).create({
    "retention.ms": String(retentionMs),
  });
  const permanent = await new Topic(connection, "permanent", Infinity).create({
    "retention.ms": "-1",
  });
  const compacted = await new Topic(connection, "compacted", rollMs).create({
    "cleanup.policy": "compact",
    "segment.ms": String(rollMs),
  });
  const value = Buffer.alloc(largeBytes, "x");
  const stepsPerSecond = Math.ceil(load.bytesPerSecond / largeBytes);
  const startMs = Date.now();
  let step = 0;
  let peak = 0;
  while (Date.now() < startMs + load.seconds * 1000) {
    step += 1;
    const pause = Bun.sleep(1000 / stepsPerSecond);
    const timestamp = Date.now();
    await expiring.append(singleRecordBatch(value, timestamp));
    if (isMixed) {
      await permanent.append(singleRecordBatch(value.subarray(0, permanentBytes), timestamp));
      const key = Buffer.from(String(step % keys));
      await compacted.append(
        encodeBatch([{ key, value: value.subarray(0, compactedBytes), timestamp }]),
      );
    }
    await pause;
    if (step % stepsPerSecond !== 0) continue;
    const retained =
      expiring.retainedBytes() +
      permanent.retainedBytes() +
      compacted.retainedBytes() +
      (isMixed ? Math.min(step, keys) * compactedBytes : 0);
    const used = recordBytesOnDisk(server.dataDir);
    peak = Math.max(peak, used / (2 * retained + preallocatedBytes));
    if (step % (stepsPerSecond * Math.ceil(load.seconds / 30)) !== 0) continue;
    const sizes = `${Math.round(used / 1e6)} MB on disk, ${Math.round(retained / 1e6)} MB retained`;
    const seconds = Math.round((Date.now() - startMs) / 1000);
    console.error(`${isMixed ? "mixed  " : "uniform"} ${seconds} s: ${sizes}`);
  }
  await permanent.verify();
  await compacted.verify(keys);
  return { producedBytes: step * largeBytes, peak };
}

/** Everything except the metadata log and the reserve file. */
function recordBytesOnDisk(dataDir: string): number {
  const reserveBytes = Bun.file(join(dataDir, "reserve")).size;
  return diskUse(dataDir).bytes - diskUse(join(dataDir, "meta")).bytes - reserveBytes;
}

/** Bytes passed to write calls. `write_bytes` would count a whole large folio for a small write. */
function writtenBytes(pid: number): number {
  return Number(/^wchar: (\d+)$/m.exec(readFileSync(`/proc/${pid}/io`, "utf8"))?.[1]);
}

async function run(load: Load, isMixed: boolean) {
  const { port } = metricsPort();
  const checkMs = Math.ceil(load.retentionMs / 6);
  const server = await Server.start({
    node: {
      "storage.segment_max_size": segmentBytesMin,
      "storage.max_spare_segments": spares,
      "observability.metrics_port": port,
    },
    kafka: { "log.retention.check.interval.ms": checkMs, "log.cleaner.backoff.ms": checkMs },
  });
  try {
    const connection = await Connection.open(server.address);
    const { producedBytes, peak } = await drive(server, connection, load, isMixed);
    connection.close();
    const zeros = "pyralog_prezeroed_bytes_total";
    const prezeroed = (await readMetrics(port, [zeros]))(zeros);
    const written = writtenBytes(server.pid) - prezeroed;
    // The metadata log prezeroes up to one segment, which the metric does not count.
    const isWrittenOnce = written <= producedBytes * writeAmplificationMax + segmentBytesMin;
    return {
      peak,
      isWrittenOnce,
      written: written / producedBytes,
      prezeroed: prezeroed / producedBytes,
    };
  } finally {
    await server.dispose();
  }
}

exitOnSignals();
const { values } = parseArgs({
  options: {
    seconds: { type: "string", default: "900" },
    "retention-seconds": { type: "string", default: "60" },
    "mb-per-s": { type: "string", default: "2" },
  },
});
const load = {
  seconds: Number(values.seconds),
  retentionMs: Number(values["retention-seconds"]) * 1000,
  bytesPerSecond: Number(values["mb-per-s"]) * 1e6,
};
if (!Object.values(load).every((value) => value > 0)) throw new Error("options must be positive");
const [mixed, uniform] = await Promise.all([run(load, true), run(load, false)]);
const passed = mixed.peak <= 1 && uniform.peak <= 1 && uniform.isWrittenOnce;
console.log(
  JSON.stringify({
    mixed_peak_over_bound: rounded(mixed.peak),
    uniform_peak_over_bound: rounded(uniform.peak),
    uniform_written_over_produced: rounded(uniform.written),
    uniform_prezeroed_over_produced: rounded(uniform.prezeroed),
    passed,
  }),
);
process.exit(passed ? 0 : 1);
