// What the Kafka protocol shows about the schemas of a source's records (ADR 387).

import { elementAt } from "../base/arrays.ts";
import { KafkaError, Time, type TopicMetadata } from "../client/client.ts";
import { recordsOf } from "../client/internal.ts";
import { schemasTopic } from "../contracts/log/internal_topics.ts";
import { schemaIdsOf } from "../contracts/log/schema_frame.ts";
import { type Cluster, forEachConcurrently, partitionsOf } from "./cluster.ts";

/** A version of a subject, as both a registry's API and its topic have it. */
export interface NamedSchema {
  readonly subject: string;
  readonly version: number;
  readonly id: number;
  readonly schema: string;
  readonly guid?: string | undefined;
  readonly references?: readonly Pick<NamedSchema, "subject" | "version">[] | undefined;
}

const sampledPartitionsMax = 4;
/** Reaches past the markers at the end of a partition. */
const lastOffsets = 16;
const sampledIdsMax = 100;
const sampledBytes = 32 * 1024;
const schemasPartition = { topic: schemasTopic, partition: 0 };

/** Returns, for each topic that has records, the schema IDs in some of the oldest and newest. */
export async function sampleSchemaIds(
  source: Cluster,
  topics: readonly TopicMetadata[],
): Promise<Map<string, Set<number>>> {
  const found = new Map<string, Set<number>>();
  const ids = topics.flatMap((topic) => partitionsOf(topic).slice(0, sampledPartitionsMax));
  const ranges = await source.ranges(ids);
  await forEachConcurrently(ids.entries(), async ([i, id]) => {
    const { start, end } = elementAt(ranges, i);
    for (const offset of start < end ? new Set([start, Math.max(start, end - lastOffsets)]) : [])
      try {
        for await (const fetched of source.batchesFrom(id, offset, undefined, sampledBytes)) {
          const known = found.getOrInsertComputed(id.topic, () => new Set());
          for (const each of recordsOf(fetched).flatMap(schemaIdsOf))
            if (!each.canBeLong && known.size < sampledIdsMax) known.add(each.id);
          if (offset < end - lastOffsets) break;
        }
      } catch {
        // The copy itself reports a batch that cannot be read.
      }
  });
  return found;
}

/** The end of the registry's topic, which grows with every change. Null unless the user can see that topic. */
export async function schemasEndOf(source: Cluster): Promise<number | null> {
  if ((await source.admin.cluster([schemasTopic])).topics.length === 0) return null;
  return elementAt(await source.offsets([schemasPartition], Time.latest), 0);
}

/** Reads the topic of a Confluent-compatible registry. Returns null if the user cannot. */
export async function readSchemasTopic(source: Cluster): Promise<NamedSchema[] | null> {
  const latest = new Map<string, string>();
  const textOf = (bytes: Uint8Array | null) => Buffer.from(bytes ?? []).toString();
  try {
    if ((await schemasEndOf(source)) === null) return null;
    for await (const fetched of source.batchesFrom(schemasPartition, 0))
      for (const { key, value } of recordsOf(fetched)) latest.set(textOf(key), textOf(value));
  } catch (error) {
    if (error instanceof KafkaError && !error.retriable) return null;
    throw error;
  }
  return [...latest.values()].flatMap((text) => parseSchema(text) ?? []);
}

/** The topic also has tombstones, configs and modes. */
function parseSchema(text: string): NamedSchema | null {
  try {
    const parsed = JSON.parse(text) as NamedSchema; // proof: checked below, which may throw
    const { subject, id, schema } = parsed;
    const isValid = typeof subject === "string" && typeof schema === "string";
    return isValid && Number.isInteger(id) ? parsed : null;
  } catch {
    return null;
  }
}
