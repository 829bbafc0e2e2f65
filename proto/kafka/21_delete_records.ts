// DeleteRecords (21): raise the log start of partitions (KIP-107). v2 flexible.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  offset,
  offsetSaturated,
  partitionIndex,
  string,
} from "../schema.ts";

export const DeleteRecords = api("DeleteRecords", {
  key: 21,
  versions: [0, 2],
  flexible: 2,
  request: {
    topics: array({
      name: string,
      partitions: array({
        partitionIndex,
        /** New log start; -1 = the high watermark. Beyond 2^53 it saturates and is out of range. */
        offset: offsetSaturated,
      }),
    }),
    timeoutMs: int32,
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    topics: array({
      name: string,
      partitions: array({
        partitionIndex,
        /** The new log start offset; -1 on error. */
        lowWatermark: offset,
        /**
         * NONE, OFFSET_OUT_OF_RANGE, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER,
         * REQUEST_TIMED_OUT, TOPIC_AUTHORIZATION_FAILED or POLICY_VIOLATION.
         */
        errorCode: int16,
      }),
    }),
  },
});
export type DeleteRecordsRequest = RequestOf<typeof DeleteRecords>;
export type DeleteRecordsResponse = ResponseOf<typeof DeleteRecords>;
