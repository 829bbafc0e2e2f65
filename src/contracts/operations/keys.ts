// The topic config that gives each key one partition (ADR 236), and the version of a key (ADR 237).

import type { TopicId } from "../../base/ids.ts";

export const keyPartitionerConfig = "pyralog.key.partitioner";

export const keyCompactedConfig = "pyralog.key.compacted";

export const keyIndexConfig = "pyralog.key.index";

export const keyErasureConfig = "pyralog.key.erasure";
/** Labels an erasure marker for consumers. Only `Attribute.erases` makes it one, which a copy of the record lacks. */
export const erasedHeader = "pyralog-erased";

export function describeUnerasable(topic: string): string {
  return `topic ${topic} needs ${keyErasureConfig}=true before a key can be erased; run "pyralog topic config ${topic} --set ${keyErasureConfig}=true"`;
}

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
  /** For a read: that of the topic's key boundaries, if it matters (ADR 425). Otherwise -1. */
  readonly generation: number;
}

/** What a leader adds to the offset of a stored batch, so that the writer has a version. */
export type KeyedLog = Pick<KeyVersion, "topicId" | "leaderEpoch">;

export function formatVersion(
  version: Omit<KeyVersion, "generation"> & { readonly generation?: number },
): string {
  const { topicId, partition, leaderEpoch, position, keyDigest, generation = -1 } = version;
  const text = `${partition}.${position}.${Math.max(0, leaderEpoch)}.${keyDigest.toString(36)}.${topicId}`;
  return generation < 0 ? text : `${text}.${generation}`;
}

/** Ends the version of a read that lacks deleted records, unless its caller has accepted that. */
export const partialVersionSuffix = ".partial";
/** Ends the version of a read whose order is unknown, unless its caller has accepted that. */
export const unorderedVersionSuffix = ".unordered";

const versionPattern =
  /^(\d{1,9})\.(\d{1,16})\.(\d{1,9})\.([\da-z]{1,11})\.([\w-]{21}[AQgw])(?:\.(\d{1,9}))?$/;

/** Returns why `text` cannot be the version of the key with this digest, or else the version. */
export function parseVersion(text: string, expectedDigest: number): KeyVersion | string {
  if (text.endsWith(partialVersionSuffix))
    return "the version is from a partial read, because the topic has deleted or compacted older records; to decide without them, read the key with acceptPartial";
  if (text.endsWith(unorderedVersionSuffix))
    return "the version is from a read of records whose order is unknown, because they are in several partitions; if their order does not matter, read the key with acceptUnordered";
  const [, partition, position, leaderEpoch, digest = "", topicId, generation = -1] =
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
    generation: Number(generation),
  };
}

export function describeUnkeyed(topic: string): string {
  return `topic ${topic} needs ${keyPartitionerConfig}=murmur2, so that a key has one partition; declare it with orderBy: "key", or set that config`;
}

/**
 * The configs of a new keyed topic. They name each retention limit that `given` lacks, because during a
 * rolling upgrade the controller may still be one that does not add it.
 */
export function keyedTopicConfigs<Value>(
  given: Readonly<Record<string, Value>>,
): Record<string, Value | string> {
  const unlimited = { "retention.ms": "-1", "retention.bytes": "-1" };
  return { ...unlimited, ...given, [keyPartitionerConfig]: "murmur2" };
}

/** The most keys that one Fetch can select. */
export const fetchKeysMax = 256;
/** The most records that `keyLast` can select for all keys of a Fetch together. With more, it has no effect. */
export const fetchKeyLastMax = 16_384;
