// The topic config that gives each key one partition (ADR 236), and the version of a key (ADR 237).

import type { TopicId } from "../../base/ids.ts";

export const keyPartitionerConfig = "pyralog.key.partitioner";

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

const versionPattern = /^(\d{1,9})\.(\d{1,16})\.(\d{1,9})\.([\da-z]{1,11})\.([\w-]{21}[AQgw])$/;

/** Returns why `text` cannot be the version of the key with this digest, or else the version. */
export function parseVersion(text: string, expectedDigest: number): KeyVersion | string {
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
