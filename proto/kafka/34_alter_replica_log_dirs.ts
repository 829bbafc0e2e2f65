// AlterReplicaLogDirs (34): moves replicas between the log directories of a broker (KIP-113).
// v2 flexible.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  int32,
  partitionIndex,
  string,
} from "../schema.ts";

export const AlterReplicaLogDirs = api("AlterReplicaLogDirs", {
  key: 34,
  versions: [1, 2],
  flexible: 2,
  request: {
    dirs: array({
      /** The absolute path of the destination. */
      path: string,
      topics: array({ name: string, partitions: array(partitionIndex) }),
    }),
  },
  response: {
    /** How long the request was throttled by a quota. */
    throttleTimeMs: int32,
    results: array({
      topicName: string,
      partitions: array({ partitionIndex, errorCode: int16 }),
    }),
  },
});
export type AlterReplicaLogDirsRequest = RequestOf<typeof AlterReplicaLogDirs>;
export type AlterReplicaLogDirsResponse = ResponseOf<typeof AlterReplicaLogDirs>;
