// Explains which limit a batch exceeds, so that the log, health, the CLI and HTTP say the same.

import { batchBytesMax } from "../../limits/limits.ts";
import {
  largestBatchOf,
  type ListenerPools,
  type MemoryPlan,
  planMemory,
  servedBytesMaxOf,
} from "../../limits/memory_plan.ts";
import type { Settings } from "../host/settings.ts";

const mebibyte = 1024 * 1024;
/** Not 512 MiB, which a user with the lowest limit, 512 MB, would take for the same value. */
const searchedLimits = { min: 576 * mebibyte, max: 16_384 * mebibyte, step: 64 * mebibyte };

/** The log event and health reason for a stored batch that a node cannot send to a consumer. */
export const oversizedBatchCode = "batch-exceeds-memory";

/**
 * Names the lowest server.memory_limit above that of `memory` from which on `isEnough` holds, as in
 * "a server.memory_limit of at least 576MiB per node".
 */
export function describeNeededLimit(
  memory: MemoryPlan | undefined,
  isEnough: (plan: MemoryPlan) => boolean,
): string {
  const { min, max, step } = searchedLimits;
  const holdsAt = (limit: number): boolean => isEnough(planMemory(limit, memory?.fixed));
  const above = Math.max(min, (Math.floor((memory?.limit ?? 0) / step) + 1) * step);
  // The staging ring grows at 1 GiB, so the pools are larger just below that.
  for (let limit = above; limit <= max; limit += step)
    if (holdsAt(limit) && holdsAt(Math.max(limit, 1024 * mebibyte)))
      return `a server.memory_limit of at least ${limit / mebibyte}MiB per node`;
  return "a higher server.memory_limit";
}

/** The limit that a Kafka consumer needs for a stored batch of `bytes`. */
export function describeLimitToServe(memory: MemoryPlan | undefined, bytes: number): string {
  return describeNeededLimit(memory, ({ pools }) => bytes <= servedBytesMaxOf(pools.responses));
}

/**
 * Completes "the batch is larger than" with the cause and the remedy. `bytesMax` is the topic's
 * effective limit, which is the lowest of max.message.bytes and the node's own limits.
 */
export function describeBatchLimit(
  { memory, segmentBytes }: Pick<Settings, "memory" | "segmentBytes">,
  bytesMax: number,
  bytes: number,
): string {
  const remedy = "send smaller batches or records";
  if (bytesMax >= batchBytesMax) return `${bytesMax} bytes, the most that a node stores; ${remedy}`;
  if (memory !== undefined && bytesMax >= largestBatchOf(memory)) {
    const storable = Math.min(bytes, batchBytesMax);
    const limit = describeNeededLimit(memory, (plan) => storable <= largestBatchOf(plan));
    return `${bytesMax} bytes, the most that server.memory_limit allows, whatever max.message.bytes is; ${remedy}, or set ${limit}`;
  }
  if (bytesMax >= segmentBytes / 2)
    return `${bytesMax} bytes, which is half of storage.segment_max_size; ${remedy}, or raise that setting`;
  return `max.message.bytes (${bytesMax})`;
}

/** Whether a MESSAGE_TOO_LARGE error names a limit that no topic config raises. It then has a remedy. */
export function isNodeLimit(message: string): boolean {
  return /server\.memory_limit|half of storage\.segment_max_size;|that a node stores/.test(message);
}

/** From a health report. */
export interface NodePools {
  readonly node: number;
  readonly pools: readonly { readonly name: string; readonly capacity: number }[];
}

/** The smallest first. A node that reports no pools is left out. */
export function largestBatchesOf(nodes: readonly NodePools[]) {
  const batches = nodes.flatMap(({ node, pools }) => {
    const sizeOf = (pool: string) => pools.find(({ name }) => name === pool)?.capacity;
    const requests = sizeOf("requests");
    const responses = sizeOf("responses");
    if (requests === undefined || responses === undefined) return [];
    const memory: ListenerPools = { pools: { requests, responses } };
    return [{ node, memory, bytes: Math.min(batchBytesMax, largestBatchOf(memory)) }];
  });
  return batches.sort((a, b) => a.bytes - b.bytes);
}
