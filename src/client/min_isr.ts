// Finds partitions whose ISR is below min.insync.replicas.

import { ErrorCode } from "../base/error_code.ts";
import { apis } from "../wire/apis.ts";
import { tablesOf } from "./copysets.ts";
import type { Network, TopicMetadata } from "./network.ts";
import type { PartitionId } from "./offsets.ts";

const topicsPerRequest = 10_000;
const topicResource = 2;
const topicConfigSource = 1;

interface MinIsr {
  readonly required: number;
  /** Set on the topic. An inherited value is capped at the replication factor. */
  readonly isOverride: boolean;
}

export async function underMinIsr(
  network: Network,
  topics: readonly TopicMetadata[],
): Promise<readonly PartitionId[]> {
  const tables = await tablesOf(network, topics);
  const found: PartitionId[] = [];
  for (let from = 0; from < topics.length; from += topicsPerRequest) {
    const page = topics.slice(from, from + topicsPerRequest);
    const minIsr = await minIsrOf(
      network,
      page.map(({ name }) => name),
    );
    for (const { name: topic, partitions } of page) {
      const { required = 1, isOverride = false } = minIsr.get(topic) ?? {};
      for (const { partition, inSync, replicas } of partitions) {
        const table = tables.get(topic)?.[partition];
        const width = table?.width ?? replicas.length;
        if (inSync.length < (isOverride ? required : Math.min(required, width)))
          found.push({ topic, partition });
      }
    }
  }
  return found;
}

/** Deleted topics are omitted. */
function minIsrOf(
  network: Network,
  names: readonly string[],
): Promise<ReadonlyMap<string, MinIsr>> {
  return network.withRetries(async () => {
    const connection = await network.any();
    const version = connection.versionOf(apis.DescribeConfigs);
    const response = await connection.request(apis.DescribeConfigs, version, {
      resources: names.map((resourceName) => ({
        ...{ resourceType: topicResource, resourceName },
        configurationKeys: ["min.insync.replicas"],
      })),
      includeSynonyms: false,
      includeDocumentation: false,
    });
    return new Map(
      response.results.flatMap(({ errorCode, resourceName, configs: [config] }) => {
        if (errorCode !== ErrorCode.NONE || config === undefined) return [];
        const minIsr = {
          required: Number(config.value),
          isOverride: config.configSource === topicConfigSource,
        };
        return [[resourceName, minIsr]];
      }),
    );
  });
}
