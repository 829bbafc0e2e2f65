// Partitions that have fewer copies in sync than min.insync.replicas asks for, and so refuse what is
// sent with acks=all.

import { fewestOf } from "../base/copyset.ts";
import { ErrorCode } from "../base/error_code.ts";
import { apis } from "../wire/apis.ts";
import { tablesOf } from "./copysets.ts";
import type { Network, TopicMetadata } from "./network.ts";
import type { PartitionId } from "./offsets.ts";

const topicsAtOnce = 10_000;
const topicResource = 2;
const ofTopic = 1;

interface Wanted {
  readonly copies: number;
  /** The topic has chosen it; what it inherits is met by all copies that it has. */
  readonly isOwn: boolean;
}

export async function underMinInSync(
  network: Network,
  topics: readonly TopicMetadata[],
): Promise<readonly PartitionId[]> {
  const tables = await tablesOf(network, topics);
  const found: PartitionId[] = [];
  for (let from = 0; from < topics.length; from += topicsAtOnce) {
    const some = topics.slice(from, from + topicsAtOnce);
    const wanted = await minInSyncOf(
      network,
      some.map(({ name }) => name),
    );
    for (const { name: topic, partitions } of some) {
      const { copies = 1, isOwn = false } = wanted.get(topic) ?? {};
      for (const { partition, inSync, replicas } of partitions) {
        const table = tables.get(topic)?.[partition];
        const width = table?.width ?? replicas.length;
        const there = table === undefined ? inSync.length : fewestOf(table, inSync);
        if (there < (isOwn ? copies : Math.min(copies, width))) found.push({ topic, partition });
      }
    }
  }
  return found;
}

/** A topic that is gone by now has none. */
function minInSyncOf(
  network: Network,
  names: readonly string[],
): Promise<ReadonlyMap<string, Wanted>> {
  return network.patiently(async () => {
    const connection = await network.any();
    const version = connection.versionOf(apis.DescribeConfigs);
    const answer = await connection.request(apis.DescribeConfigs, version, {
      resources: names.map((resourceName) => ({
        ...{ resourceType: topicResource, resourceName },
        configurationKeys: ["min.insync.replicas"],
      })),
      includeSynonyms: false,
      includeDocumentation: false,
    });
    return new Map(
      answer.results.flatMap(({ errorCode, resourceName, configs: [setting] }) => {
        if (errorCode !== ErrorCode.NONE || setting === undefined) return [];
        const wanted = { copies: Number(setting.value), isOwn: setting.configSource === ofTopic };
        return [[resourceName, wanted]];
      }),
    );
  });
}
