// The named workload shapes. B1 is Kafka's best case and B2 is a typical workload. S1 to S5 follow
// the OpenMessaging Benchmark, scaled down to two cores.

import type { Options } from "./options.ts";
import { UsageError } from "./usage_error.ts";

export const shapeNames = [
  "B1",
  "B2",
  "S1",
  "S2",
  "S3",
  "S4",
  "S5",
  "S6",
  "S8",
  "H1",
  "H2",
  "H3",
  "F1",
  "F2",
  "F3",
  "F4",
  "F5",
  "D1",
  "C1",
  "C2",
  "C3",
  "C4",
  "C5",
  "C6",
] as const;
export type ShapeName = (typeof shapeNames)[number];

export interface Shape {
  readonly name: ShapeName;
  readonly partitions: number;
  readonly sizeBytes: number;
  /** Records per run, across all producers. */
  readonly count: number;
  readonly producers: number;
  /** Members of one group, reading while the producers write. */
  readonly consumers: number;
  /** Records per second across all producers, or undefined for no limit. */
  readonly rate: number | undefined;
  readonly lingerMs: number;
  readonly batchRecords: number;
  /** The producer's batch.size. Defaults to librdkafka's 1,000,000 bytes. */
  readonly batchBytes: number | undefined;
}

interface Preset {
  readonly partitions: number;
  readonly sizeBytes: number;
  readonly producers?: number;
  readonly consumers?: number;
  readonly rate?: number;
  readonly batchBytes?: number;
  /** Limits that keep a run to about 20 s on the slowest system. */
  readonly max: readonly [records: number, bytes: number];
}

/** Kafka's default batch.size. */
const defaultBatchBytes = 16_384;
/** The duration of a rate-limited shape. */
const secondsAtRate = 10;

const presets: Readonly<Partial<Record<ShapeName, Preset>>> = {
  B1: { partitions: 1, sizeBytes: 100, max: [5e6, 1e9] },
  B2: { partitions: 100, sizeBytes: 100, batchBytes: defaultBatchBytes, max: [2e6, 3e8] },
  S1: { partitions: 1, sizeBytes: 100, max: [5e6, 1e9] },
  S2: { partitions: 16, sizeBytes: 1024, max: [5e6, 1e9] },
  S3: {
    ...{ partitions: 100, sizeBytes: 1024, producers: 4, consumers: 4, rate: 100_000 },
    max: [5e6, 5e9],
  },
  S4: { partitions: 10_000, sizeBytes: 1024, rate: 50_000, max: [5e6, 5e9] },
  S5: { partitions: 16, sizeBytes: 1024, max: [2 ** 21, 2 ** 31] },
};

const compression = "`bun run bench compression`";
const failover = "`bun run bench failover`";
/** The case that measures each of the remaining shapes. */
const measuredBy: Readonly<Partial<Record<ShapeName, string>>> = {
  S6: "`bun run bench latency`",
  S8: "`bun run bench density`",
  H1: "`bun run bench http`",
  H2: "`bun run bench http`",
  H3: "`bun run bench http`",
  D1: "`bun run bench density`",
  C1: compression,
  C2: compression,
  C3: compression,
  C4: compression,
  C5: compression,
  C6: compression,
  ...{ F1: failover, F2: failover, F3: failover, F4: failover, F5: failover },
};

/** Kafka is about ten times slower when it syncs each small batch, so those runs are shorter. */
const flushedMax = [1e6, 1e8] as const;

export function shapeOf(options: Options): Shape {
  const { shape: name, durability, systems, quick } = options;
  const preset = presets[name];
  if (preset === undefined) throw new UsageError(`${name} is measured by ${measuredBy[name]}`);
  const sizeBytes = options.sizeBytes ?? preset.sizeBytes;
  const flushing = name === "B2" && durability === "fsync" && systems.includes("kafka");
  const [recordsMax, bytesMax] = flushing ? flushedMax : preset.max;
  const atRate = preset.rate === undefined ? recordsMax : preset.rate * secondsAtRate;
  const full = options.count ?? Math.min(atRate, recordsMax, Math.floor(bytesMax / sizeBytes));
  return {
    name,
    partitions: options.partitions ?? preset.partitions,
    sizeBytes,
    count: quick && options.count === undefined ? Math.ceil(full / 10) : full,
    producers: preset.producers ?? 1,
    consumers: preset.consumers ?? 0,
    rate: preset.rate,
    lingerMs: 5,
    batchRecords: 10_000,
    batchBytes: preset.batchBytes,
  };
}

/** Describes the workload for the result line. */
export function shapeFields(
  shape: Shape,
  options: Options,
): Record<string, string | number | boolean> {
  return {
    name: shape.name,
    size: shape.sizeBytes,
    partitions: shape.partitions,
    count: shape.count,
    acks: -1,
    linger_ms: shape.lingerMs,
    batch_records: shape.batchRecords,
    batch_bytes: shape.batchBytes ?? 1_000_000,
    idempotent: options.idempotent,
    producers: shape.producers,
    ...(shape.consumers === 0 ? {} : { consumers: shape.consumers }),
    ...(shape.rate === undefined ? {} : { rate: shape.rate }),
  };
}
