// DescribeCopysets (1000): replica placement, so that a client can fetch each record from a node
// that stores it. This is a Pyralog extension with a key far above Kafka's; other clients ignore it
// in ApiVersions. Flexible from v0.
//
// A batch is stored on copyset (floor(baseOffset / 2^shift) + salt) mod (number of copysets) of its
// table. test/compat/copyset has test vectors. A client may fetch from any node of the copyset, using
// the leader epoch in this response. A node that lacks the batch reads it from a peer, so a stale
// placement only adds latency.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  int8,
  leaderEpoch,
  nodeId,
  offset,
  string,
} from "../schema.ts";

export const DescribeCopysets = api("DescribeCopysets", {
  key: 1000,
  versions: [0, 0],
  flexible: 0,
  request: {
    topics: array(string),
  },
  response: {
    tables: array({
      /** Nodes per copyset. */
      width: int16,
      /** All copysets, concatenated. */
      members: array(nodeId),
    }),
    topics: array({
      name: string,
      /** NONE or UNKNOWN_TOPIC_OR_PARTITION. */
      errorCode: int16,
      /** Ordered by partition index, starting at 0. */
      partitions: array({
        /** The current epoch. Fetches include it, so that they are fenced after a leader change. */
        leaderEpoch,
        /** Ordered by start offset. Each range ends where the next starts; the last one is open. */
        ranges: array({
          startOffset: offset,
          /** Index in `tables`. */
          table: int32,
          salt: int32,
          shift: int8,
        }),
      }),
    }),
  },
});
export type DescribeCopysetsRequest = RequestOf<typeof DescribeCopysets>;
export type DescribeCopysetsResponse = ResponseOf<typeof DescribeCopysets>;
