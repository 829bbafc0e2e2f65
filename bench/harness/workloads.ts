// The produce workloads. All use acks=all and 100-byte records.

import type { ProduceLoad } from "../load/rdkafka.ts";
import type { Options } from "./options.ts";

export interface Workload extends Omit<ProduceLoad, "address" | "topic"> {
  readonly partitions: number;
  /** Processes that share the `count` records. */
  readonly producers: number;
}

const batched = { sizeBytes: 100, lingerMs: 5, batchRecords: 10_000 };

/**
 * Kafka handles one request per connection at a time, and librdkafka sends one batch per request.
 * Small batches therefore come from several producers, or Kafka would be mostly idle.
 */
export const workloads: Readonly<Record<string, Workload>> = {
  "large-batches": { ...batched, partitions: 1, producers: 1, count: 4_000_000 },
  "16k-batches": {
    ...batched,
    batchBytes: 16_384,
    partitions: 100,
    producers: 4,
    count: 2_000_000,
  },
  "single-record": {
    sizeBytes: 100,
    lingerMs: 0,
    batchRecords: 1,
    inFlight: 5,
    partitions: 12,
    producers: 8,
    count: 40_000,
  },
};

/** A cluster gets half the records, so that a run takes a few seconds on two cores. */
export function workloadOf(name: string, { count, nodes, quick }: Options): Workload {
  const workload = workloads[name];
  if (workload === undefined) throw new Error(`unknown workload ${name}`);
  return { ...workload, count: count ?? workload.count / (quick ? 100 : Math.min(nodes, 2)) };
}
