// The subscription and assignment that "consumer" group members exchange through JoinGroup and
// SyncGroup: an int16 version followed by the message. A newer version is parsed as the latest
// known one, and trailing bytes are ignored.

import {
  type MessageOf,
  array,
  bytes,
  int32,
  message,
  partitionIndex,
  string,
  versionMax,
} from "../schema.ts";

/** v1 owned partitions (KIP-429); v2 generation (KIP-792); v3 rack (KIP-881). */
export const ConsumerProtocolSubscription = message("ConsumerProtocolSubscription", {
  versions: [0, 3],
  flexible: versionMax,
  forward: true,
  fields: {
    topics: array(string),
    /** Opaque data for the assignor. */
    userData: bytes.nullable(),
    ownedPartitions: array({ topic: string, partitions: array(partitionIndex) })
      .since(1)
      .ignorable(),
    /** The generation in which the owned partitions were assigned, or -1. */
    generationId: int32.since(2).default(-1).ignorable(),
    rackId: string.since(3).nullable(3).ignorable(),
  },
});
export type ConsumerProtocolSubscription = MessageOf<typeof ConsumerProtocolSubscription>;

/** The same layout in all versions. */
export const ConsumerProtocolAssignment = message("ConsumerProtocolAssignment", {
  versions: [0, 3],
  flexible: versionMax,
  forward: true,
  fields: {
    assignedPartitions: array({ topic: string, partitions: array(partitionIndex) }),
    /** Opaque data from the assignor. */
    userData: bytes.nullable(),
  },
});
export type ConsumerProtocolAssignment = MessageOf<typeof ConsumerProtocolAssignment>;
