// Kafka configs that are accepted for compatibility but do not do what their user expects. The node
// log, DescribeConfigs, the CLI and the documentation all take their explanation from here.

import { requestBytesMax } from "../../limits/limits.ts";
import { largestBatchOf, type ListenerPools } from "../../limits/memory_plan.ts";

/** Topic and broker config names with the reason that they are ignored. The first match wins. */
const ignoredConfigs: readonly (readonly [names: RegExp, reason: string])[] = [
  [
    /remote\.copy\.lag/,
    "storage.remote.upload_interval_ms and chunk_size control when data is uploaded",
  ],
  [/^remote\.log\.index/, "storage.remote.cache_size controls the cache"],
  [/^remote\.list\.offsets/, "storage.remote.request_timeout_ms applies to each request"],
  [/^remote\..*\.second$/, "uploads and remote reads are not throttled"],
  [/\.tiered\./, "a new replica always copies what is retained locally"],
  [/^(group\.)?streams\./, "streams groups are not supported"],
  [/share\.assignment\.interval/, "a share group is assigned in the heartbeat that changes it"],
  [
    /(?<!^log\.cleaner)\.threads|(?<!copier)\.thread\.pool|\.fetchers$|cached\.buffer|buffer\.load\.factor/,
    "Pyralog sizes its own threads and buffers",
  ],
  [
    /\.throttled\.replicas$/,
    "the throttled rates apply to all reassignments, drains and rebalances",
  ],
  [/^(cordoned|replica\.alter)\.log\.dirs/, "a node has one data directory"],
  [/^(metric\.reporters|config\.providers)$/, "Java plugins cannot be loaded"],
  [/^(log\.)?flush\./, "pyralog.durability controls fsync"],
  [/index\.interval/, "storage.index_interval controls the segment index"],
  [
    /^log\.(roll\.jitter|index)\.|^segment\.(jitter|index)|preallocate$|delete\.delay/,
    "segment files are shared by all partitions",
  ],
];

/** Returns why a topic, broker or group config has no effect, or null if it has one. */
export function ignoredReason(name: string): string | null {
  return ignoredConfigs.find(([names]) => names.test(name))?.[1] ?? null;
}

/** Returns a warning for the user who sets this config, or null if it works as in Kafka. */
export function configWarning(name: string, value: string): string | null {
  if (
    name === "max.connections.per.ip.overrides" &&
    /(^|,)[^:,a-z]*[a-z][^:,]*:\d+\s*(,|$)/i.test(value)
  )
    return `${name}: host names are not resolved; use IP addresses`;
  const reason = ignoredReason(name);
  return reason === null ? null : `${name} has no effect: ${reason}`;
}

export const strategyConfig = "pyralog.copyset.strategy";

/** Returns a warning if `nodes` nodes are too few for the copyset strategy to have an effect. */
export function strategyWarning(strategy: string, nodes: number, replicas: number): string | null {
  if (!strategy.startsWith("per_record") || nodes > replicas) return null;
  const stores = strategy === "per_record_coordinator" ? "the leader" : "every replica";
  return `${strategy} has no effect, and ${stores} stores all records: with replication factor ${replicas} it needs at least ${replicas + 1} nodes, but has ${nodes}`;
}

/** Like `configWarning`, for a topic with this replication factor in a cluster of `nodes` nodes. */
export function topicConfigWarning(
  name: string,
  value: string,
  nodes: number,
  replicas: number,
): string | null {
  if (name === strategyConfig) return strategyWarning(value.trim(), nodes, replicas);
  if (name === "min.insync.replicas" && Number(value) > replicas)
    return `${name} (${value.trim()}) exceeds the replication factor (${replicas}): every produce with acks=all will be rejected`;
  if (name === "pyralog.write.quorum.floor" && value.trim() === "none" && replicas > 1)
    return `${name}=none can make the topic less available: with min.insync.replicas=1, a partition cannot fail over while any of its ${replicas} replicas is down`;
  return configWarning(name, value);
}

/** Returns a warning if server.memory_limit keeps `node` from accepting a batch of `bytes`. */
export function sizeWarning(
  name: string,
  bytes: number,
  node: string,
  pools: ListenerPools,
): string | null {
  const bytesMax = largestBatchOf(pools);
  if (!(Math.min(bytes, requestBytesMax) > bytesMax)) return null;
  return `${name} (${bytes} bytes) exceeds the largest batch that ${node} has memory for (${bytesMax} bytes), and a larger one is rejected; raise server.memory_limit, or lower ${name}`;
}
