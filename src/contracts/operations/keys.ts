// The topic config that gives each key one partition (ADR 236), and the version of a key (ADR 237).

import type { TopicId } from "../../base/ids.ts";

export const keyPartitionerConfig = "pyralog.key.partitioner";

export const keyIndexConfig = "pyralog.key.index";

export const partitionerRemedy =
  "set partitioner=murmur2_random in librdkafka-based clients, or use the murmur2 partitioner of your client";

/** States that its holder knows every record of one key below `position`. */
export interface KeyVersion {
  readonly topicId: TopicId;
  readonly partition: number;
  /** A leader epoch in which the log reached `position`. An unclean election reuses offsets. */
  readonly leaderEpoch: number;
  readonly position: number;
  readonly keyDigest: number;
}

/** What a leader adds to the offset of a stored batch, so that the writer has a version. */
export type KeyedLog = Pick<KeyVersion, "topicId" | "leaderEpoch">;

export function formatVersion(version: KeyVersion): string {
  const { topicId, partition, leaderEpoch, position, keyDigest } = version;
  return `${partition}.${position}.${Math.max(0, leaderEpoch)}.${keyDigest.toString(36)}.${topicId}`;
}

/** Ends the version of a read that lacks deleted records, unless its caller has accepted that. */
export const partialVersionSuffix = ".partial";

const versionPattern = /^(\d{1,9})\.(\d{1,16})\.(\d{1,9})\.([\da-z]{1,11})\.([\w-]{21}[AQgw])$/;

/** Returns why `text` cannot be the version of the key with this digest, or else the version. */
export function parseVersion(text: string, expectedDigest: number): KeyVersion | string {
  if (text.endsWith(partialVersionSuffix))
    return "the version is from a partial read, because the topic has lost its oldest records; to decide without them, read the key with acceptPartial";
  const [, partition, position, leaderEpoch, digest = "", topicId] =
    versionPattern.exec(text) ?? [];
  if (topicId === undefined || !Number.isSafeInteger(Number(position)))
    return "the version is malformed; pass one that a read or write of this key has returned";
  if (digest !== expectedDigest.toString(36))
    return "the version belongs to another key; pass one that a read or write of this key has returned";
  return {
    topicId: topicId as TopicId, // proof: the pattern
    partition: Number(partition),
    leaderEpoch: Number(leaderEpoch),
    position: Number(position),
    keyDigest: expectedDigest,
  };
}

export function describeUnkeyed(topic: string): string {
  return `topic ${topic} needs ${keyPartitionerConfig}=murmur2, so that a key has one partition; declare it with orderBy: "key", or set that config`;
}

/**
 * The configs of a new topic whose keys have one partition each. A key's history would be incomplete after
 * the cluster's default retention, so the topic keeps its records unless its creator has set a retention.
 */
export function keyedTopicConfigs<Value>(
  given: Readonly<Record<string, Value>>,
): Record<string, Value | string> {
  const hasRetention = "retention.ms" in given || "retention.bytes" in given;
  const retention = hasRetention ? {} : { "retention.ms": "-1", "retention.bytes": "-1" };
  return { ...retention, ...given, [keyPartitionerConfig]: "murmur2" };
}

/**
 * Merges the records that several partitions have of one key by timestamp. Each list keeps its own order,
 * and the earlier list wins a tie. Returns the records up to the last one of a list that `hasMore`.
 */
export function mergeByTime<Each extends { readonly timestamp: number }>(
  lists: readonly (readonly Each[])[],
  hasMore: (index: number) => boolean = () => false,
): Each[] {
  const merged: Each[] = [];
  const heads = lists
    .map((list, index) => ({ list, index, at: 0 }))
    .filter(({ list, index }) => list.length > 0 || hasMore(index));
  for (;;) {
    let oldest: { readonly head: (typeof heads)[number]; readonly record: Each } | null = null;
    for (const head of heads) {
      const record = head.list[head.at];
      if (record === undefined && hasMore(head.index)) return merged;
      if (record !== undefined && record.timestamp < (oldest?.record.timestamp ?? Infinity))
        oldest = { head, record };
    }
    if (oldest === null) return merged;
    merged.push(oldest.record);
    oldest.head.at += 1;
  }
}

/** Sorts partitions for `mergeByTime`. If a topic has grown, its newest records of a key are in `home`. */
export function homeLast(partitions: Iterable<number>, home: number): number[] {
  return [...partitions].sort((a, b) => Number(a === home) - Number(b === home) || a - b);
}

/** The most keys that one Fetch can select. */
export const fetchKeysMax = 256;
/** The most records that `keyLast` can select for all keys of a Fetch together. With more, it has no effect. */
export const fetchKeyLastMax = 16_384;
