// ElectLeaders (43): preferred or unclean leader election (KIP-460). v1 election type; v2 flexible.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  int8,
  partitionIndex,
  string,
} from "../schema.ts";

export const ElectLeaders = api("ElectLeaders", {
  key: 43,
  versions: [0, 2],
  flexible: 2,
  request: {
    /** 0 = preferred, 1 = unclean. */
    electionType: int8.since(1),
    /** Null = all partitions. */
    topicPartitions: array({
      topic: string,
      partitions: array(partitionIndex),
    }).nullable(),
    /** How long the client waits for the elections. */
    timeoutMs: int32.default(60_000),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    /** Top-level error code. */
    errorCode: int16.since(1),
    replicaElectionResults: array({
      topic: string,
      partitionResult: array({
        partitionId: partitionIndex,
        /**
         * NONE, UNKNOWN_TOPIC_OR_PARTITION, PREFERRED_LEADER_NOT_AVAILABLE,
         * ELIGIBLE_LEADERS_NOT_AVAILABLE or ELECTION_NOT_NEEDED.
         */
        errorCode: int16,
        errorMessage: string.nullable(),
      }),
    }),
  },
});
export type ElectLeadersRequest = RequestOf<typeof ElectLeaders>;
export type ElectLeadersResponse = ResponseOf<typeof ElectLeaders>;
