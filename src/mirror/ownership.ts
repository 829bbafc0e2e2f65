// What is promoted belongs to the destination, and the source has no say in it (ADR 119).
//
// A topic's config records its promotion, but is deleted with the topic. So `promotionsTopic` has a
// copy of each, keyed by name. Where the two differ, the config is right. A key with a colon is no topic's
// name, and belongs to seen_entries.ts.

import { describeConfigsOfTopics } from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import type { TopicMetadata } from "../client/client.ts";
import { Producer, recordsOf } from "../client/internal.ts";
import { promotionsTopic } from "../contracts/log/internal_topics.ts";
import {
  mirrorPromotionConfig,
  mirrorSourceConfig,
  parsePromotion,
  type Promotion,
} from "../contracts/operations/mirror.ts";
import { type Cluster, type Clusters, ignoring, messageOf } from "./cluster.ts";
import { valueOf } from "./configs.ts";
import type { Log } from "./partition_copy.ts";

export interface Ownership {
  /** By topic, including deleted ones, and except those that were rolled back. */
  readonly promoted: ReadonlyMap<string, Promotion>;
  readonly mirrored: ReadonlySet<string>;
}

const deliveryTimeoutMs = 10_000;

/** Returns the latest value of each key of `promotionsTopic`, which is "" after a tombstone. */
export async function readStored(destination: Cluster): Promise<Map<string, string>> {
  const stored = new Map<string, string>();
  if ((await destination.admin.cluster([promotionsTopic])).topics.length === 0) return stored;
  const textOf = (bytes: Uint8Array | null) => Buffer.from(bytes ?? []).toString();
  for await (const fetched of destination.batchesFrom({ topic: promotionsTopic, partition: 0 }, 0))
    for (const { key, value } of recordsOf(fetched)) stored.set(textOf(key), textOf(value));
  return stored;
}

/** Writes keys and values to `promotionsTopic`, and creates it if necessary. "" is a tombstone. */
export async function store(
  { admin, network }: Cluster,
  changes: readonly (readonly [string, string])[],
): Promise<void> {
  if (changes.length === 0) return;
  const topic = { name: promotionsTopic, partitions: 1, configs: { "cleanup.policy": "compact" } };
  if ((await admin.cluster([topic.name])).topics.length === 0)
    await admin.createTopic(topic).catch(ignoring(ErrorCode.TOPIC_ALREADY_EXISTS));
  const producer = new Producer(network, { deliveryTimeoutMs, allowAutoTopicCreation: false });
  try {
    await Promise.all(
      changes.map(([key, text]) =>
        producer.send({ topic: topic.name, partition: 0, key, value: text || null }),
      ),
    );
  } finally {
    await producer.close();
  }
}

async function readPromotions(destination: Cluster) {
  const names = (await destination.admin.cluster()).topics.map(({ name }) => name);
  const stored = names.includes(promotionsTopic)
    ? await readStored(destination)
    : new Map<string, string>();
  // The configs come last, so that they are never older than the copies.
  const configs = await destination.atAnyNode((node) =>
    describeConfigsOfTopics(node, names, [mirrorSourceConfig, mirrorPromotionConfig], () => {}),
  );
  const current = new Map(stored);
  const mirrored = new Set<string>();
  for (const [name, entries] of configs) {
    const text = valueOf(entries, mirrorPromotionConfig);
    if (valueOf(entries, mirrorSourceConfig) !== "") mirrored.add(name);
    if (mirrored.has(name) || parsePromotion(text)?.rolledBackTo) current.set(name, "");
    else if (text !== "") current.set(name, text);
  }
  const changes = [...current].filter(([name, text]) => text !== (stored.get(name) ?? ""));
  return { current, mirrored, changes };
}

/** Call it after reading what is to be copied, so that it knows every promotion that came before. */
export async function findOwnership({ source, destination }: Clusters): Promise<Ownership> {
  const { clusterId } = await source.network.cluster([]);
  const { current, mirrored } = await readPromotions(destination);
  const promoted = new Map<string, Promotion>();
  for (const [name, text] of current) {
    const promotion = text === "" ? null : parsePromotion(text);
    if (promotion?.source.startsWith(`${clusterId}/`)) promoted.set(name, promotion);
  }
  return { promoted, mirrored };
}

/** False for a topic that the source has deleted and created again since. */
export function isPromoted({ promoted }: Ownership, { name, topicId }: TopicMetadata): boolean {
  return promoted.get(name)?.source.endsWith(`/${topicId}`) === true;
}

/** Brings `promotionsTopic` up to date. A failure is only logged, because a running mirror retries. */
export async function savePromotions(destination: Cluster, log: Log): Promise<void> {
  try {
    await store(destination, (await readPromotions(destination)).changes);
  } catch (error) {
    log(
      `warning: cannot update ${promotionsTopic}, so add a promoted topic to the mirror's --exclude before you delete it: ${messageOf(error)}`,
    );
  }
}
