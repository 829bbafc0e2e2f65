// OffsetDelete (47): deletes committed offsets of a group (KIP-496). Never flexible.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  partitionIndex,
  string,
  versionMax,
} from "../schema.ts";

export const OffsetDelete = api("OffsetDelete", {
  key: 47,
  versions: [0, 0],
  flexible: versionMax,
  request: {
    groupId: string,
    topics: array({ name: string, partitions: array({ partitionIndex }) }),
  },
  response: {
    /**
     * NONE, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
     * INVALID_GROUP_ID, GROUP_AUTHORIZATION_FAILED, NON_EMPTY_GROUP or GROUP_ID_NOT_FOUND.
     */
    errorCode: int16,
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    topics: array({
      name: string,
      partitions: array({
        partitionIndex,
        /**
         * NONE, UNKNOWN_TOPIC_OR_PARTITION, TOPIC_AUTHORIZATION_FAILED or
         * GROUP_SUBSCRIBED_TO_TOPIC.
         */
        errorCode: int16,
      }),
    }),
  },
});
export type OffsetDeleteRequest = RequestOf<typeof OffsetDelete>;
export type OffsetDeleteResponse = ResponseOf<typeof OffsetDelete>;
