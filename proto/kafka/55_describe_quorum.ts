// DescribeQuorum (55): the metadata quorum's voters and their progress (KIP-595, KIP-836). Flexible
// from v0; v1 fetch timestamps; v2 directory ids and voter endpoints (KIP-853).

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int64,
  leaderEpoch,
  nodeId,
  partitionIndex,
  string,
  uint16,
  uuid,
} from "../schema.ts";

const replica = {
  replicaId: nodeId,
  /** Identifies the replica's data directory. */
  replicaDirectoryId: uuid.since(2).ignorable(),
  /** -1 = unknown. */
  logEndOffset: int64,
  /** Unix milliseconds; -1 = unknown. */
  lastFetchTimestamp: int64.since(1).default(-1).ignorable(),
  lastCaughtUpTimestamp: int64.since(1).default(-1).ignorable(),
};

export const DescribeQuorum = api("DescribeQuorum", {
  key: 55,
  versions: [0, 2],
  flexible: 0,
  request: {
    /** `__cluster_metadata`, partition 0: there is no other quorum. */
    topics: array({ topicName: string, partitions: array({ partitionIndex }) }),
  },
  response: {
    errorCode: int16,
    errorMessage: string.since(2).nullable(2).ignorable(),
    topics: array({
      topicName: string,
      partitions: array({
        partitionIndex,
        /** NONE or UNKNOWN_TOPIC_OR_PARTITION. */
        errorCode: int16,
        errorMessage: string.since(2).nullable(2).ignorable(),
        leaderId: nodeId,
        /** The term of the leader. */
        leaderEpoch,
        highWatermark: int64,
        currentVoters: array(replica),
        /** Replicas that do not vote. */
        observers: array(replica),
      }),
    }),
    /** The controller endpoints of the voters. */
    nodes: array({
      nodeId,
      listeners: array({ name: string, host: string, port: uint16 }),
    })
      .since(2)
      .ignorable(),
  },
});
export type DescribeQuorumRequest = RequestOf<typeof DescribeQuorum>;
export type DescribeQuorumResponse = ResponseOf<typeof DescribeQuorum>;
